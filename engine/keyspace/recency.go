package keyspace

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
)

// usage is how uses of keys are noted. It is local: nothing that Apply does to the state depends on it.
type usage struct {
	clock  atomic.Uint32 // seconds
	last   atomic.Uint32 // when some key was used last, as the clock had it
	lfu    atomic.Bool   // uses are counted
	factor atomic.Uint32
	decay  atomic.Uint32 // minutes

	hasHistory atomic.Bool // SetHistoryLimit has turned the front's history on
}

// SetRecencyClock sets the local clock by which uses of keys are noted, seconds since any full minute. It never goes back:
// what was used just now would seem to be of old.
func (ks *Keyspace) SetRecencyClock(seconds uint32) {
	for have := ks.usage.clock.Load(); seconds > have && !ks.usage.clock.CompareAndSwap(have, seconds); {
		have = ks.usage.clock.Load()
	}
}

// CountUses says whether uses of keys are counted, as an LFU policy needs it, and how.
func (ks *Keyspace) CountUses(on bool, p front.LFU) {
	ks.usage.factor.Store(p.LogFactor)
	ks.usage.decay.Store(p.DecayMinutes)
	ks.usage.lfu.Store(on)
}

func (u *usage) counting() front.LFU {
	return front.LFU{LogFactor: u.factor.Load(), DecayMinutes: u.decay.Load()}
}

// rank judges recency words for dropping clean entries: what is highest goes first.
func (u *usage) rank() func(use uint32) uint32 {
	now := u.clock.Load()
	if !u.lfu.Load() {
		return func(use uint32) uint32 { return front.WeightedIdle(use, now) }
	}
	p := u.counting()
	return func(use uint32) uint32 { return (255-uint32(p.Frequency(use, now)))<<24 | front.Idle(use, now) }
}

// fresh is the recency word of a new entry.
func (tx *Tx) fresh() uint32 { return front.FreshUse(tx.ks.usage.clock.Load()) }

// touch notes a use of the key at l. A trial uses nothing.
func (tx *Tx) touch(l *front.Loc) {
	if tx.mode == Trying {
		return
	}
	tx.ks.front.Touch(l, tx.used(l, tx.ks.front.Recency(l)))
}

// used is the recency word of the key at l after a use; use is what it was.
func (tx *Tx) used(l *front.Loc, use uint32) uint32 {
	u := &tx.ks.usage
	now := u.clock.Load()
	p, lfu := inSeconds, u.lfu.Load()
	if lfu {
		if tx.counted == l.Hash { // a command's uses of a key are one
			return use
		}
		tx.counted = l.Hash
		p = u.counting()
	} else if front.Idle(use, now) == 0 {
		return use
	}
	if u.last.Load() != now {
		u.last.Store(now)
	}
	tx.chance += 0x9e3779b97f4a7c15
	use = p.Used(use, now, mix(tx.chance))
	if !lfu {
		use = front.Reused(use) // however far the counter has decayed
	}
	return use
}

// filledUse is the recency word of a key that is read from the store. Under an LFU policy, its counter continues.
func (ks *Keyspace) filledUse(l *front.Loc) uint32 {
	u := &ks.usage
	now := u.clock.Load()
	if u.lfu.Load() {
		if use, ok := ks.front.PastUse(l); ok {
			return front.WithFrequency(now, max(u.counting().Frequency(use, now), front.NewFrequency))
		}
	}
	return front.FreshUse(now)
}

// minHistoryKeys is added to the number of keys that a history is sized for. It covers rounding, and growth until the next checkpoint.
const minHistoryKeys = 8192

// SetHistoryLimit lets the key space use up to maxBytes of the Go heap to remember the use of keys that leave the front, for a Sweep.
// It returns the memory that is in use for that. With 0, nothing is remembered.
func (ks *Keyspace) SetHistoryLimit(maxBytes int64) (used int64) {
	if maxBytes == 0 && !ks.usage.hasHistory.Load() {
		return 0
	}
	ks.mu.RWMutex.Lock()
	defer ks.mu.Unlock()
	ks.usage.hasHistory.Store(maxBytes > 0)
	ks.front.SetHistorySize(min(maxBytes, (ks.Stored()+minHistoryKeys)*front.HistoryBytesPerKey))
	return ks.front.HistoryBytes()
}

// counters is how the counters of uses stand, whatever the policy goes by: see inSeconds.
func (u *usage) counters() (now uint32, p front.LFU) {
	if u.lfu.Load() {
		return u.clock.Load(), u.counting()
	}
	return u.clock.Load(), inSeconds
}

// LastUse is when a key was last read, or changed, that had been there for a second at least, by the clock that SetRecencyClock sets.
func (ks *Keyspace) LastUse() uint32 { return ks.usage.last.Load() }

// inSeconds is how uses are counted where the policy does not go by their number: so many seconds in which there were some. That tells
// what is hot (hot.go), and costs a key's other uses nothing.
var inSeconds = front.LFU{LogFactor: 1, DecayMinutes: 1}

// written is the recency word of the key at l when it gets a new value: the uses of the old value go on counting, as in Redis.
func (tx *Tx) written(l *front.Loc, live bool) uint32 {
	if !live {
		tx.counted = l.Hash // it begins to count with the next command
		return tx.fresh()
	}
	if tx.mode == Trying {
		return tx.ks.front.Recency(l)
	}
	return tx.used(l, tx.ks.front.Recency(l))
}

// mix makes a random number of a counter (the finalizer of splitmix64).
func mix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// LFUPolicy says whether the configured eviction policy counts uses; OBJECT FREQ asks.
func (tx *Tx) LFUPolicy() bool { return tx.ks.usage.lfu.Load() }

// Recency is what is known of a key's use: idle time in milliseconds, and the logarithmic use counter of the LFU policy (0–255).
func (tx *Tx) Recency(db int, key []byte) (idle int64, freq uint8, ok bool) {
	if tx.mode == Detached {
		_, ok := tx.copyOf(db, key)
		return 0, front.NewFrequency, ok // it was loaded just now
	}
	l, _, live := tx.find(db, key)
	if !live {
		return 0, 0, false
	}
	u := &tx.ks.usage
	now, use := u.clock.Load(), tx.ks.front.Recency(&l)
	return int64(front.Idle(use, now)) * 1000, u.counting().Frequency(use, now), true
}

// SetRecency overwrites what Recency reports (RESTORE's IDLETIME and FREQ), as far as the policy goes by it. Negative:
// leave.
func (tx *Tx) SetRecency(db int, key []byte, idle int64, freq int) {
	tx.changes()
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
