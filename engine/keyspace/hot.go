package keyspace

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// Only the front knows which entries are accessed most, and a restart loses that knowledge. A node therefore saves the
// positions of its hottest entries, and loads them again after a restart. The list is not part of the replicated state:
// a position that is now empty, or holds another key, does no harm.

// HotList is an encoded list of the most accessed entries of a keyspace, hottest first. Integers are little-endian,
// except for hashes:
//
//	seed      8 bytes  hash seed; the positions are meaningless with another seed
//	flags     1 byte   bit 0: all data was in memory
//	entry     4 bytes  average size of an entry
//	length    4 bytes  number of entries in all classes
//	classes, hottest first:
//	  uses    1 byte   access counter of the class's coldest entry; see front.LFU
//	  length  4 bytes  size of the rest of the class
//	  for each slot of each database that has entries in the class, in order:
//	    part  4 bytes  database, 1 bit for nodes of large collections, 14 bits for the slot
//	    count 2 bytes  number of entries
//	    hash  6 bytes per key or 8 per node; big-endian, ascending
type HotList []byte

const (
	hotHeaderSize      = 8 + 1 + 4 + 4
	hotClassHeaderSize = 1 + 4
	hotPartHeaderSize  = 4 + 2
	hotFlagAllResident = 1
	hotSampleSize      = 1 << 16 // approximate number of entries sampled to estimate the class boundaries
	hotScanSegments    = 2       // segments scanned per acquisition of the lock
	hotStep            = 256     // entries loaded per batch
)

// hotClasses holds, for each class, the fraction of the list that it and all hotter classes make up.
var hotClasses = [...]float64{1. / 64, 1. / 8, 1}

// ErrHotList is returned for a list that is corrupt or belongs to another keyspace.
var ErrHotList = errors.New("the hot key list is corrupt or belongs to another keyspace")

// unusedHotRank is the rank of an entry that was loaded but not used: behind all others with the counter of a new entry.
const unusedHotRank = (math.MaxUint8-front.NewFrequency+1)<<24 - 1

// hotRank returns a function that ranks recency words by access count and then by idle time, regardless of the eviction
// policy. Lower ranks are hotter.
func (u *usageTracker) hotRank() func(use uint32) uint32 {
	now, p := u.counterParams()
	return func(use uint32) uint32 {
		if front.IsUnused(use) {
			return unusedHotRank
		}
		return (math.MaxUint8-uint32(p.Frequency(use, now)))<<24 | front.Idle(use, now)
	}
}

// HotKeys lists the most accessed entries: about the given fraction of the entries that a full front would hold, but no
// more than about limit. It calls pace every few dozen microseconds. It returns nil if pace returns false or the front
// is empty.
func (ks *Keyspace) HotKeys(part float64, limit int, pace func() bool) HotList {
	s := ks.Stats()
	if s.Entries == 0 {
		return nil
	}
	full := s.Nodes
	for _, n := range s.Keys {
		full += n
	}
	if s.Budget > 0 {
		full = min(full, s.Budget*s.Entries/max(withSlack(s.Live), 1))
	}
	share := min(part*float64(full), float64(limit)) / float64(s.Entries)
	share = min(share, 1)
	heat := ks.usage.hotRank()
	var sample []front.Heat
	stride := int(min(s.Entries/hotSampleSize+1, front.Slots/16))
	if !ks.eachHot(stride, math.MaxUint32, heat, pace, func(_ uint32, batch []front.Heat) { sample = append(sample, batch...) }) || len(sample) == 0 {
		return nil
	}
	slices.SortFunc(sample, func(a, b front.Heat) int { return int(int64(a.Rank) - int64(b.Rank)) })
	classes := classify(sample, share, float64(s.Entries)/float64(len(sample)))
	listed := 0
	if !ks.eachHot(1, classes[len(classes)-1].maxRank, heat, pace, func(part uint32, batch []front.Heat) {
		for _, x := range batch {
			for i := range classes {
				if c := &classes[i]; c.admit(x.Rank) {
					c.add(part, x.Hash)
					listed++
					break
				}
			}
		}
	}) {
		return nil
	}
	flags := byte(0)
	if !s.Cold {
		flags |= hotFlagAllResident
	}
	ks.mu.RLock()
	list := binary.LittleEndian.AppendUint64(nil, ks.mu.seed)
	ks.mu.RUnlock()
	list = binary.LittleEndian.AppendUint32(append(list, flags), uint32(min(s.Live/s.Entries, math.MaxUint32)))
	list = binary.LittleEndian.AppendUint32(list, uint32(listed))
	for _, c := range classes {
		list = append(list, byte(math.MaxUint8-c.maxRank>>24))
		list = append(binary.LittleEndian.AppendUint32(list, uint32(len(c.list))), c.list...)
	}
	return list
}

