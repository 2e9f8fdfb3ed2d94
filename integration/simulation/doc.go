// Package simulation runs complete servers in one process and in simulated time, injects faults, and checks what the
// clients observe.
//
// It is a swarm test. Each seed draws a subset of the features in features.go: a topology, limits, kinds of data,
// operations and faults. The same checks apply to every seed; integration/README.md lists them. A feature joins the swarm with
// one entry in that table. A check must hold for every correct server, so it accepts any outcome that the timing allows.
//
//	features*.go    the table, the draw, and the coverage of pairs
//	swarm*_test.go  make simulate: a process for each seed, repeated runs, and mutations
//	shrink.go       the smallest set of features that still fails
//	run.go          one seed, from the start of the cluster to the verdict
//	plan.go         the schedule of faults and operations
//	workload_*.go   clients and their checks
//	settings.go     limits and policies, and the evictions that they justify
//	outages.go      the check that the status and the alerts show lasting failures
//	durability.go   the checks for missing syncs
//	copies.go       standbys and restores
//	faults*.go      faults and administrative operations
//	cluster.go      simulated machines and their servers
//	client.go       a client that follows redirects
//	network.go      in-memory connections with delays, losses, limits and partitions
//	names.go        host names, and a name server with faults
//	disk*.go        disks that know which data was synced
//	location.go     the disk of the backup location
//	latency*.go     delays of syncs, event loops and the Raft library
//	objectstore.go  a replicated bucket with late objects and failing requests
//
// # Simulated time
//
// A run takes place in a testing/synctest bubble, whose clock stands still while any goroutine is runnable, and jumps
// when all are blocked. Results therefore do not depend on the load of the machine. After a deadlock, watchdog.go prints all goroutines.
//
// synctest does not consider a goroutine blocked that waits for a sync.Mutex, but a server can sleep while it holds one,
// for example on a stalled disk. Runs therefore need the build tag lockorder, with which lock.Simulate makes the
// project's mutexes wait differently. A bubble starts in the year 2000, so a run first sleeps until the present: servers
// measure their uptime from the start of the process.
//
// # Reproducibility
//
// The seed determines the features, the plan, the clients' choices and the random delays. In make simulate it also
// determines the order of goroutines and the servers' own random choices, so that a run repeats exactly: internal/overlay changes
// Go's runtime for that build, and internal/replay controls it. Other tests use the ordinary runtime.
//
// Any change of the code changes the schedules. A seed is therefore no regression test, and each bug needs its own.
package simulation
