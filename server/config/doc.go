// Package config loads, updates and rewrites a server's configuration, in the syntax of redis.conf.
//
// The table (table.go, table_inert.go) has one row per directive. A row's kind (number, memory, choice, ...) defines
// how its arguments are parsed, and how its value is formatted for CONFIG GET and for a file. Directives that affect
// Larder are bound to a field of Values. Inert directives are harmless Redis directives that are validated, stored and
// displayed, but have no effect. Directives that would promise behavior that Larder lacks are rejected with a reason.
//
// Invariants:
//
//   - A published *Values is immutable. Readers call Config.Load once and need no lock.
//   - Set applies all of its changes or none.
//   - A kind's file form is lossless: parsing it yields the same value. Two values are equal if and only if their
//     file forms are.
//   - Rewrite writes a file only if loading it yields the current configuration.
//   - Loading terminates for any input: included files are bounded in number, depth and size.
//
// Error messages match those of redis-server 7.0 where it has one.
package config
