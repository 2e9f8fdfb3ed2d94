package front

import (
	"math"
	"slices"
)

// A segment holds the keys of one slot whose hashes are in one range. The length of the range is a power of two, and
// a full segment is split in half. Its hash table is a block of the arena:
//
//	meta   4 bytes  blockTable
//	owner  4 bytes  the segment's index
//	cells  8 bytes each
//
// A cell is either zero or a 24-bit fingerprint above a 40-bit Ref. The fingerprint consists of the leading hash bits
// that vary within the segment's range, so it preserves hash order. The table uses ordered linear probing: a cell is
// at its home (the fingerprint scaled to the table size) or after it with no empty cell in between, and all cells are
// sorted by fingerprint. A scan of the table therefore follows hash order, and an insertion or deletion shifts only a
// few cells.
//
// segment contains no pointers, so the garbage collector does not scan a slice of millions of them.
type segment struct {
	table Ref
	lo    uint64 // first hash of the range
	homes uint16 // number of home cells; a few overflow cells follow them
	n     uint16 // cells in use
	bits  uint8  // the range holds 1<<bits hashes
	slot  uint16
	space uint32 // the namespace's index in Front.spaces
	dirty dirtyParts
	// allDirty has the bits (see dirtyParts) of parts that are known to have no clean entry. Only the eviction hand sets them, and it
	// skips those parts.
	allDirty uint32
	due      int64 // lower bound of the dirty entries' deadlines in Unix milliseconds; 0 if they have none (due.go)
}

// dirtyParts has a bitmap for each dirty tag, whose bits stand for 32 equal parts of a segment's range. A bit is set if
// its part may have an entry with that tag. A checkpoint skips the other entries without reading them.
type dirtyParts [2]uint32

// partOf returns the bit of a fingerprint.
func partOf(fp uint32) uint32 { return 1 << partIndex(fp) }

func partIndex(fp uint32) uint32 { return fp >> (fpBits - 5) & 31 }

// spread returns the bitmaps for a segment with another range, which takes over some of the entries.
func (d dirtyParts) spread() dirtyParts {
	for i := range d {
		if d[i] != 0 {
			d[i] = math.MaxUint32
		}
	}
	return d
}

const (
	keyHashBits = 48
	// NodeHashBits is how many bits a node's hash has: its collection's number, then value.NodeBits of its own.
	NodeHashBits = 63
	fpBits       = 24
	maxHomes     = 512
	tableHeader  = 8
)

// capacities lists the table sizes, in steps of about one fifth. Finer steps leave fewer cells empty.
var capacities = [...]uint16{4, 6, 8, 10, 12, 14, 16, 20, 24, 28, 32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 288, 320, 384, 448, maxHomes}

// overflowCells returns the number of cells that follow a table's home cells.
func overflowCells(homes uint16) int { return 3 + int(homes)/32 }

func cellsOf(homes uint16) int { return int(homes) + overflowCells(homes) }

// room returns the maximum number of entries in a table with the given number of home cells.
func room(homes uint16) int { return int(homes) * 7 / 8 }

type cell = uint64

func makeCell(fp uint32, r Ref) cell { return uint64(fp)<<refBits | uint64(r) }
func cellFP(c cell) uint32           { return uint32(c >> refBits) }
func cellRef(c cell) Ref             { return Ref(c & (1<<refBits - 1)) }

// fingerprint returns the fingerprint of a hash. It is monotonic within the segment's range.
func (s *segment) fingerprint(hash uint64) uint32 {
	d := hash - s.lo
	if s.bits > fpBits {
		return uint32(d >> (s.bits - fpBits))
	}
	return uint32(d << (fpBits - s.bits))
}

func home(fp uint32, homes uint16) int { return int(uint64(fp) * uint64(homes) >> fpBits) }

func (f *Front) cells(s *segment) []cell {
	n := cellsOf(s.homes)
	b := f.arena.at(s.table, tableHeader, n*8)
	return cellSlice(b, n)
}

