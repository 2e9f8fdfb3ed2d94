package store

import "sync/atomic"

// LookupCounts counts the lookups of single records in the stores that share a cache, and their reads from files. A read
// counts even if the page cache serves it.
type LookupCounts struct {
	Direct     int64 // lookups that the location cache or the tables' indexes have decided
	Reads      int64 // by those lookups
	ExtraReads int64 // the part of Reads that indexes and filters in memory would have saved
	InPebble   int64 // all other lookups, including those of garbage collection; they use the block cache
}

// lookupCounters is LookupCounts for concurrent use.
type lookupCounters struct{ direct, reads, extraReads, inPebble atomic.Int64 }

func (c *lookupCounters) add(n LookupCounts) {
	c.direct.Add(n.Direct)
	c.reads.Add(n.Reads)
	c.extraReads.Add(n.ExtraReads)
}

// LookupCounts returns the counts since the cache was created.
func (c *sharedCache) LookupCounts() LookupCounts {
	n := &c.lookups
	return LookupCounts{n.direct.Load(), n.reads.Load(), n.extraReads.Load(), n.inPebble.Load()}
}
