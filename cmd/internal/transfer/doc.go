// Package transfer implements larder import and larder export. It copies data from Redis's files or from a running
// server (the source) to a server or cluster (the target), and from a server to an RDB file.
//
// Importing and exporting files:
//
//	import.go     imports an RDB file
//	database_map.go  selects and renumbers databases, in every mode
//	source.go     reads an RDB file, repeatedly
//	survey.go     validates a whole file before anything is sent
//	load.go       converts keys to commands; stream.go, timed.go and filter.go handle special types
//	load_sorted.go  sends large sets and hashes in the target's order
//	manifest.go   lists the files of an append-only log
//	replay.go     replays an append-only log into an RDB file
//	change_feeds.go  creates the source's change feeds, in every mode
//	empty.go      checks that the target databases of a restore are empty
//	export.go     writes a server's data to an RDB file
//
// Importing from a running server:
//
//	follow.go     copies a source, then applies its replication stream
//	masters.go    does so for all masters of a Redis Cluster
//	replicaof.go  runs such an import inside the target, for REPLICAOF
//	plan.go       decides which databases an import takes, and whether it continues an earlier one
//	claim*.go     keep other writers and a second importer out of those
//	running.go    lists and cancels unfinished imports
//	copy.go       loads the masters' snapshots
//	together.go   applies the masters' streams concurrently
//	feed.go       splits a replication stream into chunks; feed_scope.go confines it to the import's databases
//	modules.go    rewrites module commands; hints.go rewrites storage hints
//	apply.go      applies each chunk as one transaction, exactly once
//	spread.go     applies a chunk to a cluster, as one transaction per slot
//	everywhere.go runs keyless commands on all nodes
//	stage.go      reads and stores the stage, which is the progress record on the target
//	finish*.go    ends an import from another process
//	settings*.go  copy users and compare settings
//	scan*.go      copies a source that does not allow replication; see Scan
//
// Connections:
//
//	target.go     routes commands to the nodes of a server or cluster
//	pipeline.go   pipelines batches of commands to one node
//	conn.go       one connection: TLS, authentication, replies
//
// Invariants of a file import:
//
//   - Nothing is changed until the whole file has been read, its checksum verified, and all other checks have passed.
//   - A key is written by one command, together with its TTL. Only collections larger than 1 MiB and keys that are
//     protected from eviction take several.
//   - A command whose outcome is unknown after a lost connection is sent again only if it is idempotent.
package transfer
