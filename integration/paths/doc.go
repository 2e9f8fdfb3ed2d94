// Package paths tests that a command has one result, wherever it runs and however its value is stored.
//
// The calls are generated from the command table, so a new command is covered without a change here. Each other dimension is a table,
// in which a new case is one row:
//
//	representations  the ways in which a type is stored                         representations.go
//	forms            alone, in a transaction, in a script                       forms_test.go
//	residencies      the parts of a value that are in memory                    engine_paths_test.go
//	enginePaths      the ways in which the engine runs a request                engine_paths_test.go
//	serverPaths      the ways in which a client's request reaches the engine    server_test.go
//
// TestEnginePaths controls the time and the seeds, and compares everything that a run can affect. TestServerPaths compares replies and
// values on a cluster, whose sessions choose the paths. Only make test-all runs each call on all representations.
// With -short, a call also runs in a few combinations instead of all.
//
// Examples offers the calls and values to the tests of other packages.
package paths
