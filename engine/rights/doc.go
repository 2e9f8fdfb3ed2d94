// Package rights says which commands, keys and channels somebody may use. It has Redis's rules for that, but knows neither users nor
// passwords. All of it is pure: the same rules and the same command give the same verdict everywhere.
//
// A Selector is what rules say of commands, keys and channels. Rights are several selectors: a command is allowed if one of them allows
// all of it.
//
//	commands.go  the commands that rules can name, and their categories
//	absent.go    commands and categories of Redis that Larder lacks
//	selector.go  rules, one after the other
//	scope.go     patterns of keys and channels
//	databases.go  the databases that a selector is bound to
//	verdict.go   what rights say of a command
//	limits.go    rights as a log entry has them, for scripts: they need no table of commands
package rights
