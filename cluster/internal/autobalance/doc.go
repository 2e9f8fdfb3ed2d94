// Package autobalance decides how a cluster divides its data and its load among its nodes. It has no I/O and no clock.
//
// A run passes once through a fixed list of stages. Only those that give databases new shards repeat, up to one shard per node, so
// a run always ends. Each stage is a pure function from a Cluster to a Step, and sees the outcome of the earlier ones. A Monitor
// decides when an imbalance has lasted long enough to start a run.
//
// Three rules make the cluster come to rest:
//
//   - A run starts at TriggerRatio, and balances down to goalRatio. If a run for the load has left a node above toleratedRatio,
//     at most one further run corrects that.
//   - Balancing the load never fills a node beyond toleratedRatio, or beyond the ratio that another has had, so a balancing of
//     the data does not undo it. No run takes back a new shard of whole databases.
//   - The nodes' numbers of leaderships change only as the planner of package cluster would change them.
//
// The files:
//
//	cluster.go   the input
//	model.go     a copy of the input on which changes are tried, and the measures of data and load
//	run.go       the stages, and the steps that they return
//	shards.go    adding and retiring shards
//	replicas.go  moving replicas and leaderships
//	slots.go     moving slots between existing shards
//	databases.go moving whole databases to new shards
//	pieces.go    choosing slots, and limiting the number of their ranges
//	monitor.go   smoothing the loads, and timing imbalances
package autobalance
