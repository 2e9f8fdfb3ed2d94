package keyspace

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/lock"
)

// An outlook predicts how a cache would do at another size. Each replica counts the reads that it answers:
//
//   - At twice the size, a miss would be a hit if its key is among the latest evicted ones that together are as large as the cache.
//     A bounded sample of their hashes is kept (ghosts.go).
//   - At half the size, a hit would be a miss if its key ranks in the half that eviction would take first. A periodic sample of the
//     keys gives the rank at which that half begins.
//
// Unlike a simulated LRU list, this covers TTLs and deletions, and costs nothing for a key that was just used. Policies that ignore
// the use of keys are treated as LRU.

// Outlook has a replica's statistics on the evictions from a database.
type Outlook struct {
	EvictedBytes int64
	IdleSeconds  []uint32 // of the latest evicted keys; lower bounds for cold ones

	HitsLostAtHalf     int64
	HitsGainedAtDouble int64
}

const (
	maxIdleSamples = 256
	// wholeHit is the unit of outlook.lost. A key whose rank ties with the boundary counts in part.
	wholeHit = 256
)

// outlook is the state behind an Outlook. A database gets one when it is surveyed or loses a key.
type outlook struct {
	half atomic.Pointer[halfBoundary] // nil if half of the limit would hold all keys
	lost atomic.Int64
	// sampleMask is ghosts.mask, for use without the lock.
	sampleMask atomic.Uint64
	hasGhosts  atomic.Bool
	// limit is that of the last survey, and fullSize the size at the last eviction under it, or 0.
	limit, fullSize atomic.Int64

	mu struct {
		lock.Leaf
		ghosts       ghosts
		gained       int64
		evictedBytes int64
		evictions    int // since the last reset
		idleSeconds  [maxIdleSamples]uint32
	}
}

// halfBoundary is the rank from which keys would not fit into half of the limit.
type halfBoundary struct {
	prefer   Preference
	rank     uint32
	tiedPart int64 // of wholeHit, for a key of exactly that rank
}

func (ks *Keyspace) outlookOf(db int) *outlook {
	p := &ks.usage.outlooks[db]
	if p.Load() == nil {
		p.CompareAndSwap(nil, new(outlook))
	}
	return p.Load()
}

// samplingOutlook returns the outlook of a database if a key with this hash could be one of its ghosts, and otherwise nil.
func (ks *Keyspace) samplingOutlook(db int, hash func() uint64) *outlook {
	if db >= Databases {
		return nil
	}
	if o := ks.usage.outlooks[db].Load(); o != nil && o.hasGhosts.Load() && hash()&o.sampleMask.Load() == 0 {
		return o
	}
	return nil
}

// Evict is Delete for an existing key with the given expiry time, which an eviction removes.
func (tx *Tx) Evict(db int, key []byte, expire int64) {
	ks, sp := tx.ks, tx.ks.mu.dbs[db]
	l := ks.front.Find(sp, Slot(key), ks.hash(key), key)
	idle, _ := ks.recencyLocked(&l)
	hash, before := l.Hash, sp.Growth()
	tx.Delete(db, key)
	bytes := max(before-sp.Growth(), 0)
	size, _ := sp.Size()

	o := ks.outlookOf(db)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.evictedBytes += bytes
	o.mu.idleSeconds[o.mu.evictions%maxIdleSamples] = uint32(idle / 1000)
	o.mu.evictions++
	o.mu.ghosts.add(ghost{hash: hash, bytes: bytes, expire: expire}, sp.Len(), size)
	o.sampleMask.Store(o.mu.ghosts.mask)
	o.hasGhosts.Store(true)
	o.fullSize.Store(size)
}

// predictMiss counts a read of an absent key if a larger cache would have had it. A write would have changed or deleted it there.
func (tx *Tx) predictMiss(db int, key []byte) {
	o := tx.ks.samplingOutlook(db, func() uint64 { return tx.ks.hash(key) })
	if o == nil || tx.cold || tx.mode == Trying {
		return
	}
	isClientRead := tx.notify.reportMisses && tx.collector == nil // other transactions only prepare the read
	o.mu.Lock()
	defer o.mu.Unlock()
	if hash := tx.ks.hash(key); tx.mode == Writing {
		o.mu.ghosts.remove(hash)
	} else if isClientRead && o.mu.ghosts.has(hash, tx.now) {
		o.mu.gained += o.mu.ghosts.weight()
	}
}

// forgetGhost is called when the absent key at l is written or deleted.
func (tx *Tx) forgetGhost(db int, l *front.Loc) {
	if o := tx.ks.samplingOutlook(db, func() uint64 { return l.Hash }); o != nil && tx.mode == Writing {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.mu.ghosts.remove(l.Hash)
	}
}

