package keyspace

import (
	"encoding/binary"
	"math"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/lock"
)

// The leader chooses the keys to evict and lists the hot ones, so it must know of the reads that its followers answer. A
// follower counts them by key, and sends reports. Like recency, they are not part of the replicated state, and may be lost.
// In the other direction, the leader reports the keys that were read anywhere, so that a successor evicts the same ones.
// Integers are little-endian:
//
//	seed      8 bytes  hash seed
//	for each key:
//	  key     8 bytes  slot above the hash of 48 bits
//	  db      1 byte
//	  reads   1 byte   from the leader: the key's access counter

const (
	usageRecordSize = 10
	usageStripes    = 16
	// maxStripeKeys limits a report to 32 768 keys. Reads of further keys are not counted.
	maxStripeKeys = 2048
	// maxUsageLoads limits the cold keys that the leader loads for one report.
	maxUsageLoads = 32
	// sharedUseSeconds is how often the leader reports a key that is read constantly, unless its counter changes.
	sharedUseSeconds = 8
)

// usageCounts counts the reads of each key since the last report.
type usageCounts struct {
	enabled atomic.Bool
	stripes [usageStripes]struct {
		lock.Leaf
		reads map[usedKey]uint8
	}
}

type usedKey struct {
	slotAndHash uint64
	db          uint8
}

func (c *usageCounts) add(db int, l *front.Loc) { c.raise(db, l, 1, 0) }

// raise adds step to a key's number, and raises that to at least floor.
func (c *usageCounts) raise(db int, l *front.Loc, step, floor uint8) {
	s, k := &c.stripes[l.Hash%usageStripes], usedKey{uint64(l.Slot)<<48 | l.Hash, uint8(db)}
	s.Lock()
	defer s.Unlock()
	if s.reads == nil {
		s.reads = map[usedKey]uint8{}
	}
	if n := s.reads[k]; n < math.MaxUint8 && (n > 0 || len(s.reads) < maxStripeKeys) {
		s.reads[k] = max(n+step, floor)
	}
}

// shareUse notes for the followers that a read has changed the recency word of the key at l.
func (u *usageTracker) shareUse(db int, l *front.Loc, before, after uint32) {
	if before == after || !u.shared.enabled.Load() {
		return
	}
	now, counter := u.clock.Load(), uint8(after)
	if counter != uint8(before) || front.Idle(before, now) > now%sharedUseSeconds {
		u.shared.raise(db, l, 0, max(counter, 1))
	}
}

// UsageReports passes the accesses of keys from one replica to another.
type UsageReports struct {
	ks   *Keyspace
	seed atomic.Uint64
}

// UsageReports returns the keyspace's reports.
func (ks *Keyspace) UsageReports() *UsageReports { return &UsageReports{ks: ks} }

// Collect starts or stops counting reads.
func (u *UsageReports) Collect(on bool) { u.ks.usage.counts.enabled.Store(on) }

// Append appends a report of the reads since the last call, unless there were none. It does not wait for the shard's lock.
func (u *UsageReports) Append(b []byte) []byte { return u.append(b, &u.ks.usage.counts) }

// TakeShared returns the leader's report since the last call, or nil. on starts or stops collecting for the next one.
func (u *UsageReports) TakeShared(on bool) []byte {
	shared := &u.ks.usage.shared
	if wasOn := shared.enabled.Swap(on); !wasOn {
		return nil
	}
	if report := u.append(nil, shared); len(report) > 0 {
		return report
	}
	return nil
}

func (u *UsageReports) append(b []byte, c *usageCounts) []byte {
	if u.ks.TryRLock() {
		u.seed.Store(u.ks.mu.seed)
		u.ks.RUnlock()
	}
	empty := len(b)
	b = binary.LittleEndian.AppendUint64(b, u.seed.Load())
	for i := range c.stripes {
		s := &c.stripes[i]
		s.Lock()
		b = slices.Grow(b, len(s.reads)*usageRecordSize)
		for k, n := range s.reads {
			b = append(binary.LittleEndian.AppendUint64(b, k.slotAndHash), k.db, n)
		}
		if len(s.reads) == 0 {
			s.reads = nil
		}
		clear(s.reads)
		s.Unlock()
	}
	if len(b) == empty+8 {
		return b[:empty]
	}
	return b
}

