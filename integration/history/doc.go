// Package history runs clients against a system under faults, records their operations, and checks that the resulting
// history is linearizable.
//
// An operation is one command or one transaction of one client. Its outcome is OK if the reply arrived, Failed if it was
// certainly not executed (it was rejected or never sent), and Unknown if it may have been executed or may be executed
// later. The checks rely on this distinction: they catch a system that rejects a write and applies it, or that
// acknowledges a write and loses it.
//
// Workload:
//
//	history.go           operations and the recorded history
//	workload.go          the clients, and their choice of keys and operations
//	client.go            one client's connection, and the outcome that each reply implies
//	operations.go        the table of operations; those on registers, counters, lists, sets and banks
//	scripts.go           operations that use scripts and functions
//	cache_operations.go  operations on locks, cached values and rate limits
//	queues.go            operations, models and invariants of queues and streams
//	documents.go         large indexed hashes, for runs with damage
//	shared.go            clients with many requests in flight on one connection
//	shared_requests.go   their keys and requests
//
// Checks:
//
//	check.go             the entry point, and the search for a linearization with porcupine
//	models.go            models of registers, counters, lists, sets and banks
//	invariants.go        cheap checks for lost, duplicated and invented data
//	expiring.go          the model of registers with TTLs
//	locks.go             the model and invariants of locks
//	cached_values.go     the model and invariants of cached values
//	rate_limits.go       the invariants of rate limits
//	unanswered.go        operations that a healthy node does not answer, and what their sessions wait for
//	shared_check.go      the entry point for the shared connections
//	shared_order.go      the order of their requests, across keys
//	shared_messages.go   the order and the delivery of their messages
//	shared_replies.go    their errors, missing replies and replies to WAIT
//
// Exceptions:
//
//	watch.go             polls of each node's state
//	timeline.go          the periods of faults, failed nodes and changes of leaders
//	tally.go             the number of operations that each rule has checked and exempted
//
// Faults:
//
//	plan.go              the schedule of faults, generated from a seed
//	faults.go            process, disk, clock and network faults
//	damage.go            file damage and read errors
//	move.go              the choice of nodes for a replica move
//	run.go               a complete run on real processes, and the files saved after a failure
package history
