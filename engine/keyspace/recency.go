package keyspace

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/lock"
)

// usageTracker holds the clock and the parameters for tracking key accesses. It is local to the replica: no state
// change in Apply depends on it.
type usageTracker struct {
	clockMu lock.Leaf     // serializes changes of clock
	clock   atomic.Uint32 // seconds
	lastUse atomic.Uint32 // clock value at the most recent access of any key
	lfu     atomic.Bool   // the eviction policy is LFU
	factor  atomic.Uint32
	decay   atomic.Uint32 // minutes

	hasHistory  atomic.Bool // SetHistoryLimit has turned the front's history on
	hasAges     atomic.Bool // likewise for SetAgesLimit
	stampsHeads atomic.Bool // an entry of stampsLevel has been applied

	ranksByRecency, ranksByFrequency atomic.Bool // see SetRanking

	counts usageCounts // of a follower
	shared usageCounts // of the leader

	outlooks [Databases]atomic.Pointer[outlook]
}

// SetRecencyClock advances the local clock for access tracking. It counts seconds since an arbitrary whole minute. The
// clock never goes backward, because recently accessed keys would then appear old.
func (ks *Keyspace) SetRecencyClock(seconds uint32) {
	ks.usage.clockMu.Lock()
	defer ks.usage.clockMu.Unlock()
	if seconds > ks.usage.clock.Load() {
		ks.front.SetClock(seconds) // first, so that no recency word is ahead of it
		ks.usage.clock.Store(seconds)
	}
}

// ResetColdIdle restarts the idle times of cold keys. It is for a replica that may have missed uses, such as a new leader.
// The order of eviction does not change. It needs no lock.
func (ks *Keyspace) ResetColdIdle() { ks.front.ResetColdIdle() }

// CountUses turns LFU access counting on or off, and sets its parameters.
func (ks *Keyspace) CountUses(on bool, p front.LFU) {
	ks.usage.factor.Store(p.LogFactor)
	ks.usage.decay.Store(p.DecayMinutes)
	ks.usage.lfu.Store(on)
}

func (u *usageTracker) lfuParams() front.LFU {
	return front.LFU{LogFactor: u.factor.Load(), DecayMinutes: u.decay.Load()}
}

// evictionRank returns a function that ranks recency words for dropping clean entries. The highest rank is dropped
// first.
func (u *usageTracker) evictionRank() func(use uint32) uint32 {
	now := u.clock.Load()
	if !u.lfu.Load() {
		return func(use uint32) uint32 { return front.WeightedIdle(use, now) }
	}
	p := u.lfuParams()
	return func(use uint32) uint32 { return (255-uint32(p.Frequency(use, now)))<<24 | front.Idle(use, now) }
}

// freshUse returns the recency word for a new entry.
func (tx *Tx) freshUse() uint32 { return front.FreshUse(tx.ks.usage.clock.Load()) }

// touch records an access of the key at l. Trials record nothing.
func (tx *Tx) touch(l *front.Loc) {
	if tx.mode == Trying {
		return
	}
	if c := &tx.ks.usage.counts; c.enabled.Load() && tx.mode != Writing && tx.countedHash != l.Hash {
		c.add(tx.db, l)
	}
	before := tx.ks.front.Recency(l)
	after := tx.nextUse(l, before)
	if before != after && tx.mode != Writing {
		tx.ks.predictHitLocked(tx.db, l)
		tx.ks.usage.shareUse(tx.db, l, before, after)
	}
	tx.ks.front.Touch(l, after)
	tx.countedHash = l.Hash
}

// nextUse returns the recency word of the key at l after an access, given its current word.
func (tx *Tx) nextUse(l *front.Loc, use uint32) uint32 {
	u := &tx.ks.usage
	now := u.clock.Load()
	if front.IsUnused(use) {
		use = tx.ks.coldUse(l)
	}
	p, lfu := activeSecondsLFU, u.lfu.Load()
	if lfu {
		if tx.countedHash == l.Hash { // a command counts each key once
			return use
		}
		tx.countedHash = l.Hash
		p = u.lfuParams()
	} else if front.Idle(use, now) == 0 {
		return use
	}
	if u.lastUse.Load() != now {
		u.lastUse.Store(now)
	}
	tx.lfuRandState += 0x9e3779b97f4a7c15
	use = p.Used(use, now, splitmix(tx.lfuRandState))
	if !lfu {
		use = front.Reused(use) // regardless of how far the counter has decayed
	}
	return use
}

// filledUse returns the recency word for a key that is loaded from the store. A load is no use, because commands such as
// MEMORY USAGE cause loads too.
func (ks *Keyspace) filledUse() uint32 { return front.Unused(ks.usage.clock.Load()) }

// coldUse returns the recency word from which the first use of a cold key starts. Under an LFU policy, its counter is
// restored from the front's history.
func (ks *Keyspace) coldUse(l *front.Loc) uint32 {
	u := &ks.usage
	now := u.clock.Load()
	if u.lfu.Load() {
		if use, ok := ks.front.PastUse(l); ok {
			return front.WithFrequency(now, max(u.lfuParams().Frequency(use, now), front.NewFrequency))
		}
	}
	return front.FreshUse(now)
}

// minHistoryKeys is added to the number of keys that a history is sized for. It covers rounding, and growth until the next checkpoint.
const minHistoryKeys = 8192

// importGrowth is the factor by which the table of ages anticipates the keys of an import. Each doubling of a full table leaves
// surplus cells in it, which would displace the ages of later keys.
const importGrowth = 4

