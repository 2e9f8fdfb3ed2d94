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
// Integers are little-endian:
//
//	seed      8 bytes  hash seed
//	for each key:
//	  key     8 bytes  slot above the hash of 48 bits
//	  db      1 byte
//	  reads   1 byte

const (
	usageRecordSize = 10
	usageStripes    = 16
	// maxStripeKeys limits a report to 32 768 keys. Reads of further keys are not counted.
	maxStripeKeys = 2048
	// maxUsageLoads limits the cold keys that the leader loads for one report.
	maxUsageLoads = 32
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

func (c *usageCounts) add(db int, l *front.Loc) {
	s, k := &c.stripes[l.Hash%usageStripes], usedKey{uint64(l.Slot)<<48 | l.Hash, uint8(db)}
	s.Lock()
	defer s.Unlock()
	if s.reads == nil {
		s.reads = map[usedKey]uint8{}
	}
	if n := s.reads[k]; n < math.MaxUint8 && (n > 0 || len(s.reads) < maxStripeKeys) {
		s.reads[k] = n + 1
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
func (u *UsageReports) Append(b []byte) []byte {
	if u.ks.TryRLock() {
		u.seed.Store(u.ks.mu.seed)
		u.ks.RUnlock()
	}
	empty := len(b)
	b = binary.LittleEndian.AppendUint64(b, u.seed.Load())
	for i := range u.ks.usage.counts.stripes {
		s := &u.ks.usage.counts.stripes[i]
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
	if len(report) < 8 {
		return nil
	}
	ks, seed, tx := u.ks, binary.LittleEndian.Uint64(report), Tx{ks: u.ks, lfuRandState: random}
	var hot []hotEntry
	for rest := report[8:]; len(rest) >= usageRecordSize; {
		ks.mu.Lock()
		for n := 0; n < hotStep && len(rest) >= usageRecordSize; n, rest = n+1, rest[usageRecordSize:] {
			if n%front.Window == 0 {
				ks.prefetchUsedKeys(rest)
			}
			db, at, reads, valid := decodeUsage(rest)
			if seed != ks.mu.seed || !valid {
				continue
			}
			if cold := tx.countUses(db, at, reads); cold && reads > 1 && len(hot) < maxUsageLoads {
				hot = append(hot, hotEntry{Position: at, part: uint32(db)<<15 | uint32(at.Slot)})
			}
		}
		ks.mu.Unlock()
	}
	if budget := ks.budget.Load(); len(hot) == 0 || budget > 0 && ks.Used() > budget {
		return nil
	}
	_, err := ks.loadHotBatch(hot, front.NewFrequency+1)
	return err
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
	for range n {
		tx.countedHash = 0
		use = tx.nextUse(&l, use)
	}
	if cold {
		f.TouchCold(&l, use, tx.ks.usage.evictionRank())
	} else {
		f.Touch(&l, use)
	}
	return cold
}
