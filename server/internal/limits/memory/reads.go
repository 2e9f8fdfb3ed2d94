package memory

import (
	"math"
	"time"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

const (
	// lookupMemory is the number of lookups after which earlier ones have half their weight, if they take a second or more.
	lookupMemory = 50_000
	// minIteratedShare is the share of lookups through Pebble from which the block cache is worth their index blocks.
	minIteratedShare = 1.0 / 16

	// The log warns of missing indexes if they add warnExtraReads to a lookup, over at least warnLookups lookups.
	warnExtraReads = 0.1
	warnLookups    = 1000
	warnInterval   = 10 * time.Minute
)

// setReadModes sets how tables and value files are read. Files that should fit into the page cache get the time to warm it up.
func (mgr *Manager) setReadModes(stored governor.StoredData) {
	v, mode := mgr.Config.Load(), store.ReadAuto
	switch v.DirectReads {
	case config.DirectReadsYes:
		mode = store.ReadDirect
	case config.DirectReadsNo:
		mode = store.ReadBuffered
	}
	mgr.Cache.SetReadModes(mode, mode)
	ifFits := func(bytes int64) int64 {
		if bytes > mgr.Config.Memory()-v.MaxMemory.Bytes-governor.MinHeap {
			return 0
		}
		return bytes
	}
	mgr.Cache.SetWarmUp(ifFits(stored.TableBytes), ifFits(stored.TotalBytes))
}

// recentLookups is store.LookupCounts with less weight for earlier lookups. It does not change while there are none.
type recentLookups struct{ direct, reads, extraReads, inPebble float64 }

func (r recentLookups) isIterated() bool { return r.inPebble > minIteratedShare*(r.direct+r.inPebble) }

// lookupWatch is the state of observeLookups.
type lookupWatch struct {
	counts   store.LookupCounts
	recent   recentLookups
	warnedAt time.Time
}

// add includes the lookups since the last call, given the new totals. It reports whether they call for a warning.
func (w *lookupWatch) add(total store.LookupCounts, now time.Time) (warn bool) {
	direct, inPebble := float64(total.Direct-w.counts.Direct), float64(total.InPebble-w.counts.InPebble)
	extraReads, weight := float64(total.ExtraReads-w.counts.ExtraReads), math.Exp2(-min((direct+inPebble)/lookupMemory, 1))
	r := &w.recent
	*r = recentLookups{
		direct:     r.direct*weight + direct,
		reads:      r.reads*weight + float64(total.Reads-w.counts.Reads),
		extraReads: r.extraReads*weight + extraReads,
		inPebble:   r.inPebble*weight + inPebble,
	}
	w.counts = total
	return extraReads > 0 && r.direct >= warnLookups && r.extraReads >= warnExtraReads*r.direct && now.Sub(w.warnedAt) >= warnInterval
}

// observeLookups publishes the cost of recent lookups, and warns if more memory would lower it. It is called once a second.
func (mgr *Manager) observeLookups(w *lookupWatch) recentLookups {
	warn := w.add(mgr.Cache.LookupCounts(), time.Now())
	r := w.recent
	if mgr.recent.Store(&r); !warn {
		return r
	}
	if stats := mgr.LookupStats(); stats.Indexes.MissingBytes > 0 {
		w.warnedAt = time.Now()
		mgr.Log.Warn("the indexes of the tables do not fit into memory, so cold keys need extra reads: raise maxmemory by twice the missing bytes",
			"missing_bytes", stats.Indexes.MissingBytes, "reads_per_lookup", math.Round(100*stats.ReadsPerLookup)/100,
			"with_enough_memory", math.Round(100*(r.reads-r.extraReads)/r.direct)/100)
	}
	return r
}

// LookupStats describes the cost of a node's lookups of cold keys.
type LookupStats struct {
	Total          store.LookupCounts
	ReadsPerLookup float64          // of recent lookups; 0 if there has been none
	Indexes        store.IndexUsage // of all shards
}

// LookupStats returns the current statistics.
func (mgr *Manager) LookupStats() LookupStats {
	stats := LookupStats{Total: mgr.Cache.LookupCounts()}
	if r := mgr.recent.Load(); r != nil && r.direct > 0 {
		stats.ReadsPerLookup = r.reads / r.direct
	}
	mgr.Shards.Each(func(sh *Shard) {
		u := sh.Engine.Store().IndexUsage()
		stats.Indexes.Bytes += u.Bytes
		stats.Indexes.MissingBytes += u.MissingBytes
	})
	return stats
}
