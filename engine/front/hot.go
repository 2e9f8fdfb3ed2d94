package front

import (
	"cmp"
	"slices"
	"sync/atomic"
)

// Heat is an entry's hash within its slot and its recency rank. A lower rank is hotter.
type Heat struct {
	Hash uint64
	Rank uint32
}

// Hot appends to out, in hash order, the live in-memory entries with a rank of at most limit in the segment that
// covers from. rank maps a recency word to a rank. Hot returns the hash at which to continue; more is false at the
// end of the slot. It needs the shared lock.
func (f *Front) Hot(sp *Space, slotNo uint16, from uint64, limit uint32, rank func(use uint32) uint32, out []Heat) (_ []Heat, next uint64, more bool) {
	w := Walk{f: f, cursor: Position{Space: sp.Number, Slot: slotNo, Hash: from}}
	si, end := w.currentRange(sp)
	if more = end.Slot == slotNo; more {
		next = end.Hash
	}
	if si < 0 || f.segments[si].table == 0 {
		return out, next, more
	}
	begun := len(out)
	for _, c := range f.cells(&f.segments[si]) {
		if c == 0 || f.arena.isSpilled(cellRef(c)) {
			continue
		}
		r := cellRef(c)
		if x := rank(atomic.LoadUint32(f.arena.recency(r))); x <= limit && blockType(f.arena.meta(r)) == blockEntry {
			out = append(out, Heat{f.hash(sp, f.arena.key(r)), x})
		}
	}
	less := func(a, b Heat) int { return cmp.Compare(a.Hash, b.Hash) }
	if found := out[begun:]; !slices.IsSortedFunc(found, less) { // cells are in the order of fingerprints
		slices.SortFunc(found, less)
	}
	return out, next, more
}

// At looks up an entry by position alone. If several keys have the same hash, it finds one of them. It needs the
// shared lock.
func (f *Front) At(sp *Space, slotNo uint16, hash uint64) Loc {
	l := f.Find(sp, slotNo, hash, nil)
	if l.cell >= 0 || l.seg < 0 || f.segments[l.seg].table == 0 {
		return l
	}
	seg := &f.segments[l.seg]
	fp, cells := seg.fingerprint(hash), f.cells(seg)
	for i := home(fp, seg.homes); i < len(cells) && cells[i] != 0 && cellFP(cells[i]) <= fp; i++ {
		r := cellRef(cells[i])
		if cellFP(cells[i]) == fp && f.hash(sp, f.arena.key(r)) == hash {
			l.cell, l.ref, l.Key = int32(i), r, f.arena.key(r)
			l.head = isHead(f.arena.meta(r))
			break
		}
	}
	return l
}

// Size returns the block size of the entry at l in bytes.
func (f *Front) Size(l *Loc) int64 { return int64(blockSize(f.arena.blockLen(l.ref))) }
