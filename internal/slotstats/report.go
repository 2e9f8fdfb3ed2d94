// Package slotstats measures the load and the size of each hash slot.
package slotstats

// Report has a replica's estimates for the slots of its shard. Both lists are sorted by slot, and omit slots without load or data.
type Report struct {
	Loads []Load
	Bytes []Size
}

// Load is the estimated number of requests per second for a slot on one node, smoothed over some seconds.
type Load struct {
	Slot uint16
	// Reads counts on the node that serves them, and Writes on the shard's leader.
	Reads, Writes float64
	Tag           string // the hash tag of a recent request's key, or the key if it has none
}

// Size is the estimated size of a slot's keys and values, whether they are in memory or cold.
type Size struct {
	Slot  uint16
	Bytes int64
}
