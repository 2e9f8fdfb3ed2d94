package front

import "github.com/larder-db/larder/engine/value"

// The keys of a range of positions can be removed without tombstones, if the owner removes the range from the store with
// the next checkpoint, and ignores the store's records in it until then. The owner first calls ForgetCold for each key that
// has no entry, and then DropEntries for each slot.

// ForgetCold subtracts a stored key without an entry from the counts. it needs no value; size is the value's length.
func (f *Front) ForgetCold(l *Loc, it Item, size int) {
	if l.head {
		it = f.Item(l)
	}
	l.countLive(true, it.Expire != 0, -1)
	l.countFields(value.HasDeadlines(it.Kind, it.Enc, size), false)
	f.grow(l.Space, -DataBytes(len(l.Key), size, it.Expire))
	l.Space.filters[l.Slot/pageSlots].changes++
	f.noteSuperseded(l, it.Expire)
}

// DropEntries removes the entries of a slot of keys whose hashes are below end, and subtracts the live ones from the
// counts. It calls onLive for each of those first, which must not modify the namespace's entries.
func (f *Front) DropEntries(sp *Space, slotNo uint16, end uint64, onLive func(*Loc)) {
	s := sp.slot(slotNo)
	if s == nil {
		return
	}
	var l Loc
	for _, si := range sp.list(s) {
		if f.segments[si].lo >= end {
			break
		}
		for _, r := range f.refs(&f.segments[si]) {
			key := f.arena.key(r)
			hash := f.hash(sp, key)
			if hash >= end {
				continue
			}
			l = f.Find(sp, slotNo, hash, key)
			if m := f.arena.meta(r); blockType(m) == blockEntry {
				onLive(&l)
				f.supersede(&l, m, 0)
				l.countLive(true, m&expireBit != 0, -1)
				l.countFields(f.arena.timedFields(r, m), false)
				f.grow(sp, -sp.liveBytes(false, f.arena.blockLen(r), m&longBit != 0))
			}
			f.dropEntry(&l)
		}
	}
	s.epoch++
	if s.count == 0 {
		f.setComplete(sp, s, true)
	}
}
