// Package front implements the in-memory tier of one shard. It holds the entries that changed since the last
// checkpoint, and caches hot entries.
//
// Invariants (numbered as in docs/architecture.md):
//
//	E1  an entry in the front, live or tombstone, is authoritative for its key; without one, the store is
//	    (a head is authoritative only for the expiry time; see head.go)
//	E2  a clean entry equals its stored form and may be dropped at any time
//	E3  a dirty entry is dropped only after a checkpoint that contains it
//
// Keys are ordered by position: namespace, slot, hash. A namespace has 16384 slots, a slot has one or more segments
// (segment.go), and a segment has up to a few hundred entries (entry.go). Entries and segment tables are blocks of
// the arena (arena.go), which is outside the Go heap. A walk (walk.go) iterates over a point-in-time state of the
// front in position order, in bounded steps.
//
// A Front has no lock of its own. Methods that modify it require the owner's exclusive lock, and methods that read it
// require the shared lock. Recency words are an exception: they are written atomically under the shared lock. The eviction
// hand is another (ChooseVictims).
package front

import (
	"encoding/binary"
	"errors"
	"sort"
	"sync/atomic"
	"unsafe"
)

// Slots is the number of slots in a namespace.
const Slots = 16384

const pageSlots = 256

var errFull = errors.New("front: too many keys with equal hashes")

// Options configures a Front.
type Options struct {
	Reserve int64                   // bytes of address space to reserve; default 1 TiB
	Hash    func(key []byte) uint64 // returns the 48-bit hash that orders a key within its slot; required
	Slot    func(key []byte) uint16 // returns a key's slot; required

	// SpillDir is the directory of the temporary file for entries beyond the limit (SetLimit). Without it, all entries stay in memory.
	SpillDir string
}

// Front is the in-memory tier of one shard.
type Front struct {
	arena         *arena
	opts          Options
	segments      []segment
	unused        []int32 // free indexes in segments
	nodeSegments  int64   // those in use that belong to node namespaces
	spaces        []*Space
	vacant        []uint32 // the indexes of the nil elements of spaces
	droppedSpaces []*Space
	freed         int64 // total keys of the dropped namespaces that have been freed

	checkpoint     *Walk // nil if none is in progress
	lastCheckpoint uint64
	views          []*Walk // ordered by number
	lastView       uint64
	viewVersions   versionSet
	sweep          versionSweep
	demandBuffer   []*Walk

	moves         uint64 // incremented whenever an entry may have moved, which invalidates earlier results of Find
	cur           Tag    // the dirty tag for new changes
	dirtyBytes    [3]int64
	dirtyKeys     [3]int64
	entries       int64
	tombstones    int64        // bytes
	incomplete    atomic.Int64 // number of slots in live namespaces that have stored keys without an entry
	hand          evictHand
	history       history
	ages          ages
	coldUses      coldUses
	filters       filters
	growth        Growth
	superseded    []Deadline // for the next checkpoint
	discards      discards
	compactSlab   int32 // the slab that Compact is emptying, or -1
	compactCursor int   // the next block of that slab to examine
	sample        int   // the slab that pickSlab examined last
	changes       changeSet
	pins          Pins
}

// Space is the part of the front that belongs to one namespace. It holds either keys, or the nodes of large
// collections.
//
// Key hashes are uniformly distributed, so the segments of a slot cover its whole hash range. A node's hash has its
// collection's number in the upper bits, so each collection is a contiguous range with its own segments, and the
// ranges between collections have no segment.
type Space struct {
	Number          uint32
	Nodes           *Space // the namespace for the nodes of large collections; nil in a node namespace
	nodes           bool
	index           uint32
	live            int64
	timed           int64     // live keys with a TTL
	fields          int64     // live hashes and sets with field or member deadlines
	growth          int64     // bytes added minus bytes removed (growth.go)
	incompleteSlots int64     // number of slots that are not complete
	multi           [][]int32 // segment lists of the slots that have several segments, ordered by first hash
	dead            bool
	freeCursor      int // the next slot to free after the namespace is dropped

	initialSize int64 // in bytes (growth_space.go)
	accuracy    Accuracy
	guesses     int64 // see NoteGuess

	*pageTable
}