// hotClass accumulates one class of a HotList.
type hotClass struct {
	maxRank  uint32 // the rank of the coldest entries in the class
	ties     int    // entries of exactly maxRank that still fit
	list     []byte
	lastPart uint32 // the part of the most recent entry
	// countOffset is the offset of that part's count in list.
	countOffset int
}

// classify derives the class boundaries from a sample of the front. Each sampled entry represents scale entries, and
// share is the fraction of all entries to list.
func classify(sample []front.Heat, share, scale float64) (classes [len(hotClasses)]hotClass) {
	slices.SortFunc(sample, func(a, b front.Heat) int { return cmp.Compare(a.Rank, b.Rank) })
	before := 0
	for i, upTo := range hotClasses {
		to := min(int(math.Ceil(share*upTo*float64(len(sample)))), len(sample))
		c := &classes[i]
		c.maxRank = sample[max(to, 1)-1].Rank
		first, _ := slices.BinarySearchFunc(sample, c.maxRank, func(x front.Heat, rank uint32) int { return cmp.Compare(x.Rank, rank) })
		c.ties = int(math.Ceil(float64(to-max(first, before)) * scale))
		before = to
	}
	return classes
}

// admit reports whether an entry of this rank, which no hotter class has admitted, belongs to c. Admitting an entry of
// maxRank uses up one of the ties.
func (c *hotClass) admit(rank uint32) bool {
	if rank == c.maxRank && c.ties > 0 {
		c.ties--
		return true
	}
	return rank < c.maxRank
}

// add appends an entry. Entries must be added in order of part and hash.
func (c *hotClass) add(part uint32, hash uint64) {
	if len(c.list) == 0 || part != c.lastPart || binary.LittleEndian.Uint16(c.list[c.countOffset:]) == math.MaxUint16 {
		c.list = binary.LittleEndian.AppendUint32(c.list, part)
		c.lastPart, c.countOffset = part, len(c.list)
		c.list = append(c.list, 0, 0)
	}
	binary.LittleEndian.PutUint16(c.list[c.countOffset:], binary.LittleEndian.Uint16(c.list[c.countOffset:])+1)
	if isNodes(part) {
		c.list = binary.BigEndian.AppendUint64(c.list, hash)
	} else {
		c.list = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint16(c.list, uint16(hash>>32)), uint32(hash))
	}
}

// isNodes reports whether a part refers to nodes rather than keys. A part identifies one slot of a database's keys or
// nodes; see HotList.
func isNodes(part uint32) bool { return part&front.Slots != 0 }

// resolvePartLocked returns the namespace and slot of a part, or nil if its database is out of range.
func (ks *Keyspace) resolvePartLocked(part uint32) (sp *front.Space, slot uint16) {
	db := part >> 15
	if db >= Databases {
		return nil, 0
	}
	if sp = ks.mu.dbs[db]; isNodes(part) {
		sp = sp.Nodes
	}
	return sp, uint16(part % front.Slots)
}

