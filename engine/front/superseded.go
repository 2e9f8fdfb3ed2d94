package front

import "slices"

// The store's expiry index has a record for the deadline with which a key was last checkpointed. When the key is deleted
// or gets another deadline, the front notes that record, and the next checkpoint deletes it. Otherwise it would stay
// until its deadline, and the index of a cache with long TTLs would outgrow the data.

// Deadline identifies a record of the expiry index.
type Deadline struct {
	At    int64 // Unix milliseconds
	Hash  uint64
	Space uint32
	Slot  uint16
}

// Limits on the number of superseded deadlines between two checkpoints. Further ones stay in the index until they pass.
const (
	minSuperseded = 1 << 16
	maxSuperseded = 1 << 22
	// bytesPerSuperseded is the memory limit of the front that allows one more.
	bytesPerSuperseded = 256
)

// supersede notes the deadline of the entry at l, whose meta is m, before the entry gets the deadline next.
func (f *Front) supersede(l *Loc, m uint32, next int64) {
	if tagOf(m) == f.cur { // no checkpoint has this version
		return
	}
	if at := f.arena.due(l.ref, m); at != next {
		f.noteSuperseded(l, at)
	}
}

// noteSuperseded makes the next checkpoint delete the index record of the key at l for the deadline at, unless that is 0.
func (f *Front) noteSuperseded(l *Loc, at int64) {
	if at == 0 {
		return
	}
	n := len(f.superseded)
	room := int(f.maxSuperseded()) - n
	if room <= 0 {
		return
	}
	if n == cap(f.superseded) { // append grows a long slice in smaller steps, which leaves more garbage
		f.superseded = slices.Grow(f.superseded, min(n, room))
	}
	f.superseded = append(f.superseded, Deadline{at, l.Hash, l.Space.Number, l.Slot})
}

func (f *Front) maxSuperseded() int64 {
	if limit := f.arena.spill.limit.Load(); limit > 0 {
		return min(max(limit/bytesPerSuperseded, minSuperseded), maxSuperseded)
	}
	return maxSuperseded
}

// Superseded returns the deadlines that entries of the checkpoint had in earlier checkpoints, and may no longer have.
func (w *Walk) Superseded() []Deadline { return w.superseded }

// FindHash is Find for a key of which only the position is known. If the front has an entry there, the result's Key is
// valid until the lock is released.
func (f *Front) FindHash(sp *Space, slot uint16, hash uint64) Loc {
	if s := sp.slot(slot); s != nil {
		if si := f.segmentOf(sp, s, hash); si >= 0 && f.segments[si].table != 0 {
			seg := &f.segments[si]
			fp, cells := seg.fingerprint(hash), f.cells(seg)
			for i := home(fp, seg.homes); i < len(cells) && cells[i] != 0 && cellFP(cells[i]) <= fp; i++ {
				if cellFP(cells[i]) != fp {
					continue
				}
				if r := cellRef(cells[i]); f.hash(sp, f.arena.key(r)) == hash {
					return Loc{Space: sp, Slot: slot, Hash: hash, Key: f.arena.key(r), slot: s, seg: si, cell: int32(i), ref: r, head: isHead(f.arena.meta(r))}
				}
			}
		}
	}
	return Loc{Space: sp, Slot: slot, Hash: hash, slot: sp.slot(slot), seg: -1, cell: -1}
}
