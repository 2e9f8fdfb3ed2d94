// Package rights decides which commands, keys and channels a user may access. It implements Redis's ACL rules, but not
// users or passwords. It is deterministic: the same rules and command give the same result on every node.
//
// A Selector is a set of permissions built from rules. Rights is a list of selectors, and allows a command if a single
// selector allows the command and all of its arguments.
//
//	commands.go   the command table and categories
//	absent.go     commands and categories of Redis that Larder lacks
//	selector.go   parsing and formatting of rules
//	scope.go      key and channel patterns
//	databases.go  the databases that a selector is bound to
//	verdict.go    permission checks
//	limits.go     permissions as encoded in log entries for scripts, independent of the command table
package rights
