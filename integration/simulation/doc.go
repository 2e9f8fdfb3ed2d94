// Package simulation runs complete servers in one process and in simulated time, injects faults, and checks what the
// clients observe.
//
// It is a swarm test. Each seed draws a subset of the features in features.go: a topology, limits, kinds of data,
// operations and faults. The same checks apply to every seed; docs/testing.md lists them. A feature joins the swarm with
// one entry in that table. A check must hold for every correct server, so it accepts any outcome that the timing allows.
//
//	features*.go    the table, the draw, and the coverage of pairs
//	run.go          one seed, from the start of the cluster to the verdict
//	plan.go         the schedule of faults and operations
//	workload_*.go   clients and their checks
//	settings.go     limits and policies, and the evictions that they justify
//	outages.go      the check that the status and the alerts show lasting failures
//	copies.go       standbys and restores
//	faults*.go      faults and administrative operations
//	cluster.go      simulated machines and their servers
//	client.go       a client that follows redirects
//	network.go      in-memory connections with delays, losses, limits and partitions
//	disk.go         in-memory disks that know which data was synced
//	latency*.go     delays of syncs, event loops and the Raft library
//	objectstore.go  a replicated bucket with late objects and failing requests
//
// # Simulated time
//
// A run takes place in a testing/synctest bubble, whose clock stands still while any goroutine is runnable, and jumps
// when all are blocked. Results therefore do not depend on the load of the machine. A deadlock makes the bubble panic or
// the watchdog in run.go exit, and both print all goroutines.
//
// synctest does not consider a goroutine blocked that waits for a sync.Mutex, but a server can sleep while it holds one,
// for example on a stalled disk. Runs therefore need the build tag lockorder, with which lock.Simulate makes the
// project's mutexes wait differently. A bubble starts in the year 2000, so a run first sleeps until the present: servers
// measure their uptime from the start of the process.
//
// # Reproducibility
//
// The seed determines the features, the plan, the clients' choices and the random delays. It determines neither the
// order of runnable goroutines nor the servers' own random choices, such as IDs and election timeouts. A failure may
// therefore need many repetitions of its seed.
package simulation
