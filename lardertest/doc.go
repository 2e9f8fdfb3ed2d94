// Package lardertest runs a real Larder server or cluster inside a Go test. Any Redis client can connect to it.
//
//	func TestSession(t *testing.T) {
//		s := lardertest.Start(t)
//		rdb := redis.NewClient(&redis.Options{Addr: s.Addr()})
//		rdb.Set(ctx, "session", "x", time.Hour)
//		s.Advance(2 * time.Hour) // the key has expired when Advance returns
//	}
//
// Each server listens on its own loopback port, has its own clock, and keeps its log and stores in memory. Servers in
// parallel tests are independent, and none changes a setting of the process. All methods are safe for concurrent use.
//
// # Failures
//
// Only Try and Close return errors. The other methods fail the test that was passed to [Start] or [StartCluster], and so
// does a fatal error of a server. The servers' logs are printed only if the test has failed. After [New] or [NewCluster],
// the methods panic instead.
//
// # Directives
//
// A directive is one line of redis.conf, such as "maxmemory 8mb". The defaults differ from those of a real server in
// "maxmemory 128mb" and "io-threads 1", and the admin port is closed. Addresses and the data directory cannot be set.
// The directives [TLS] and [Sentinel] exist only in this package.
//
// The package runs on Linux and macOS. It compiles on other systems, where starting a server fails.
package lardertest
