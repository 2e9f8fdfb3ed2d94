// Package client provides a read-through cache with stampede protection, rate limiters, and distributed locks with
// fencing tokens, backed by Larder. It also works with Redis and Valkey, with the exceptions listed in docs/go-client.md.
//
// A [DB] is a handle to a server or a cluster. Use it to create a [Cache], a [Limiter] or a [Mutex]. All of them are
// safe for concurrent use.
// A [Feed] consumes one of Larder's change feeds.
//
// # Guarantees
//
// An outage of the server does not fail reads. While the server is unreachable, [Cache.Get] calls the loader, once per
// key at a time and with limited concurrency. A request to the server takes at most the timeout in the URL. The
// exceptions are the calls that must reach the server, which retry: Put, PutFenced, Delete, Expire, DeleteTag, Lock and
// Ping. A Get of a tagged value makes two requests.
//
// After Delete has returned, no Get returns a value that was loaded earlier. A value is loaded under a lease; Delete
// revokes the lease, and the server then rejects the value. A caller receives the result of another caller's loader
// only if it asked before that loader started, or if the server accepted the value.
//
// Every wait ends when its context is done. [DB.Close] stops every goroutine, except a loader that ignores its context.
package client
