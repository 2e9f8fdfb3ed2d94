// Package cluster manages the cluster metadata: nodes, shards, the slot map, and the replica moves and slot migrations
// in progress.
//
// The metadata is a single Document. It is replicated by a dedicated Raft group (group 0, the meta group) of which
// every node is a member, so every node has a local copy of the slot map. The metadata describes the desired state, and
// an Agent on each node works towards it. Each step of an agent depends only on the metadata and the observed state,
// never on an earlier step, so after a crash the next leader simply continues.
//
// An Op changes the metadata. It is a pure function of the Document and its own arguments, and may refuse with a
// reason. A change is stored by compare-and-set on the version. If another change came first, the Op is applied again
// to the new version.
//
// The metadata:
//
//	document.go, validate.go  the metadata and its invariants
//	document_delta.go         incremental encoding and decoding of versions
//	view.go, figures.go       the metadata, indexed by node and shard ID; its read replicas and its imbalance
//	placement.go, ranges.go   the slot maps of databases, and sets of slots
//	databases*.go, users*.go  the limits of databases, and ACL users
//	no_backup.go              the shards of databases with BACKUP no
//	ops*.go                   the operations on the metadata
//	meta*.go                  reading and updating the metadata through the meta group
//
// Planning and executing changes:
//
//	agent*.go                 the goroutines that plan and change Raft configurations
//	plan*.go, balance.go      the changes that the meta group's leader makes automatically
//	sizes*.go, room.go        the nodes' reports on their capacity and data, and the ledger that keeps plans within it
//	reshard.go                the steps that change the number of shards, and their rehearsal
//	autobalance*.go           the steps of automatic balancing, which internal/autobalance chooses
//	together.go               the databases that automatic balancing does not separate
//	merge.go                  merging the shards that a shrinking cluster does not need
//	ring.go                   consistent hashing for placing groups
//	membership.go             the next step of a group towards its desired replicas
//	fitness.go                the rule for leadership transfers, and the nodes' reports on their health
//	migrate*.go               slot migrations; remote_log.go reaches the target shard's leader
//	recovery_plan.go          the sources from which dead shards are recovered
//	standby*.go               coordinating and promoting a standby cluster
//
// The control API between nodes:
//
//	control.go, client.go     its handler and its client
//	meeting.go                bootstrapping a cluster together
//	upgrade.go                feature levels, and the finalization of an upgrade
//	architecture.go           refusing another CPU architecture until then
//	incarnation.go            refusing a second process with a node's identity
//	fences.go                 the fences of recovered shards, and the replicas that have survived
//	source.go, snapshots.go   reading shards for backups through any node
//	logs.go, log_lease.go     reading and retaining their logs; sync_log.go syncs them
//	restore_points.go                  restore points: consistent cuts through the logs of all shards
//	clock.go, scrub.go        comparing the nodes' clocks and data
//	hot.go, usage.go          a leader's hot keys; a node's limits and sizes
//	events.go, traffic.go     recent events; the requests that a change of placement would affect
//
// The admin API for operators:
//
//	admin*.go                 its routes, its client and its access control
//	report*.go, progress.go   the status report, and estimates of progress
//	outlook*.go, links.go     the sentences of the status: problems, bad links, and the effect of another failure
//
// locks.go has the lock order.
package cluster