// find returns the cell index of key, or -1.
func (f *Front) find(s *segment, hash uint64, key []byte) int {
	if s.table >= f.arena.spill.first {
		f.arena.accessed(s.table)
	}
	fp := s.fingerprint(hash)
	cells := f.cells(s)
	for i := home(fp, s.homes); i < len(cells); i++ {
		c := cells[i]
		if c == 0 {
			return -1
		}
		if have := cellFP(c); have > fp {
			return -1
		} else if have == fp && string(f.arena.key(cellRef(c))) == string(key) {
			return i
		}
	}
	return -1
}

// insertCell inserts c in fingerprint order. It returns false if there is no empty cell at or after the insertion
// point.
func insertCell(cells []cell, homes uint16, c cell) bool {
	fp := cellFP(c)
	i := home(fp, homes)
	for i < len(cells) && cells[i] != 0 && cellFP(cells[i]) <= fp {
		i++
	}
	end := i
	for end < len(cells) && cells[end] != 0 {
		end++
	}
	if end == len(cells) {
		return false
	}
	copy(cells[i+1:end+1], cells[i:end])
	cells[i] = c
	return true
}

// deleteCell removes cell i and shifts back the following cells that are not at their home.
func deleteCell(cells []cell, homes uint16, i int) {
	for i+1 < len(cells) && cells[i+1] != 0 && home(cellFP(cells[i+1]), homes) <= i {
		cells[i] = cells[i+1]
		i++
	}
	cells[i] = 0
}

// newTable allocates an empty table.
func (f *Front) newTable(owner int32, homes uint16) (Ref, error) {
	n := tableHeader + cellsOf(homes)*8
	r, err := f.arena.alloc(n)
	if err != nil {
		return 0, err
	}
	b := f.arena.bytes(r, n)
	clear(b)
	b[0] = blockTable
	putOwner(b, owner)
	return r, nil
}

// insert adds a cell for the entry r to segment si, growing or splitting the segment if it is full.
func (f *Front) insert(si int32, hash uint64, r Ref) error {
	f.moves++
	for {
		s := &f.segments[si]
		if s.table == 0 {
			t, err := f.newTable(si, capacities[0])
			if err != nil {
				return err
			}
			s.table, s.homes, s.n = t, capacities[0], 0
		}
		if int(s.n) < room(s.homes) && insertCell(f.cells(s), s.homes, makeCell(s.fingerprint(hash), r)) {
			if s.n++; s.n == 1 {
				f.spaces[s.space].used[s.slot/64] |= 1 << (s.slot % 64)
			}
			return nil
		}
		next, err := f.enlarge(si, hash)
		if err != nil {
			return err
		}
		si = next
	}
}

// enlarge gives a full segment a larger table, or splits it; it returns the segment that covers hash afterwards.
func (f *Front) enlarge(si int32, hash uint64) (int32, error) {
	s := &f.segments[si]
	for _, c := range capacities {
		if c > s.homes {
			ok, err := f.rebuild(si, c)
			if err != nil || ok {
				return si, err
			}
		}
	}
	return f.split(si, hash)
}

// rebuild moves a segment's cells into a new table with the given number of home cells. If they do not fit, it keeps
// the old table and returns false.
func (f *Front) rebuild(si int32, homes uint16) (bool, error) {
	t, err := f.newTable(si, homes)
	if err != nil {
		return false, err
	}
	s := &f.segments[si]
	old := f.cells(s)
	cells := cellSlice(f.arena.at(t, tableHeader, cellsOf(homes)*8), cellsOf(homes))
	for _, c := range old {
		if c != 0 && !insertCell(cells, homes, c) {
			f.arena.release(t)
			return false, nil
		}
	}
	f.arena.release(s.table)
	s.table, s.homes = t, homes
	return true, nil
}

