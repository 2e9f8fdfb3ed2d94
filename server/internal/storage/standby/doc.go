// Package standby runs a node of a standby cluster. It reaches the node only through the Node and Shard interfaces.
//
// A standby cluster follows another cluster, its source, by reading the log that the source archives at its backup-to.
// The two clusters share nothing but that location. Each shard stores its position in the source's log
// (keyspace.Followed), so its state, not the configuration, determines whether it follows.
//
//	search   each node finds the newest complete restore point (backup/standby.go) that is at least follow-delay old,
//	         and up to which the logs of the shards that it leads are archived (search.go)
//	decide   the meta group's leader picks a restore point that all shards can reach, applies its users
//	         (users.go), and records it in the cluster metadata (coordinate.go)
//	advance  each shard's leader proposes the source's entries up to that restore point (engine/follow.go)
//	promote  all shards stop following at the same restore point, and accept writes (promote.go)
//
// Until the promotion, clients can only read. The standby neither expires nor evicts keys; the source's log deletes
// them.
package standby
