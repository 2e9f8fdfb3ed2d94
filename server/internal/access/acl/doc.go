// Package acl implements Redis's ACL users: their passwords and permissions. It performs no I/O. The cluster metadata
// stores users as lines of text, so all nodes parse the same lines.
//
//	user.go   users, and the rules that define them
//	quota.go  limits on connections and the command rate
//	file.go   ACL files, with one user per line
//	log.go    the log of recent denials
package acl