// forgetGhosts is called when a database is flushed or swapped.
func (ks *Keyspace) forgetGhosts(db int) {
	if o := ks.usage.outlooks[db].Load(); o != nil {
		o.half.Store(nil)
		o.hasGhosts.Store(false)
		o.fullSize.Store(0)
		o.mu.Lock()
		defer o.mu.Unlock()
		o.mu.ghosts = ghosts{}
	}
}

// predictHitLocked counts a read of the key at l if a smaller cache would have lacked it. It must precede the record of that use.
func (ks *Keyspace) predictHitLocked(db int, l *front.Loc) {
	if db >= Databases {
		return
	}
	o := ks.usage.outlooks[db].Load()
	if o == nil {
		return
	}
	half := o.half.Load()
	if half == nil {
		return
	}
	if rank := ks.rankLocked(l, half.prefer, ks.usage.clock.Load()); rank > half.rank {
		o.lost.Add(wholeHit)
	} else if rank == half.rank {
		o.lost.Add(half.tiedPart)
	}
}

// SurveyOutlook determines which keys of a database would not fit into half of its limit. The size at which it has
// lost keys counts as the limit, since the node's may be lower, and without either the present size does. It must be called
// without the lock, and calls pace every few dozen microseconds.
func (ks *Keyspace) SurveyOutlook(db int, limit int64, prefer Preference, random func() uint64, pace func()) error {
	o, size := ks.outlookOf(db), ks.DatabaseSize(db).Bytes
	if before := o.limit.Swap(limit); before != 0 && before != limit {
		o.fullSize.Store(0)
	}
	if full := o.fullSize.Load(); full > 0 || limit == 0 {
		limit = max(full, size)
	}
	if size <= limit/2 {
		o.half.Store(nil)
		return nil
	}
	if prefer != LeastFrequent {
		prefer = LeastRecent
	}
	v := ks.NewVictims(random)
	v.RestrictTo(db)
	v.rule.Prefer, v.takesLimiters = prefer, true
	hand := v.NewHand()
	hand.SetPace(pace)
	sample, _, err := hand.sample()
	if err == nil {
		o.half.Store(boundaryOf(sample, 1-float64(limit/2)/float64(size), prefer))
	}
	return err
}

// boundaryOf returns the rank above which the given share of the sampled bytes lies, or nil for an empty sample.
func boundaryOf(sample []sampledKey, share float64, prefer Preference) *halfBoundary {
	slices.SortFunc(sample, func(a, b sampledKey) int { return cmp.Compare(b.score, a.score) })
	var want float64
	for _, k := range sample {
		want += float64(share * float64(k.bytes))
	}
	for len(sample) > 0 {
		rank, tied := sample[0].score>>rankShift, 0.0
		for ; len(sample) > 0 && sample[0].score>>rankShift == rank; sample = sample[1:] {
			tied += float64(sample[0].bytes)
		}
		if tied >= want {
			return &halfBoundary{prefer, uint32(rank), int64(math.Round(wholeHit * want / tied))}
		}
		want -= tied
	}
	return nil
}

// Outlook returns the statistics of a database since Open or the last ResetOutlooks. ok is false if there are none. It does not
// wait for the shard's lock.
func (ks *Keyspace) Outlook(db int) (_ Outlook, ok bool) {
	o := ks.usage.outlooks[db].Load()
	if o == nil {
		return Outlook{}, false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return Outlook{
		EvictedBytes:       o.mu.evictedBytes,
		IdleSeconds:        slices.Clone(o.mu.idleSeconds[:min(o.mu.evictions, maxIdleSamples)]),
		HitsLostAtHalf:     o.lost.Load() / wholeHit,
		HitsGainedAtDouble: o.mu.gained,
	}, true
}

// ResetOutlooks sets the counts to zero.
func (ks *Keyspace) ResetOutlooks() {
	for db := range ks.usage.outlooks {
		if o := ks.usage.outlooks[db].Load(); o != nil {
			o.lost.Store(0)
			o.mu.Lock()
			o.mu.gained, o.mu.evictedBytes, o.mu.evictions = 0, 0, 0
			o.mu.Unlock()
		}
	}
}

// Add adds the statistics of another shard.
func (o *Outlook) Add(other Outlook) {
	o.EvictedBytes += other.EvictedBytes
	o.IdleSeconds = append(o.IdleSeconds, other.IdleSeconds...)
	o.HitsLostAtHalf += other.HitsLostAtHalf
	o.HitsGainedAtDouble += other.HitsGainedAtDouble
}

// MedianIdleSeconds returns the median of IdleSeconds, or 0.
func (o *Outlook) MedianIdleSeconds() uint32 {
	if len(o.IdleSeconds) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(o.IdleSeconds))[len(o.IdleSeconds)/2]
}
