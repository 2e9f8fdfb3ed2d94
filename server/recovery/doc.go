// Package recovery creates a new cluster in a data directory on which no server is running, either from a backup or
// from a surviving node.
//
//	restore.go             restores a backup as the first node of a new cluster
//	restore_log.go         replays the archived log up to a later point in time
//	restore_slots.go       assigns one owner to each slot that was migrating at that point
//	restore_deadlines.go   postpones expiry times to preserve the remaining TTLs
//	restore_databases.go   writes single databases of a restore to an RDB file
//	first.go               restores at a server's first start (restore-from)
//	standby.go             initializes a standby cluster from its source's backup
//	prove.go               verifies the archived log by rebuilding one backup from the previous one
//	recover.go             turns a survivor into a one-node cluster after the majority is permanently lost
//	repair.go              replaces the damaged stores and log of a single node, which keeps its cluster
//	repair_log.go          replays backups and the node's log for a repair
//
// The package modifies the directory through node.Offline. A restore or recovery can be interrupted at any step, and
// running it again completes it.
package recovery
