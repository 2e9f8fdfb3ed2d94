package diskspace

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Files lag behind the keys: a write reaches the store with the next checkpoint, and a deletion frees its space only
// after a compaction. Eviction therefore steers by a projection of the live data, which is the store's estimate for a
// recent checkpoint plus the growth of the keyspace since that checkpoint. Each checkpoint corrects the projection, so
// errors do not accumulate.

const (
	maxEstimateAge = time.Second // of an estimate for the current checkpoint
	// estimateRest is how many times its own duration an estimate is kept at least. Its cost grows with the number of tables.
	estimateRest = 50
	// maxEstimateRest caps that time, because eviction depends on estimates, and their duration includes any pause of the process.
	maxEstimateRest = 2 * time.Second
	// maxSettleTime is how long a node above the high watermark waits for the statistics of new files.
	maxSettleTime = 5 * time.Second
	// minPinTime is the age from which a view is taken for a long read, such as a backup.
	minPinTime = time.Second
)

// Estimate describes a shard's disk space as of one checkpoint.
type Estimate struct {
	store.Usage
	Stored      keyspace.StoredData
	SearchRatio float64       // size of the search indexes per byte of the store
	at          time.Duration // uptime
}

// shardSpace holds the estimates of a shard's disk space. Only WatchUsage changes them.
type shardSpace struct {
	estimate atomic.Pointer[Estimate] // nil until there is one
	// pinned is the garbage in tables that a long read keeps on disk, or has left behind. It does not count against the
	// bound: evicting keys or delaying writes would free nothing.
	pinned atomic.Int64
	viewed atomic.Bool // a long read is in progress

	nextAt      time.Duration // uptime before which no estimate is made
	compactions int64         // store.Metrics.Compactions plus Collections, at the last estimate
	view        uint64        // store.Metrics.OldestView
	viewSince   time.Duration // uptime
	unsettledAt time.Duration // uptime of the first estimate in a row that had to be discarded; 0 if there is none
}

// Estimate returns the shard's latest estimate, or nil.
func (sh *Shard) Estimate() *Estimate { return sh.space.estimate.Load() }

// StoreBytes returns the size of the live data in the store, if it had all changes up to the given growth.
func (e *Estimate) StoreBytes(g front.Growth) float64 {
	kept := 1 - float64(g.Dropped-e.Stored.Growth.Dropped)/float64(max(e.Stored.Records, 1))
	return max(float64(e.Live())*max(kept, 0)+float64(g.Net()-e.Stored.Growth.Net())*e.Expansion, 0)
}

// Project is StoreBytes including the search indexes.
func (e *Estimate) Project(g front.Growth) float64 { return e.StoreBytes(g) * (1 + e.SearchRatio) }

// DiskPerByte returns the disk space that one byte of front.Growth takes, including the search indexes.
func (e *Estimate) DiskPerByte() float64 { return e.Expansion * (1 + e.SearchRatio) }

// estimateSpace renews the shard's estimate if the store has changed, once the statistics of its files are current.
func (sh *Shard) estimateSpace() {
	mgr, s, keys := sh.mgr, &sh.space, sh.Engine.Keys()
	now, old, stored := process.Uptime(), s.estimate.Load(), keys.StoredData()
	if now < s.nextAt {
		return
	}
	m := sh.Engine.Store().Metrics()
	if m.OldestView != s.view {
		s.view, s.viewSince = m.OldestView, now
	}
	s.viewed.Store(s.view != 0 && (now-s.viewSince >= minPinTime || mgr.Decision().AboveHigh))
	compactions := m.Compactions + m.Collections
	if old != nil && old.Stored == stored && compactions == s.compactions && now-old.at < maxEstimateAge {
		sh.updatePinned(old)
		return
	}
	began := process.Uptime()
	usage, ok := sh.Engine.Store().Usage(stored.Records)
	ended := process.Uptime()
	s.nextAt = ended + min(estimateRest*(ended-began), maxEstimateRest)
	if !ok || usage.Index != stored.Index {
		return
	}
	if !usage.Settled {
		if s.unsettledAt == 0 {
			s.unsettledAt = now
		}
		if now-s.unsettledAt < maxSettleTime || !mgr.Decision().AboveHigh {
			return
		}
	}
	e := &Estimate{Usage: usage, Stored: stored, at: now}
	// An index keeps up to a quarter of its live size as garbage. Its fixed size must not be charged to a few keys.
	if search := float64(sh.Search.DiskBytes()-sh.Search.GarbageBytes()) * 5 / 4; search > 0 {
		e.SearchRatio = search / max(e.StoreBytes(keys.Growth()), search/16)
	}
	s.compactions, s.unsettledAt = compactions, 0
	s.estimate.Store(e)
	sh.updatePinned(e)
}

// updatePinned updates shardSpace.pinned. After the long read has ended, it falls as compactions free the garbage.
func (sh *Shard) updatePinned(e *Estimate) {
	s := &sh.space
	if s.viewed.Load() {
		s.pinned.Store(e.TableGarbage)
	} else {
		s.pinned.Store(min(s.pinned.Load(), max(e.TableGarbage-e.LiveTables/32, 0)))
	}
}

// LiveBytes estimates the disk space of the shard's live data, and returns Estimate.SearchRatio too. A node without a bound
// makes no estimates, so the result then includes garbage.
func (sh *Shard) LiveBytes() (bytes, searchRatio float64) {
	keys := sh.Engine.Keys()
	if e := sh.Estimate(); e != nil && sh.mgr.Decision().Bound > 0 {
		return e.Project(keys.Growth()), e.SearchRatio
	}
	m, search := sh.Engine.Store().Metrics(), float64(sh.Search.DiskBytes())
	bytes = float64(max(m.DiskBytes-m.TransientBytes, 0) + max(keys.Growth().Net()-keys.StoredData().Growth.Net(), 0))
	return bytes + search, search / max(bytes, search/16, 1)
}
