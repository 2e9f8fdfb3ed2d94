// Package cluster is the cluster's own state: nodes, shards, the slot map, and the moves and migrations under way.
//
// All of it is one Document. A Raft group of its own (group 0, the meta group) keeps it, and every node learns it, so each node has
// the map at hand. The document says what should be, and agents make it so. Each step they take follows from the document and from
// what they see, never from a step before. So after a crash the next leader continues where the last one stopped.
//
// An Op changes the document. It is a pure function of the document and of its arguments that refuses with the reason. A change is a
// compare-and-set on the document's version. If another change came first, the document is read again, and the Op applied anew.
//
//	document.go, validate.go  the document, and when it holds together
//	document_delta.go         the difference between two versions
//	ops*.go                   what can be asked for
//	users.go                  users of the cluster
//	view.go                   the document with its nodes and shards by name
//	ring.go                   where the consistent-hash ring puts replicas
//	plan.go                   what the meta leader changes by itself
//	membership.go             the next step of one group towards its desired replicas
//	meta*.go, control.go      the document's group, and the nodes' calls to one another
//	agent.go                  the goroutines
//	migrate*.go               slots on their way from shard to shard; remote_log.go finds the other shard's log
//	admin_backups.go          backups that the cluster takes by itself
//	source.go, snapshots.go   shards for backups, by way of any node; logs.go has their logs
//	marks.go                  exact cuts through the logs of all shards
//	admin*.go, report.go      the administrators' API, and what it tells of the cluster
package cluster