// pageTable holds a namespace's slots. Most namespaces belong to unused databases, and share noPages.
type pageTable struct {
	pages [Slots / pageSlots]*[pageSlots]slot
	sums  [Slots / pageSlots]int64 // live keys per page
	due   [Slots / pageSlots]int64 // lower bound of segment.due in each page; 0 if no segment has one

	filters [Slots / pageSlots]pageFilter
	used    [Slots / 64]uint64 // a bit for each slot that has entries, and for some others
}

var noPages pageTable

// slot is the state of one slot of a namespace. It contains no pointers.
type slot struct {
	seg      int32  // -1: no segment; 0 or more: the only segment; below -1: the list Space.multi[-seg-2]
	count    uint32 // live keys, in front and store together
	stored   uint32 // keys in the store
	epoch    uint32 // incremented whenever an entry leaves the front, so that fills in flight retry
	complete bool   // every stored key of the slot has an entry, so a miss needs no store lookup
	emptied  uint16 // segments of nodes that eviction has emptied since they were last removed
}

// New returns an empty front.
func New(o Options) (*Front, error) {
	if o.Reserve == 0 {
		o.Reserve = 1 << 40
	}
	a, err := newArena(o.Reserve, o.SpillDir)
	if err != nil {
		return nil, err
	}
	return &Front{arena: a, opts: o, cur: 1, compactSlab: -1}, nil
}

// hash returns the hash that orders a key within its slot.
func (f *Front) hash(sp *Space, key []byte) uint64 {
	if sp.nodes {
		return nodeHash(key)
	}
	return f.opts.Hash(key)
}

func (f *Front) slotOf(sp *Space, key []byte) uint16 {
	if sp.nodes {
		return nodeSlot(key)
	}
	return f.opts.Slot(key)
}

// Moves returns a counter that increases whenever an entry may have moved. A result of Find is valid while the
// counter is unchanged.
func (f *Front) Moves() uint64 { return f.moves }

// Unsettle increments Moves, which forces callers to repeat earlier lookups.
func (f *Front) Unsettle() { f.moves++ }

// AddSpace adds a key namespace. stored has the number of stored keys per slot, or is nil if there are none. timed is
// the number of those keys that have a TTL.
func (f *Front) AddSpace(number uint32, stored []uint32, timed int64) *Space {
	return f.addSpace(&Space{Number: number, timed: timed}, stored)
}

// AddNodes adds the node namespace of the key namespace of. stored is as for AddSpace.
func (f *Front) AddNodes(of *Space, number uint32, stored []uint32) {
	of.Nodes = f.addSpace(&Space{Number: number, nodes: true}, stored)
	of.accuracy = min(of.accuracy, of.Nodes.accuracy)
}

// AllComplete reports whether all keys of the namespace are in the front.
func (sp *Space) AllComplete() bool { return sp.incompleteSlots == 0 }

// OfNodes reports whether sp is a node namespace.
func (sp *Space) OfNodes() bool { return sp.nodes }

// Place returns the slot and hash of a key in a namespace.
func (f *Front) Place(sp *Space, key []byte) (slot uint16, hash uint64) {
	return f.slotOf(sp, key), f.hash(sp, key)
}

func (f *Front) addSpace(sp *Space, stored []uint32) *Space {
	i := len(f.spaces)
	if last := len(f.vacant) - 1; last >= 0 {
		i, f.vacant = int(f.vacant[last]), f.vacant[:last]
	} else {
		f.spaces = append(f.spaces, nil)
	}
	sp.index = uint32(i)
	sp.pageTable = &noPages
	f.spaces[i] = sp
	for i, n := range stored {
		if n == 0 {
			continue
		}
		s := sp.slotFor(uint16(i))
		s.count, s.stored = n, n
		f.setComplete(sp, s, false)
		sp.live += int64(n)
		sp.sums[i/pageSlots] += int64(n)
	}
	if sp.live == 0 {
		sp.accuracy = Counted
	}
	return sp
}

