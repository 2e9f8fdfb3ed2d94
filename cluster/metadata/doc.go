// Package metadata defines the cluster metadata: nodes, shards, the slot maps, users, settings, and the replica moves and
// slot migrations in progress. It does no I/O.
//
// The metadata is a single Cluster, which the meta group (group 0) replicates to every node. It describes the desired
// state, towards which package agent works.
//
// An Op changes the metadata. It is a pure function of the Cluster and its own arguments, and may refuse with a
// reason. A change is stored by compare-and-set on the version. If another change came first, the Op is applied again
// to the new version.
//
// Nodes decode the metadata and the Ops strictly, so a new field must be absent until an upgrade is finalized.
//
//	cluster.go, validate.go   the metadata and its invariants
//	delta*.go                 incremental encoding and decoding of versions
//	view.go                   the metadata, indexed by node and shard ID
//	placement.go, ranges.go   the slot maps of databases, and sets of slots
//	databases*.go, users*.go  the limits of databases, and ACL users
//	settings.go               the directives that all nodes share; directives.go compares the others
//	file_history.go           the edits of configuration files that have been applied
//	no_backup.go              the shards of databases with BACKUP no
//	together.go               the databases that automatic balancing does not separate
//	ring.go                   consistent hashing for placing groups
//	standby*.go, cut.go       following and promoting a source; restore points
//	upgrade.go                feature levels, and the finalization of an upgrade
//	ops*.go                   the operations
package metadata
