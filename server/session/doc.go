// Package session has the clients: each has a session, which belongs to one event loop, from the bytes that arrive to commands and to
// replies in their order. Whatever is a loop's or a session's is touched on that loop's goroutine only; other goroutines post.
//
//	host.go      what all sessions share; the network's callbacks
//	client.go    a session as the server's own commands know it
//	table.go     commands by name; their rows are handed in
//
//	session.go, take.go   one client: bytes, and commands one after the other
//	execute.go, route.go  where a command is run
//	read.go, proof.go     reads, and when this node may answer them
//	coldreads.go          reads of keys that only the store has
//	batch.go, loopshard.go, loop.go   what arrives in a turn of the loop becomes one entry of the log
//	replies.go, early.go  replies leave in the order of the commands
//	spooling.go, unread.go    large replies, and replies that clients have not read
//	transaction.go, lane.go   MULTI, EXEC and WATCH
//	fanout.go    commands on all shards that this node leads
//	wait.go      the one way to wait; says how to add a kind
//	slotwait.go, leaderwait.go, replicas.go, pause.go   what is waited for
//	work.go, workers.go   what may take long runs elsewhere
//	forward.go, upstream.go, origin.go, introduction.go   how the sessions of a node reach the leader
//	timing.go, slowlog.go, figures.go, monitor.go   what INFO, SLOWLOG, LATENCY and MONITOR show
package session