// DropSpace drops a namespace and its node namespace. Later calls to Free release the memory, once no walk needs it.
func (f *Front) DropSpace(sp *Space) {
	sp.dead = true
	f.NoteAllChanged()
	f.growth.Dropped += sp.live
	f.dropFilters(sp, 0)
	f.incomplete.Add(-sp.incompleteSlots)
	f.droppedSpaces = append(f.droppedSpaces, sp)
	if sp.Nodes != nil {
		f.DropSpace(sp.Nodes)
	}
}

// Spaces returns the namespaces that have not been dropped, ordered by number.
func (f *Front) Spaces() []*Space {
	var out []*Space
	for _, sp := range f.spaces {
		if sp != nil && !sp.dead {
			out = append(out, sp)
		}
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Number < out[j].Number })
	return out
}

// slot returns slot n, or nil if its page is not allocated.
func (sp *Space) slot(n uint16) *slot {
	if p := sp.pages[n/pageSlots]; p != nil {
		return &p[n%pageSlots]
	}
	return nil
}

// nextAllocatedSlot returns the first slot at or after n whose page is allocated, or Slots if there is none. It lets
// loops over all slots skip the namespaces of unused databases, which are the majority.
func (sp *Space) nextAllocatedSlot(n uint16) uint16 {
	for n < Slots && sp.pages[n/pageSlots] == nil {
		n = n/pageSlots*pageSlots + pageSlots
	}
	return n
}

// slotFor returns slot n, allocating its page if necessary.
func (sp *Space) slotFor(n uint16) *slot {
	p := sp.pages[n/pageSlots]
	if p == nil {
		p = new([pageSlots]slot)
		for i := range p {
			p[i] = slot{seg: -1, complete: true}
		}
		if sp.pageTable == &noPages {
			sp.pageTable = new(pageTable)
		}
		sp.pages[n/pageSlots] = p
	}
	return &p[n%pageSlots]
}

// Len returns the number of live keys in the front and the store together.
func (sp *Space) Len() int64 { return sp.live }

// Emptied reports whether the namespace has no live keys, but may have tombstones.
func (sp *Space) Emptied() bool { return sp.live == 0 && sp.pageTable != &noPages }

// SlotLen returns the number of live keys in slot n.
func (sp *Space) SlotLen(n uint16) uint32 {
	if s := sp.slot(n); s != nil {
		return s.count
	}
	return 0
}

// Counts returns the number of live keys per slot, or nil if the namespace is empty.
func (sp *Space) Counts() []uint32 {
	if sp.live == 0 {
		return nil
	}
	out := make([]uint32, Slots)
	for i := range out {
		out[i] = sp.SlotLen(uint16(i))
	}
	return out
}

// SlotAt returns the slot that contains the n-th live key, counting slot by slot, and the key's index within that
// slot.
func (sp *Space) SlotAt(n int64) (slot uint16, at int64) {
	for p, sum := range sp.sums {
		if n >= sum {
			n -= sum
			continue
		}
		for i := range sp.pages[p] {
			c := int64(sp.pages[p][i].count)
			if n < c {
				return uint16(p*pageSlots + i), n
			}
			n -= c
		}
	}
	return 0, 0
}

// LenOf returns the number of live keys in the slots for which in returns true.
func (sp *Space) LenOf(in func(slot uint16) bool) (n int64) {
	if sp.live == 0 {
		return 0
	}
	for p, sum := range sp.sums {
		if sum == 0 {
			continue
		}
		for i := range sp.pages[p] {
			if c := sp.pages[p][i].count; c > 0 && in(uint16(p*pageSlots+i)) {
				n += int64(c)
			}
		}
	}
	return n
}

// SlotAtOf is like SlotAt but counts only the slots for which in returns true.
func (sp *Space) SlotAtOf(n int64, in func(slot uint16) bool) (slot uint16, at int64) {
	for p, sum := range sp.sums {
		if sum == 0 {
			continue
		}
		for i := range sp.pages[p] {
			c := int64(sp.pages[p][i].count)
			if c == 0 || !in(uint16(p*pageSlots+i)) {
				continue
			}
			if n < c {
				return uint16(p*pageSlots + i), n
			}
			n -= c
		}
	}
	return 0, 0
}

// Complete reports whether every stored key of slot n has an entry in the front.
func (sp *Space) Complete(n uint16) bool {
	s := sp.slot(n)
	return s == nil || s.complete
}

