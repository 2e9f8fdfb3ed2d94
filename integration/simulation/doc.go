// Package simulation runs complete servers in one process and in simulated time, breaks what is around them, and has
// package history check what clients saw. A minute of a cluster takes a few seconds.
//
// All of a history happens in a bubble of testing/synctest: clocks stand still while any goroutine can run, and leap when
// all wait. So no result depends on how busy the machine is, and whatever stands still for good is found: the bubble panics,
// or the watchdog of run.go ends it, and either shows all goroutines.
//
// A bubble does not count a goroutine as waiting that waits for a sync.Mutex, and a server sleeps with locks held: its disk may not answer. So
// histories need the build tag lockorder, in which lock.Simulate has the project's locks wait in another way. A bubble begins in the year 2000,
// and each history in the present: servers count their uptime from when the program began.
//
//	network.go   connections in memory: delays, cut ways, killed processes
//	disk.go      disks in memory, which know what was synced
//	pace.go      how long syncs take, and where servers are held up
//	cluster.go   servers on that network, each with a data folder of its own
//	faults.go    what may happen to them; links.go and leaders.go have those of the network and of the leadership
//	damage.go    damaged and unreadable files, and the scrubs that prove their repair
//	leases.go    drifting lease clocks and suspended nodes
//	moves.go     what administrators ask of a cluster with several shards
//	backups.go   backups that are taken amid faults, and the standby that checks them
//	objectstore.go  a replicated bucket: late and reordered objects, slow and hanging requests, lifecycle deletions
//	run.go       one history, from its seed to the verdict
//
// # What a seed repeats
//
// The seed decides the plan of faults, each client's random numbers, and the numbers that delays are drawn from. It does not decide
// in which order goroutines run that can run at the same moment, nor what servers draw themselves (names, election time-outs,
// tokens). So another run of a seed has the same faults at the same moments under the same kind of load, but not the same
// interleaving. What a seed has found once may take many runs to be seen again.
package simulation
