// Package node manages a process's data directory, its shard replicas and its membership in the cluster. It knows
// nothing about client sessions or the Redis protocol; it reaches sessions only through the Sessions interface. Its files
// are grouped by prefix:
//
//	node        opening, wiring and closing the node
//	offline     access to the data directory of a stopped node
//	shard       one replica, which opens and closes while the node runs
//	routing     which shard runs a command, by slot
//	background  periodic work for all shards, including key expiry, and its CPU budget
//	checkpoint  when checkpoints are taken
//	write       refusing, holding and throttling writes, as server/internal/limits/governor decides
//	member      the meta group, the HTTP APIs, and opening and deleting replicas as the metadata demands
//
// Components under server/internal do the rest. Each declares the methods that it needs of the node, and one file here
// implements them: backups, datadir, disk, eviction, membership, memory, scrub and warmup.
package node