// SetHistoryLimit lets the keyspace use up to maxBytes of the Go heap to remember the recency of keys that leave the
// front, with their access counters, for a Hand. It returns the memory in use for that. A limit of 0 disables the history.
func (ks *Keyspace) SetHistoryLimit(maxBytes int64) (used int64) {
	if maxBytes == 0 && !ks.usage.hasHistory.Load() {
		return 0
	}
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.usage.hasHistory.Store(maxBytes > 0)
	ks.front.SetHistorySize(min(maxBytes, (ks.Stored()+minHistoryKeys)*front.HistoryBytesPerKey))
	return ks.front.HistoryBytes()
}

// SetAgesLimit is like SetHistoryLimit for only the time of their last use. That takes a quarter of the memory,
// and is all that an LRU policy needs.
func (ks *Keyspace) SetAgesLimit(maxBytes int64) (used int64) {
	if maxBytes == 0 && !ks.usage.hasAges.Load() {
		return 0
	}
	ks.mu.Lock()
	defer ks.mu.Unlock()
	ks.usage.hasAges.Store(maxBytes > 0)
	room := ks.Stored() + minHistoryKeys
	if ks.Ownership().Any(Importing) {
		room *= importGrowth
	}
	ks.front.SetAgesSize(min(maxBytes, room*front.AgeBytesPerKey), ks.Stored())
	return ks.front.AgesBytes()
}

// counterParams returns the recency clock and the parameters of the access counters: the configured ones under an LFU
// policy, and activeSecondsLFU otherwise.
func (u *usageTracker) counterParams() (now uint32, p front.LFU) {
	if u.lfu.Load() {
		return u.clock.Load(), u.lfuParams()
	}
	return u.clock.Load(), activeSecondsLFU
}

// LastUse returns the time of the most recent read or write of an existing key, by the clock of SetRecencyClock. Unless
// the policy is LFU, accesses within the second in which a key was created do not count.
func (ks *Keyspace) LastUse() uint32 { return ks.usage.lastUse.Load() }

// activeSecondsLFU configures the access counters under policies other than LFU. They then count the seconds in which a
// key was accessed. That is sufficient to identify hot keys (hot.go), and further accesses in the same second cost
// nothing.
var activeSecondsLFU = front.LFU{LogFactor: 1, DecayMinutes: 1}

// useAfterWrite returns the recency word for a new value of the key at l. As in Redis, an existing key keeps its access
// history.
func (tx *Tx) useAfterWrite(l *front.Loc, live bool) uint32 {
	if !live {
		tx.forgetGhost(tx.db, l)
		tx.countedHash = l.Hash // counting starts with the next command
		return tx.freshUse()
	}
	if tx.mode == Trying {
		return tx.ks.front.Recency(l)
	}
	return tx.nextUse(l, tx.ks.front.Recency(l))
}

// splitmix turns a counter into a pseudo-random number. It is the finalizer of splitmix64.
func splitmix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// LFUPolicy reports whether the eviction policy is LFU, which OBJECT FREQ requires.
func (tx *Tx) LFUPolicy() bool { return tx.ks.usage.lfu.Load() }

// Recency returns a key's idle time in milliseconds and its logarithmic LFU counter (0–255). ok is false if the key
// does not exist. The idle time of a cold key is a lower bound.
func (tx *Tx) Recency(db int, key []byte) (idle int64, freq uint8, ok bool) {
	if tx.source == fromView {
		return tx.detachedRecency(db, key)
	}
	l, _, live := tx.find(db, key)
	tx.lookups.count(l.Hash, live)
	if !live {
		return 0, 0, false
	}
	idle, freq = tx.ks.recencyLocked(&l)
	return idle, freq, true
}

// recencyLocked is Tx.Recency for the key at l, which may be cold.
func (ks *Keyspace) recencyLocked(l *front.Loc) (idle int64, freq uint8) {
	use, known := ks.residentUse(l)
	if !known {
		use = ks.coldUse(l)
	}
	now := ks.usage.clock.Load()
	seconds := front.Idle(use, now)
	if wasImportedCold := uint8(use) == 0 && seconds >= coldIdle; !known || wasImportedCold {
		seconds = ks.front.ColdIdle(l)
	}
	return int64(seconds) * 1000, ks.usage.lfuParams().Frequency(use, now)
}

// residentUse returns the recency word of the key at l, unless the key is cold or has not been used since it was loaded.
func (ks *Keyspace) residentUse(l *front.Loc) (use uint32, ok bool) {
	if !l.Known() && !l.HasHead() {
		return 0, false
	}
	use = ks.front.Recency(l)
	return use, !front.IsUnused(use)
}

// SetRecency sets a key's LFU counter under an LFU policy, or else its idle time in milliseconds, for RESTORE's FREQ
// and IDLETIME. Negative values are ignored.
func (tx *Tx) SetRecency(db int, key []byte, idle int64, freq int) {
	tx.beforeWrite()
	l, _, live := tx.find(db, key)
	if !live {
		return
	}
	now := tx.ks.usage.clock.Load()
	switch lfu := tx.LFUPolicy(); {
	case lfu && freq >= 0:
		tx.ks.front.Touch(&l, front.WithFrequency(now, uint8(freq)))
	case !lfu && idle >= 0:
		tx.ks.front.Touch(&l, front.FreshUse(now-uint32(idle/1000)))
	}
}