// eachHot scans every stride-th slot, and calls visit with the slot's entries whose rank is at most limit. It returns
// false if pace stopped the scan.
func (ks *Keyspace) eachHot(stride int, limit uint32, heat func(uint32) uint32, pace func() bool, visit func(part uint32, batch []front.Heat)) bool {
	var batch []front.Heat
	for spaceIndex := range 2 * ks.UsedDatabases() {
		for slot := ks.nextUsedSlot(spaceIndex, 0, stride); slot < front.Slots; slot = ks.nextUsedSlot(spaceIndex, slot+stride, stride) {
			part, from := uint32(spaceIndex*front.Slots+slot), uint64(0)
			batch = batch[:0]
			for more := true; more; {
				ks.mu.RLock()
				sp, _ := ks.resolvePartLocked(part)
				for range hotScanSegments {
					if batch, from, more = ks.front.Hot(sp, uint16(slot), from, limit, heat, batch); !more {
						break
					}
				}
				ks.mu.RUnlock()
				if !pace() {
					return false
				}
			}
			visit(part, batch)
		}
	}
	return true
}

// nextUsedSlot returns the first non-empty slot among slot, slot+stride, and so on, or at least front.Slots if there is
// none. spaceIndex is twice the database's number, plus one for nodes.
func (ks *Keyspace) nextUsedSlot(spaceIndex, slot, stride int) int {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	sp, _ := ks.resolvePartLocked(uint32(spaceIndex * front.Slots))
	if sp.Len() == 0 {
		return front.Slots
	}
	for slot < front.Slots && sp.SlotLen(uint16(slot)) == 0 {
		slot += stride
	}
	return slot
}

// hotEntry is a decoded entry of a HotList. For a cold entry, touchHot fills in the namespace and epoch.
type hotEntry struct {
	store.Position
	part  uint32
	space *front.Space
	epoch uint32 // the slot's epoch before the store is read
}

// Check returns ErrHotList unless the list belongs to ks. On success it also gives ks the list's average entry size,
// from which ks estimates whether all data fits into memory.
func (l HotList) Check(ks *Keyspace) error {
	ks.mu.RLock()
	seed := ks.mu.seed
	ks.mu.RUnlock()
	if len(l) < hotHeaderSize || binary.LittleEndian.Uint64(l) != seed {
		return ErrHotList
	}
	ks.memory.avgEntrySize.Store(int64(binary.LittleEndian.Uint32(l[9:])))
	ks.Measure()
	return nil
}

// Whole reports whether all data was in memory when the list was made.
func (l HotList) Whole() bool { return len(l) > 8 && l[8]&hotFlagAllResident != 0 }

// Len returns the number of entries in the list.
func (l HotList) Len() int {
	if len(l) < hotHeaderSize {
		return 0
	}
	return int(binary.LittleEndian.Uint32(l[13:]))
}

// LoadHot loads the entries of a list, hottest first, while the front has room and more returns true. It evicts
// nothing. After each batch it calls loaded with the number of entries processed.
func (ks *Keyspace) LoadHot(l HotList, more func() bool, loaded func(n int)) error {
	if err := l.Check(ks); err != nil {
		return err
	}
	return l.forEachBatch(func(batch []hotEntry, uses uint8) (bool, error) {
		if !more() || !ks.HasRoom() {
			return false, nil
		}
		n := len(batch)
		_, err := ks.loadHotBatch(batch, uses)
		loaded(n)
		return true, err
	})
}

// UseHot marks the resident entries of a list as just accessed, with at least the listed access counts. It loads
// nothing, and stops when more returns false.
func (ks *Keyspace) UseHot(l HotList, more func() bool) error {
	if err := l.Check(ks); err != nil {
		return err
	}
	return l.forEachBatch(func(batch []hotEntry, uses uint8) (bool, error) {
		ks.touchHot(batch, uses)
		return more(), nil
	})
}

