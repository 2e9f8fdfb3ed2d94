// Package node manages a process's data directory, its shard replicas and its membership in the cluster. It knows
// nothing about client sessions or the Redis protocol; it reaches sessions only through the Sessions interface. At its
// limits it observes and executes, and server/internal/governor decides. Its files are grouped by prefix:
//
//	node        opening and closing the node, and the state that all shards share
//	datadir     the adapter to server/internal/datadir
//	offline     access to the data directory of a stopped node
//	shard       one replica, which opens and closes while the node runs
//	routing     which shard runs a command, by slot
//	background  periodic work for all shards, including key expiry, and its CPU budget
//	checkpoint  when checkpoints are taken
//	write       refusing, holding and throttling writes
//	memory      the maxmemory budget, the block cache and eviction
//	disk        the disk bound, reclaiming space, and surviving a full disk
//	database    the size limits and eviction policies of databases
//	scrub       the adapter to server/internal/scrub
//	warmup      reloading hot keys after a restart, and preloading them on followers
//	member      the meta group, the control API, and opening and deleting replicas as the metadata demands
//	membership  the adapter to server/internal/membership
//	admin       HTTP plumbing of the admin port
//	backups     the adapter to server/internal/backups and server/internal/standby
//	clock       the monotonic clock, and a wall clock that tests can shift
package node
