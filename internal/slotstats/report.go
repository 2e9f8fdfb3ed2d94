// Package slotstats measures the load and the size of each hash slot.
//
// Estimates for the planner are always collected. Each event loop has a [Sampler], which passes a bounded number of requests per
// second to the node's [Meter]. Exact [Counters] cost more, and exist only for CLUSTER SLOT-STATS.
//
// The package does no I/O, and its callers pass the time.
package slotstats

// Report has a replica's estimates for the slots of its shard. Loads is sorted by slot, and omits slots without load.
type Report struct {
	Loads []Load
	// Databases has the load of the databases that Loads does not cover, in ascending order.
	Databases []DatabaseLoad
	// AllDatabases has the load of every database, in ascending order.
	AllDatabases []DatabaseLoad
}

// DatabaseLoad is the sum of the loads of a database's slots.
type DatabaseLoad struct {
	DB            int
	Reads, Writes float64
}

// Load is the estimated number of requests per second for a slot on one node, smoothed over some seconds.
type Load struct {
	Slot uint16
	// Reads counts on the node that serves them, and Writes on the shard's leader.
	Reads, Writes float64
	Tag           string // the hash tag of a recent request's key, or the key if it has none; at most 32 bytes
}