// FollowHot is like LoadHot, for a follower that has received its leader's list. The listed entries count as accessed
// locally, so they are evicted last. Missing entries displace colder ones, up to half of the budget. done is false if
// more stopped the work, or if no room could be made because too much data awaits a checkpoint.
func (ks *Keyspace) FollowHot(l HotList, more func() bool, loaded func(n int)) (done bool, err error) {
	if err := ks.UseHot(l, more); err != nil {
		return false, err
	}
	resident := int64(0)
	done = true
	err = l.forEachBatch(func(batch []hotEntry, uses uint8) (bool, error) {
		if budget := ks.budget.Load(); budget > 0 && resident > budget/2 || ks.memory.allInMemory.Load() && !ks.HasRoom() {
			return false, nil
		}
		if done = more() && ks.makeRoom(more); !done {
			return false, nil
		}
		n := len(batch)
		bytes, err := ks.loadHotBatch(batch, uses)
		resident += bytes
		loaded(n)
		return true, err
	})
	return done && err == nil, err
}

// makeRoom runs Upkeep until the front is within its budget. It returns false if Upkeep makes no progress or more
// returns false. If all data must stay in memory, it evicts nothing and reports whether there is room.
func (ks *Keyspace) makeRoom(more func() bool) bool {
	if ks.memory.allInMemory.Load() {
		return ks.HasRoom()
	}
	over := func() bool {
		budget := ks.budget.Load()
		return budget > 0 && ks.Used() > budget
	}
	for over() {
		if !ks.Upkeep() && over() || !more() {
			return false
		}
	}
	return true
}

// forEachBatch decodes the list in batches, hottest first, and calls visit with each batch and its minimum access count
// until visit returns false. visit may retain the slices.
func (l HotList) forEachBatch(visit func(batch []hotEntry, uses uint8) (more bool, err error)) error {
	for rest := l[hotHeaderSize:]; len(rest) > 0; {
		if len(rest) < hotClassHeaderSize || uint64(len(rest)-hotClassHeaderSize) < uint64(binary.LittleEndian.Uint32(rest[1:])) {
			return ErrHotList
		}
		uses, n := rest[0], int(binary.LittleEndian.Uint32(rest[1:]))
		class := rest[hotClassHeaderSize : hotClassHeaderSize+n]
		rest = rest[hotClassHeaderSize+n:]
		for len(class) > 0 {
			var batch []hotEntry
			var err error
			if batch, class, err = decodeHotBatch(class); err != nil {
				return err
			}
			if more, err := visit(batch, uses); err != nil || !more {
				return err
			}
		}
	}
	return nil
}

// decodeHotBatch decodes about hotStep entries from the start of a class, and returns the remaining bytes.
func decodeHotBatch(class []byte) (batch []hotEntry, rest []byte, err error) {
	for len(class) > 0 && len(batch) < hotStep {
		if len(class) < hotPartHeaderSize {
			return nil, nil, ErrHotList
		}
		part, n := binary.LittleEndian.Uint32(class), int(binary.LittleEndian.Uint16(class[4:]))
		size := 6
		if isNodes(part) {
			size = 8
		}
		if class = class[hotPartHeaderSize:]; len(class) < n*size {
			return nil, nil, ErrHotList
		}
		for ; n > 0; n-- {
			x := hotEntry{part: part}
			for _, b := range class[:size] {
				x.Hash = x.Hash<<8 | uint64(b)
			}
			x.Slot = uint16(part % front.Slots)
			batch, class = append(batch, x), class[size:]
		}
	}
	return batch, class, nil
}

// touchHot records an access of the resident entries of a batch, and returns their total size. It also returns the cold
// entries, in the batch's backing array.
func (ks *Keyspace) touchHot(batch []hotEntry, uses uint8) (missing []hotEntry, resident int64) {
	now, p := ks.usage.counterParams()
	missing = batch[:0]
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for _, x := range batch {
		sp, slot := ks.resolvePartLocked(x.part)
		if sp == nil {
			continue
		}
		l := ks.front.At(sp, slot, x.Hash)
		switch {
		case l.Known():
			resident += ks.front.Size(&l)
			ks.front.Touch(&l, front.WithFrequency(now, max(uses, p.Frequency(ks.front.Recency(&l), now))))
		case !l.Final():
			x.Namespace, x.space, x.epoch = sp.Number, sp, sp.Epoch(slot)
			missing = append(missing, x)
		}
	}
	return missing, resident
}

