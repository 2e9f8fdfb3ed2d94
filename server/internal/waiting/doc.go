// Package waiting tracks the clients that watch or wait for a shard's keys. This state exists only in the leader's
// memory, and is never logged.
//
//	watch.go          WATCH: a transaction fails if one of its watched keys has changed
//	blocked.go        BLPOP, XREAD, CACHE.LOCK and others: a client blocks until a key can serve it
//	blocked_ride.go   serving a blocked client in the log entry of the write that adds the element
//	blocked_serve.go  serving blocked clients in a separate log entry
//	blocked_remote.go serving a client of another node only while that node responds
//	leases.go         CACHE.FETCH: one client builds a missing value, and the others wait for it
//
// Watches, Waiters and Leases implement keyspace.Observer, through which Apply reports each changed key. They depend
// only on the keyspace, the shard's Raft group and a clock, so their tests run without a server.
package waiting
