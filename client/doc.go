// Package client is for programs that use Larder as their cache: values that are built once when many want them, rate limits, and
// locks with fences. On Redis and Valkey it does the same, with the exceptions that docs/go-client.md lists.
//
// A DB stands for a server or a cluster, and all else is made with it: Cache, Limiter, Mutex. All of it may be used by any number of
// goroutines at the same time.
//
// # What must be true
//
// A program with a cache is never worse off than without. While the server is away, Cache.Get calls the loader, once per key at a
// time, and few at once. No call waits for an answer of the server for longer than the time-out in its address, except those that have to reach
// it: Put, PutFenced, Delete, Expire, DeleteTag, Lock and Ping. A Get of a value with tags asks twice.
//
// After Delete has returned, no Get returns what was loaded before. The server voids the lease under which a value is being built, and
// then refuses the value. A caller shares what another one loads only if it asked before the loader began, or if the server has taken
// the value.
//
// Every wait ends with its context, and every goroutine with DB.Close, except a loader that ignores its context.
package client