// Epoch returns a counter that increases whenever an entry of slot n leaves the front. A record read from the store
// is current if the counter did not change during the read and the key still has no entry.
func (sp *Space) Epoch(n uint16) uint32 {
	if s := sp.slot(n); s != nil {
		return s.epoch
	}
	return 0
}

// Stored returns the number of keys of slot n in the store.
func (sp *Space) Stored(n uint16) uint32 {
	if s := sp.slot(n); s != nil {
		return s.stored
	}
	return 0
}

// SetComplete records that every stored key of slot n now has an entry.
func (f *Front) SetComplete(sp *Space, n uint16) { f.setComplete(sp, sp.slotFor(n), true) }

// SetIncomplete makes lookups in slot n read the store.
func (f *Front) SetIncomplete(sp *Space, n uint16) { f.setComplete(sp, sp.slotFor(n), false) }

// AssumeStored makes removals in slot n leave tombstones until the next checkpoint, even if the last one has counted no keys there.
func (f *Front) AssumeStored(sp *Space, n uint16) {
	s := sp.slotFor(n)
	s.stored = max(s.stored, 1)
}

// Recount replaces a counter of live keys that was too low, and may have wrapped around.
func (f *Front) Recount(sp *Space, n uint16, count uint32) {
	s, sum := sp.slotFor(n), int64(0)
	s.count, s.stored = count, uint32(max(int32(s.stored), int32(count)))
	for _, other := range sp.pages[n/pageSlots] {
		sum += int64(int32(other.count))
	}
	sp.live += sum - sp.sums[n/pageSlots]
	sp.sums[n/pageSlots] = sum
}

func (f *Front) setComplete(sp *Space, s *slot, complete bool) {
	if s.complete == complete {
		return
	}
	s.complete = complete
	d := int64(1)
	if complete {
		d = -1
	}
	sp.incompleteSlots += d
	if !sp.dead {
		f.incomplete.Add(d)
	}
}

// AllComplete reports whether every stored key has an entry in the front. It needs no lock.
func (f *Front) AllComplete() bool { return f.incomplete.Load() == 0 }

// keys returns the number of live keys, or 0 for a node namespace.
func (sp *Space) keys() int64 {
	if sp.nodes {
		return 0
	}
	return sp.live
}

// Timed returns the number of live keys with a TTL in the front and the store together.
func (sp *Space) Timed() int64 { return sp.timed }

// TimedFields returns the number of live hashes and sets with field or member deadlines, in the front and the store
// together.
func (sp *Space) TimedFields() int64 { return sp.fields }

// SetTimedFields initializes TimedFields with the store's count, for a namespace that has just been added.
func (sp *Space) SetTimedFields(n int64) { sp.fields = n }

// Dead reports whether the namespace has been dropped.
func (sp *Space) Dead() bool { return sp.dead }

// change adds d to the live key counts of slot n, its page and the namespace.
func (sp *Space) change(n uint16, s *slot, d int32) {
	s.count = uint32(int32(s.count) + d)
	sp.live += int64(d)
	sp.sums[n/pageSlots] += int64(d)
}

// segmentOf returns the index of the slot's segment that covers hash, or -1.
func (f *Front) segmentOf(sp *Space, s *slot, hash uint64) int32 {
	if s.seg >= -1 && !sp.nodes {
		return s.seg
	}
	si, _ := f.segmentAt(sp, s, hash)
	return si
}

// segmentAt is like segmentOf. If no segment covers hash, it also returns the first hash of the next segment, or 0 if
// there is none.
func (f *Front) segmentAt(sp *Space, s *slot, hash uint64) (si int32, next uint64) {
	list := sp.list(s)
	low, high := 0, len(list) // the first segment that begins after hash
	for low < high {
		mid := int(uint(low+high) / 2)
		if f.segments[list[mid]].lo > hash {
			high = mid
		} else {
			low = mid + 1
		}
	}
	if low > 0 {
		if seg := &f.segments[list[low-1]]; hash-seg.lo < 1<<seg.bits {
			return list[low-1], 0
		}
	}
	if low < len(list) {
		return -1, f.segments[list[low]].lo
	}
	return -1, 0
}

