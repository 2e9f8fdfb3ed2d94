// Package acl has Redis's users: their passwords and their rights. It is pure. The cluster's document has the users as lines of text,
// and all nodes read the same lines.
//
//	user.go  a user, and the rules that make one
//	quota.go limits on connections and the command rate
//	file.go  users in files, one to a line
//	log.go   what was denied lately
package acl