// loadHotBatch records an access of the resident entries of a batch, and loads the cold ones. It returns the total size
// of both.
func (ks *Keyspace) loadHotBatch(batch []hotEntry, uses uint8) (resident int64, err error) {
	for range maxFillAttempts {
		missing, here := ks.touchHot(batch, uses)
		resident += here
		if len(missing) == 0 {
			break
		}
		again, entered, err := ks.readHotBatch(missing, uses)
		resident += entered
		if err != nil {
			return resident, err
		}
		batch = again
	}
	return resident, nil
}

// readHotBatch loads entries from the store into the front. It returns the entries to retry because their slot's epoch
// changed, and the number of bytes inserted.
func (ks *Keyspace) readHotBatch(batch []hotEntry, uses uint8) (retry []hotEntry, inserted int64, err error) {
	slices.SortFunc(batch, func(a, b hotEntry) int { return a.Compare(b.Position) })
	list := make([]store.Position, len(batch))
	for i := range batch {
		list[i] = batch[i].Position
	}
	var read hotRecords
	enter := func() error {
		late, n, err := ks.insertHotRecords(batch, &read, uses)
		retry, inserted = append(retry, late...), inserted+n
		read.bytes, read.ends = read.bytes[:0], read.ends[:0]
		return err
	}
	// Hot keys are far apart in a large store, where an iterator would read ahead for each. Their heads take one read, and
	// contain the small values.
	var large []store.Lookup
	var indexes, sizes []int
	if err = ks.store.HeadsAtEach(list, func(i int, key []byte, head store.Head) error {
		if head.Complete() && len(read.bytes)+head.Size < maxMergeBytes {
			read.add(i, key, head.Bytes)
		} else {
			large, indexes, sizes = append(large, store.Lookup{Position: list[i], Key: slices.Clone(key)}), append(indexes, i), append(sizes, head.Size)
		}
		return nil
	}); err == nil {
		err = enter()
	}
	for from, to := 0, 0; err == nil && from < len(large); from = to {
		for size := 0; to < len(large) && size < maxMergeBytes; to++ {
			size += sizes[to]
		}
		if err = ks.store.GetBatch(large[from:to], func(i int, record []byte) error {
			read.add(indexes[from+i], large[from+i].Key, record)
			return nil
		}); err == nil {
			err = enter()
		}
	}
	return retry, inserted, err
}

// hotRecords buffers keys and store records, back to back.
type hotRecords struct {
	bytes []byte
	ends  []hotRecord
}

// hotRecord holds a record's index in the batch, and the end offsets of its key and value in hotRecords.bytes.
type hotRecord struct{ index, key, end int }

func (r *hotRecords) add(index int, key, record []byte) {
	r.bytes = append(append(r.bytes, key...), record...)
	r.ends = append(r.ends, hotRecord{index, len(r.bytes) - len(record), len(r.bytes)})
}

// insertHotRecords inserts records into the front, with the same epoch check as any fill (fill.go). It returns the
// entries whose records may be stale, and the number of bytes inserted.
func (ks *Keyspace) insertHotRecords(batch []hotEntry, read *hotRecords, uses uint8) (stale []hotEntry, inserted int64, err error) {
	ks.mu.Lock()
	defer ks.publishAndUnlock()
	use, at := front.WithFrequency(ks.usage.clock.Load(), uses), 0
	for _, r := range read.ends {
		x, key, record := &batch[r.index], read.bytes[at:r.key], read.bytes[r.key:r.end]
		at = r.end
		sp, slot := ks.resolvePartLocked(x.part)
		if sp != x.space || sp.Epoch(slot) != x.epoch {
			stale = append(stale, *x)
			continue
		}
		l := ks.front.Find(sp, slot, x.Hash, key)
		if l.Known() || l.Final() {
			continue
		}
		if err := ks.insertRecordWithUseLocked(&l, record, true, use); err != nil {
			return stale, inserted, err
		}
		inserted += int64(len(key) + len(record))
	}
	return stale, inserted, nil
}