// list returns the indexes of a slot's segments, ordered by first hash.
func (sp *Space) list(s *slot) []int32 {
	switch {
	case s.seg == -1:
		return nil
	case s.seg >= 0:
		return sp.single(s)
	}
	return sp.multi[-s.seg-2]
}

// single returns the segment list of a slot with one segment, without allocating.
func (sp *Space) single(s *slot) []int32 { return unsafe.Slice(&s.seg, 1) }

// hashBits returns the number of bits in the namespace's hashes.
func (sp *Space) hashBits() uint8 {
	if sp.nodes {
		return NodeHashBits
	}
	return keyHashBits
}

// releaseSegment makes the index of a segment available again.
func (f *Front) releaseSegment(si int32) {
	if f.spaces[f.segments[si].space].nodes {
		f.nodeSegments--
	}
	f.segments[si] = segment{}
	f.unused = append(f.unused, si)
}

func (f *Front) newSegment(s segment) int32 {
	if f.spaces[s.space].nodes {
		f.nodeSegments++
	}
	if n := len(f.unused); n > 0 {
		i := f.unused[n-1]
		f.unused = f.unused[:n-1]
		f.segments[i] = s
		return i
	}
	f.segments = append(f.segments, s)
	return int32(len(f.segments) - 1)
}

// addSegment inserts segment ni into the list of slot n.
func (sp *Space) addSegment(f *Front, n uint16, ni int32) {
	s := sp.slotFor(n)
	if s.seg == -1 {
		s.seg = ni
		return
	}
	if s.seg >= 0 {
		sp.multi = append(sp.multi, []int32{s.seg})
		s.seg = -int32(len(sp.multi)) - 1
	}
	list := sp.multi[-s.seg-2]
	lo := f.segments[ni].lo
	i := sort.Search(len(list), func(i int) bool { return f.segments[list[i]].lo > lo })
	list = append(list, 0)
	copy(list[i+1:], list[i:])
	list[i] = ni
	sp.multi[-s.seg-2] = list
}

// Stats holds a front's metrics.
type Stats struct {
	Entries    int64 // entries, tombstones included
	DirtyKeys  int64
	DirtyBytes int64
	Live       int64 // bytes in blocks in use
	Resident   int64 // bytes of resident memory for blocks
	Segments   int64
	Doomed     int64 // dropped namespaces that have not been freed yet
	Freeing    int64 // keys in those namespaces
	Freed      int64 // keys in the dropped namespaces that have been freed
	Tombstones int64 // bytes of tombstones
	Spilled    int64 // bytes of Live that are in the temporary file
}

// Stats returns the front's metrics.
func (f *Front) Stats() Stats {
	freeing := int64(0)
	for _, sp := range f.droppedSpaces {
		freeing += sp.keys()
	}
	return Stats{
		Entries:    f.entries,
		DirtyKeys:  f.DirtyKeys(),
		DirtyBytes: f.dirtyBytes[1] + f.dirtyBytes[2],
		Live:       f.arena.live,
		Resident:   f.arena.resident.Load(),
		Segments:   int64(len(f.segments) - len(f.unused)),
		Doomed:     int64(len(f.droppedSpaces)),
		Freeing:    freeing,
		Freed:      f.freed,
		Tombstones: f.tombstones,
		Spilled:    f.arena.spill.size.Load(),
	}
}

// Resident returns the resident memory of the front's blocks in bytes. It needs no lock.
func (f *Front) Resident() int64 { return f.arena.resident.Load() }

// DirtyBytes returns the total size of the entries that no checkpoint contains yet.
func (f *Front) DirtyBytes() int64 { return f.dirtyBytes[1] + f.dirtyBytes[2] }

// DirtyKeys returns the number of those entries.
func (f *Front) DirtyKeys() int64 { return f.dirtyKeys[1] + f.dirtyKeys[2] }

func cellSlice(b []byte, n int) []cell {
	return unsafe.Slice((*cell)(unsafe.Pointer(unsafe.SliceData(b))), n)
}

func putOwner(b []byte, owner int32) { binary.LittleEndian.PutUint32(b[4:], uint32(owner)) }

func (a *arena) owner(r Ref) int32 { return int32(atomic.LoadUint32(a.recency(r))) }
