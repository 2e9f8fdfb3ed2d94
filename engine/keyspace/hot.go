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

// Only the front knows which entries are used most, and a restart loses that. So a node notes the places of the entries that are used
// most, and loads them again after a start. None of it is part of the state: a place that is gone, or has another key now, does no
// harm.

// HotList is what was used most in a key space, the hottest first. Layout (little-endian, but for hashes):
//
//	seed      8 bytes  of the keys' hashes: in another key space the places mean nothing
//	flags     1 byte   bit 0: all data was in memory
//	entry     4 bytes  what an entry took up on average
//	length    4 bytes  of all classes together, in entries
//	classes, the hottest first:
//	  uses    1 byte   the counter of uses of the coldest entry, see front.LFU
//	  length  4 bytes  of what follows
//	  for each slot of a database that has some, in order:
//	    part  4 bytes  database, 1 bit for nodes of large collections, 14 bits for the slot
//	    count 2 bytes  of the entries
//	    hash  6 bytes each, of nodes 8; big-endian, ascending
type HotList []byte

const (
	hotHeader   = 8 + 1 + 4 + 4
	classHeader = 1 + 4
	hotPart     = 4 + 2
	hotWhole    = 1
	hotSample   = 1 << 16 // entries by which the classes' bounds are estimated, about
	hotLook     = 2       // segments that are looked at before the lock is given back
	hotStep     = 256     // entries that are loaded at a time
)

// hotClasses are the parts of the list that the classes up to each make up.
var hotClasses = [...]float64{1. / 64, 1. / 8, 1}

// ErrHotList reports a list that does not belong to the key space, or is damaged.
var ErrHotList = errors.New("no list of this key space's hot keys")

// heat ranks recency words for all policies alike: by the number of uses, then by the time of the last one.
func (u *usage) heat() func(use uint32) uint32 {
	now, p := u.counters()
	return func(use uint32) uint32 {
		return (math.MaxUint8-uint32(p.Frequency(use, now)))<<24 | front.Idle(use, now)
	}
}