// split halves a segment's range, moving the upper half to a new segment. It returns the segment that covers hash
// afterwards.
func (f *Front) split(si int32, hash uint64) (int32, error) {
	s := &f.segments[si]
	sp := f.spaces[s.space]
	refs := f.refs(s)
	// Splitting separates the keys only if some of their hashes differ.
	apart := slices.ContainsFunc(refs, func(r Ref) bool { return f.hash(sp, f.arena.key(r)) != hash })
	if s.bits == 0 || !apart && int(s.n) >= room(maxHomes) {
		return 0, errFull // nothing has been modified yet
	}
	// Allocate both tables before modifying anything, so that a failed allocation loses no entries.
	mid, below := s.lo+1<<(s.bits-1), 0
	for _, r := range refs {
		if f.hash(sp, f.arena.key(r)) < mid {
			below++
		}
	}
	low, lowHomes, err := f.tableFor(below)
	if err != nil {
		return 0, err
	}
	high, highHomes, err := f.tableFor(len(refs) - below)
	if err != nil {
		f.releaseTable(low)
		return 0, err
	}
	s.dirty, s.allDirty = s.dirty.spread(), 0
	ni := f.newSegment(segment{table: high, homes: highHomes, lo: mid, bits: s.bits - 1, slot: s.slot, space: s.space, dirty: s.dirty, due: s.due})
	f.setTableOwner(high, ni)
	f.setTableOwner(low, si)
	s = &f.segments[si]
	slotNo := s.slot
	sp.addSegment(f, slotNo, ni)
	f.arena.release(s.table)
	s.table, s.homes, s.n = low, lowHomes, 0
	s.bits--
	slot := sp.slot(slotNo)
	if err := f.insertAll(sp, slot, refs); err != nil {
		return 0, err
	}
	return f.segmentOf(sp, slot, hash), nil
}

// tableFor allocates a table with room for n+1 entries. It allocates nothing if n is 0.
func (f *Front) tableFor(n int) (t Ref, homes uint16, err error) {
	if n == 0 {
		return 0, 0, nil
	}
	homes = homesFor(n + 1)
	t, err = f.newTable(0, homes)
	return t, homes, err
}

// homesFor returns the smallest table size with room for n entries, or maxHomes if there is none.
func homesFor(n int) uint16 {
	for _, c := range capacities {
		if room(c) >= n {
			return c
		}
	}
	return maxHomes
}

func (f *Front) setTableOwner(t Ref, owner int32) {
	if t != 0 {
		putOwner(f.arena.bytes(t, tableHeader), owner)
	}
}

func (f *Front) releaseTable(t Ref) {
	if t != 0 {
		f.arena.release(t)
	}
}

// refs returns the blocks of a segment's entries.
func (f *Front) refs(s *segment) []Ref {
	if s.table == 0 {
		return nil
	}
	refs := make([]Ref, 0, s.n)
	for _, c := range f.cells(s) {
		if c != 0 {
			refs = append(refs, cellRef(c))
		}
	}
	return refs
}

// insertAll inserts the entries into a slot's segments. It looks up the segment for each entry, because an insertion
// may split a segment if hashes are clustered.
func (f *Front) insertAll(sp *Space, s *slot, refs []Ref) error {
	for _, r := range refs {
		h := f.hash(sp, f.arena.key(r))
		if err := f.insert(f.segmentOf(sp, s, h), h, r); err != nil {
			return err
		}
	}
	return nil
}

// removeCell removes cell i from a segment, and shrinks the table if it has become sparse.
func (f *Front) removeCell(si int32, i int) {
	f.moves++
	s := &f.segments[si]
	deleteCell(f.cells(s), s.homes, i)
	s.n--
	if s.n == 0 {
		f.arena.release(s.table)
		s.table, s.homes = 0, 0
		if sp := f.spaces[s.space]; sp.slot(s.slot).seg == si {
			sp.used[s.slot/64] &^= 1 << (s.slot % 64)
		}
		return
	}
	if int(s.n) < int(s.homes)/2 && s.homes > capacities[0] {
		for _, c := range capacities {
			if room(c) > int(s.n)+int(s.n)/4 && c < s.homes {
				// If the rebuild fails, the old table remains in use.
				_, _ = f.rebuild(si, c)
				return
			}
		}
	}
}