// Apply counts the reads in another replica's report as local accesses. A cold key usually stays cold, and only its age and
// counter change. A few that were read repeatedly are loaded, so that they appear in the list of hot keys.
func (u *UsageReports) Apply(report []byte, random uint64) error {
	ks, tx := u.ks, Tx{ks: u.ks, lfuRandState: random}
	var hot []hotEntry
	ks.eachReported(report, func(db int, at store.Position, reads uint8) {
		if cold := tx.countUses(db, at, reads); cold && reads > 1 && len(hot) < maxUsageLoads {
			hot = append(hot, hotEntry{Position: at, part: uint32(db)<<15 | uint32(at.Slot)})
		}
	})
	if budget := ks.budget.Load(); len(hot) == 0 || budget > 0 && ks.Used() > budget {
		return nil
	}
	_, err := ks.loadHotBatch(hot, front.NewFrequency+1)
	return err
}

// ApplyShared records the keys in a result of the leader's TakeShared as just used. It loads none.
func (u *UsageReports) ApplyShared(report []byte) {
	ks, rank := u.ks, u.ks.usage.evictionRank()
	ks.eachReported(report, func(db int, at store.Position, counter uint8) {
		use := front.WithFrequency(ks.usage.clock.Load(), counter)
		switch l := ks.front.At(ks.mu.dbs[db], at.Slot, at.Hash); {
		case l.Known() || l.HasHead():
			ks.front.Touch(&l, use)
		case !l.Final():
			ks.front.TouchCold(&l, use, rank)
		}
	})
	ks.usage.lastUse.Store(ks.usage.clock.Load())
}

// eachReported calls visit for the valid records of a report, under the exclusive lock, which it releases between steps.
func (ks *Keyspace) eachReported(report []byte, visit func(db int, at store.Position, n uint8)) {
	if len(report) < 8 {
		return
	}
	seed := binary.LittleEndian.Uint64(report)
	for rest := report[8:]; len(rest) >= usageRecordSize; {
		ks.mu.Lock()
		for i := 0; i < hotStep && len(rest) >= usageRecordSize; i, rest = i+1, rest[usageRecordSize:] {
			if i%front.Window == 0 {
				ks.prefetchUsedKeys(rest)
			}
			if db, at, n, valid := decodeUsage(rest); valid && seed == ks.mu.seed {
				visit(db, at, n)
			}
		}
		ks.mu.Unlock()
	}
}

// decodeUsage decodes the first of the records of a report.
func decodeUsage(records []byte) (db int, at store.Position, reads uint8, valid bool) {
	key := binary.LittleEndian.Uint64(records)
	db, at = int(records[8]), store.Position{Slot: uint16(key >> 48), Hash: key & (1<<48 - 1)}
	return db, at, records[9], db < Databases && at.Slot < front.Slots
}

// prefetchUsedKeys loads the front's entries for the next records of a report into the CPU cache. The caller holds the lock.
func (ks *Keyspace) prefetchUsedKeys(records []byte) {
	var window [front.Window]front.Loc
	keys := window[:0]
	for ; len(keys) < len(window) && len(records) >= usageRecordSize; records = records[usageRecordSize:] {
		db, at, _, valid := decodeUsage(records)
		if !valid {
			break
		}
		keys = append(keys, front.Loc{Space: ks.mu.dbs[db], Slot: at.Slot, Hash: at.Hash})
	}
	ks.front.FindTogether(keys)
}

// countUses records accesses of a key, and reports whether it is cold. The caller holds the exclusive lock.
func (tx *Tx) countUses(db int, at store.Position, n uint8) (cold bool) {
	f := tx.ks.front
	l := f.At(tx.ks.mu.dbs[db], at.Slot, at.Hash)
	var use uint32
	switch {
	case l.Known():
		use = f.Recency(&l)
	case l.Final():
		return false
	default:
		use, cold = tx.ks.coldUse(&l), true
	}
	before := use
	if cold {
		before = tx.ks.filledUse()
	}
	for range n {
		tx.countedHash = 0
		use = tx.nextUse(&l, use)
	}
	tx.ks.usage.shareUse(db, &l, before, use)
	if cold {
		f.TouchCold(&l, use, tx.ks.usage.evictionRank())
	} else {
		f.Touch(&l, use)
	}
	return cold
}