// HotKeys lists the entries that are used most: about a part of what a full front would hold, but at most so many. pace is called every
// few dozen microseconds; when it returns false, the list is given up, and nil.
func (ks *Keyspace) HotKeys(part float64, most int, pace func() bool) HotList {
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
	share := min(part*float64(full), float64(most)) / float64(s.Entries)
	share = min(share, 1)
	heat := ks.usage.heat()
	var sample []front.Heat
	stride := int(min(s.Entries/hotSample+1, front.Slots/16))
	if !ks.eachHot(stride, math.MaxUint32, heat, pace, func(_ uint32, some []front.Heat) { sample = append(sample, some...) }) || len(sample) == 0 {
		return nil
	}
	slices.SortFunc(sample, func(a, b front.Heat) int { return int(int64(a.Rank) - int64(b.Rank)) })
	classes := classify(sample, share, float64(s.Entries)/float64(len(sample)))
	listed := 0
	if !ks.eachHot(1, classes[len(classes)-1].limit, heat, pace, func(part uint32, some []front.Heat) {
		for _, x := range some {
			for i := range classes {
				if c := &classes[i]; c.takes(x.Rank) {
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
		flags |= hotWhole
	}
	ks.mu.RWMutex.RLock()
	list := binary.LittleEndian.AppendUint64(nil, ks.mu.seed)
	ks.mu.RUnlock()
	list = binary.LittleEndian.AppendUint32(append(list, flags), uint32(min(s.Live/s.Entries, math.MaxUint32)))
	list = binary.LittleEndian.AppendUint32(list, uint32(listed))
	for _, c := range classes {
		list = append(list, byte(math.MaxUint8-c.limit>>24))
		list = append(binary.LittleEndian.AppendUint32(list, uint32(len(c.list))), c.list...)
	}
	return list
}

// hotClass is a class of a list while that is made.
type hotClass struct {
	limit uint32 // the highest rank of an entry
	ties  int    // how many more of that rank there is room for
	list  []byte
	last  uint32 // the part that was added to last, and where its count stands
	count int
}

// classify finds the classes' bounds in a sample of the front, which stands for scale times as many entries. share is the part of the
// entries to be listed.
func classify(sample []front.Heat, share, scale float64) (classes [len(hotClasses)]hotClass) {
	slices.SortFunc(sample, func(a, b front.Heat) int { return cmp.Compare(a.Rank, b.Rank) })
	before := 0
	for i, upTo := range hotClasses {
		to := min(int(math.Ceil(share*upTo*float64(len(sample)))), len(sample))
		c := &classes[i]
		c.limit = sample[max(to, 1)-1].Rank
		first, _ := slices.BinarySearchFunc(sample, c.limit, func(x front.Heat, rank uint32) int { return cmp.Compare(x.Rank, rank) })
		c.ties = int(math.Ceil(float64(to-max(first, before)) * scale))
		before = to
	}
	return classes
}

// takes says whether an entry of that rank, which is in no hotter class, is in this one.
func (c *hotClass) takes(rank uint32) bool {
	if rank == c.limit && c.ties > 0 {
		c.ties--
		return true
	}
	return rank < c.limit
}

// add adds an entry. They come in order.
func (c *hotClass) add(part uint32, hash uint64) {
	if len(c.list) == 0 || part != c.last || binary.LittleEndian.Uint16(c.list[c.count:]) == math.MaxUint16 {
		c.list = binary.LittleEndian.AppendUint32(c.list, part)
		c.last, c.count = part, len(c.list)
		c.list = append(c.list, 0, 0)
	}
	binary.LittleEndian.PutUint16(c.list[c.count:], binary.LittleEndian.Uint16(c.list[c.count:])+1)
	if isNodes(part) {
		c.list = binary.BigEndian.AppendUint64(c.list, hash)
	} else {
		c.list = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint16(c.list, uint16(hash>>32)), uint32(hash))
	}
}

// A part of a list is one slot of a database's keys, or of their nodes.
func isNodes(part uint32) bool { return part&front.Slots != 0 }

// partLocked is a part's name space and slot; nil: there is none.
func (ks *Keyspace) partLocked(part uint32) (sp *front.Space, slot uint16) {
	db := part >> 15
	if db >= Databases {
		return nil, 0
	}
	if sp = ks.mu.dbs[db]; isNodes(part) {
		sp = sp.Nodes
	}
	return sp, uint16(part % front.Slots)
}

// eachHot visits the entries of every stride-th slot that rank no higher than limit, slot by slot. It returns false if pace has
// ended it.
func (ks *Keyspace) eachHot(stride int, limit uint32, heat func(uint32) uint32, pace func() bool, visit func(part uint32, some []front.Heat)) bool {
	var some []front.Heat
	for half := range 2 * ks.UsedDatabases() {
		for slot := ks.usedSlot(half, 0, stride); slot < front.Slots; slot = ks.usedSlot(half, slot+stride, stride) {
			part, from := uint32(half*front.Slots+slot), uint64(0)
			some = some[:0]
			for more := true; more; {
				ks.mu.RWMutex.RLock()
				sp, _ := ks.partLocked(part)
				for range hotLook {
					if some, from, more = ks.front.Hot(sp, uint16(slot), from, limit, heat, some); !more {
						break
					}
				}
				ks.mu.RUnlock()
				if !pace() {
					return false
				}
			}
			visit(part, some)
		}
	}
	return true
}

// usedSlot is the first of every stride-th slot from one on that has keys, or nodes, in half a database; front.Slots or more: there is none.
func (ks *Keyspace) usedSlot(half, slot, stride int) int {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	sp, _ := ks.partLocked(uint32(half * front.Slots))
	if sp.Len() == 0 {
		return front.Slots
	}
	for slot < front.Slots && sp.SlotLen(uint16(slot)) == 0 {
		slot += stride
	}
	return slot
}

// hotPlace is an entry of a list, and where it was looked for.
type hotPlace struct {
	store.Position
	part  uint32
	space *front.Space
	epoch uint32 // of its slot
}

// Check says whether the list is one of this key space, and has that one go by what the list tells of all data.
func (l HotList) Check(ks *Keyspace) error {
	ks.mu.RWMutex.RLock()
	seed := ks.mu.seed
	ks.mu.RUnlock()
	if len(l) < hotHeader || binary.LittleEndian.Uint64(l) != seed {
		return ErrHotList
	}
	ks.memory.entry.Store(int64(binary.LittleEndian.Uint32(l[9:])))
	ks.Measure()
	return nil
}

// Whole says whether all data was in memory.
func (l HotList) Whole() bool { return len(l) > 8 && l[8]&hotWhole != 0 }

// Len is how many entries it has.
func (l HotList) Len() int {
	if len(l) < hotHeader {
		return 0
	}
	return int(binary.LittleEndian.Uint32(l[13:]))
}

// LoadHot loads what a list names, as far as there is room: more tells before each step whether to go on. Nothing that is there is
// dropped for it. loaded hears how many entries a step has looked at.
func (ks *Keyspace) LoadHot(l HotList, more func() bool, loaded func(n int)) error {
	if err := l.Check(ks); err != nil {
		return err
	}
	return l.each(func(some []hotPlace, uses uint8) (bool, error) {
		if !more() || !ks.HasRoom() {
			return false, nil
		}
		n := len(some)
		_, err := ks.loadPlaces(some, uses)
		loaded(n)
		return true, err
	})
}

// UseHot notes of what a list names, and is in the front, how much it was used. It loads nothing.
func (ks *Keyspace) UseHot(l HotList, more func() bool) error {
	if err := l.Check(ks); err != nil {
		return err
	}
	return l.each(func(some []hotPlace, uses uint8) (bool, error) {
		ks.usePlaces(some, uses)
		return more(), nil
	})
}

// FollowHot is LoadHot for the list of the leader, which clients use: what it names is as if it had been used here. So it is dropped
// last, and what is missing takes the place of what is colder, up to half of the front. done is false if no room could be made for the rest
// now, as too much waits for a checkpoint.
func (ks *Keyspace) FollowHot(l HotList, more func() bool, loaded func(n int)) (done bool, err error) {
	if err := ks.UseHot(l, more); err != nil {
		return false, err
	}
	resident := int64(0)
	done = true
	err = l.each(func(some []hotPlace, uses uint8) (bool, error) {
		if budget := ks.budget.Load(); budget > 0 && resident > budget/2 || ks.memory.whole.Load() && !ks.HasRoom() {
			return false, nil
		}
		if done = more() && ks.makeRoom(more); !done {
			return false, nil
		}
		n := len(some)
		bytes, err := ks.loadPlaces(some, uses)
		resident += bytes
		loaded(n)
		return true, err
	})
	return done && err == nil, err
}

// makeRoom drops what is coldest while the front is over its budget. It returns false if that does not help now, or where all data is
// to be in memory and there is none.
func (ks *Keyspace) makeRoom(more func() bool) bool {
	if ks.memory.whole.Load() {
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

// each hands out the list's entries, some at a time, the hottest first, with their least number of uses, until visit returns false.
// visit may keep the slices.
func (l HotList) each(visit func(some []hotPlace, uses uint8) (more bool, err error)) error {
	for rest := l[hotHeader:]; len(rest) > 0; {
		if len(rest) < classHeader || uint64(len(rest)-classHeader) < uint64(binary.LittleEndian.Uint32(rest[1:])) {
			return ErrHotList
		}
		uses, n := rest[0], int(binary.LittleEndian.Uint32(rest[1:]))
		class := rest[classHeader : classHeader+n]
		rest = rest[classHeader+n:]
		for len(class) > 0 {
			var some []hotPlace
			var err error
			if some, class, err = nextHot(class); err != nil {
				return err
			}
			if more, err := visit(some, uses); err != nil || !more {
				return err
			}
		}
	}
	return nil
}

// nextHot decodes the next entries of a class.
func nextHot(class []byte) (some []hotPlace, rest []byte, err error) {
	for len(class) > 0 && len(some) < hotStep {
		if len(class) < hotPart {
			return nil, nil, ErrHotList
		}
		part, n := binary.LittleEndian.Uint32(class), int(binary.LittleEndian.Uint16(class[4:]))
		size := 6
		if isNodes(part) {
			size = 8
		}
		if class = class[hotPart:]; len(class) < n*size {
			return nil, nil, ErrHotList
		}
		for ; n > 0; n-- {
			x := hotPlace{part: part}
			for _, b := range class[:size] {
				x.Hash = x.Hash<<8 | uint64(b)
			}
			x.Slot = uint16(part % front.Slots)
			some, class = append(some, x), class[size:]
		}
	}
	return some, class, nil
}

// usePlaces notes a use of those entries that are in the front, and says what they take up. The others that may be in the store are
// missing, in the room of some.
func (ks *Keyspace) usePlaces(some []hotPlace, uses uint8) (missing []hotPlace, resident int64) {
	now, p := ks.usage.counters()
	missing = some[:0]
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	for _, x := range some {
		sp, slot := ks.partLocked(x.part)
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

// loadPlaces notes a use of the entries at places, and loads those that the store alone has. It says what all of them take up.
func (ks *Keyspace) loadPlaces(some []hotPlace, uses uint8) (resident int64, err error) {
	for range attempts {
		missing, here := ks.usePlaces(some, uses)
		resident += here
		if len(missing) == 0 {
			break
		}
		again, entered, err := ks.readPlaces(missing, uses)
		resident += entered
		if err != nil {
			return resident, err
		}
		some = again
	}
	return resident, nil
}

// readPlaces loads entries from the store. Those whose slots have changed meanwhile are to be read again.
func (ks *Keyspace) readPlaces(some []hotPlace, uses uint8) (again []hotPlace, entered int64, err error) {
	slices.SortFunc(some, func(a, b hotPlace) int { return a.Compare(b.Position) })
	list := make([]store.Position, len(some))
	for i := range some {
		list[i] = some[i].Position
	}
	var read hotRecords
	enter := func() error {
		late, n, err := ks.enterPlaces(some, &read, uses)
		again, entered = append(again, late...), entered+n
		read.bytes, read.ends = read.bytes[:0], read.ends[:0]
		return err
	}
	if err = ks.store.KeysAt(list, func(i int, key, record []byte) error {
		if read.add(i, key, record); len(read.bytes) < mergeBytes {
			return nil
		}
		return enter()
	}); err == nil {
		err = enter()
	}
	return again, entered, err
}

// hotRecords are records of the store back to back.
type hotRecords struct {
	bytes []byte
	ends  []hotRecord
}

// hotRecord says which place a record is at, and where its key and value end in hotRecords.bytes.
type hotRecord struct{ place, key, end int }

func (r *hotRecords) add(place int, key, record []byte) {
	r.bytes = append(append(r.bytes, key...), record...)
	r.ends = append(r.ends, hotRecord{place, len(r.bytes) - len(record), len(r.bytes)})
}

// enterPlaces enters what was read from the store. It guards against old news as all fills do (fill.go): what may be some is late.
func (ks *Keyspace) enterPlaces(some []hotPlace, read *hotRecords, uses uint8) (late []hotPlace, entered int64, err error) {
	ks.mu.RWMutex.Lock()
	defer ks.Unlock()
	use, at := front.WithFrequency(ks.usage.clock.Load(), uses), 0
	for _, r := range read.ends {
		x, key, record := &some[r.place], read.bytes[at:r.key], read.bytes[r.key:r.end]
		at = r.end
		sp, slot := ks.partLocked(x.part)
		if sp != x.space || sp.Epoch(slot) != x.epoch {
			late = append(late, *x)
			continue
		}
		l := ks.front.Find(sp, slot, x.Hash, key)
		if l.Known() || l.Final() {
			continue
		}
		if err := ks.enterUsedLocked(&l, record, true, use); err != nil {
			return late, entered, err
		}
		entered += int64(len(key) + len(record))
	}
	return late, entered, nil
}
