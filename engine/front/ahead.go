package front

// Window is the maximum number of keys to pass to FindTogether. It is roughly the number of memory loads that a CPU
// can have in flight.
const Window = 16

// FindTogether performs Find for several keys, whose Space, Slot, Hash and Key must be set. A lookup has four
// dependent memory loads (slot, segment, table, entry). FindTogether runs each step for all keys before the next, so
// that their cache misses overlap. It also prefetches the first bytes of the values. The result is meaningless; it
// only keeps the compiler from eliminating the loads.
func (f *Front) FindTogether(keys []Loc) (sum uint64) {
	for len(keys) > Window {
		sum += f.FindTogether(keys[:Window])
		keys = keys[Window:]
	}
	var lines [2 * Window]Ref // to load next, as offsets into the arena
	n := 0
	for i := range keys {
		k := &keys[i]
		k.Space.countLookup()
		k.seg, k.cell, k.ref, k.head = -1, -1, 0, false
		if k.slot = k.Space.slot(k.Slot); k.slot != nil {
			sum += uint64(k.slot.seg)
		}
	}
	for i := range keys {
		if k := &keys[i]; k.slot != nil && k.slot.seg < -1 { // segmentOf would branch on each of these loads
			if list := k.Space.list(k.slot); len(list) > 0 {
				sum += f.segments[list[0]].lo + f.segments[list[len(list)/2]].lo + f.segments[list[len(list)-1]].lo
			}
		}
	}
	for i := range keys {
		if k := &keys[i]; k.slot != nil {
			if k.seg = f.segmentOf(k.Space, k.slot, k.Hash); k.seg >= 0 {
				sum += uint64(f.segments[k.seg].table)
			}
		}
	}
	for i := range keys {
		if k := &keys[i]; k.seg >= 0 {
			if s := &f.segments[k.seg]; s.table != 0 {
				k.cell = int32(home(s.fingerprint(k.Hash), s.homes))
				cell := s.table + tableHeader/8 + Ref(k.cell)
				lines[n], lines[n+1] = cell, cell+2 // every table has at least three overflow cells
				n += 2
			}
		}
	}
	sum += f.arena.loadWords(lines[:n])
	n = 0
	for i := range keys {
		if k := &keys[i]; k.cell >= 0 {
			if f.findFingerprint(k); k.cell >= 0 {
				lines[n] = k.ref
				n++
			}
		}
	}
	sum += f.arena.loadWords(lines[:n])
	for i := range keys {
		if k := &keys[i]; k.cell >= 0 && !k.Space.nodes { // a search reads only a small part of a node
			sum += f.arena.fetch(k.ref)
		}
	}
	for i := range keys {
		if k := &keys[i]; k.cell < 0 && k.slot != nil && !k.slot.complete { // for Loc.Final
			sum += k.Space.prefetchFilter(k.Slot, k.Hash)
		}
	}
	for i := range keys {
		switch k := &keys[i]; {
		case k.cell < 0:
		case string(f.arena.key(k.ref)) != string(k.Key): // fingerprint collision
			*k = f.Find(k.Space, k.Slot, k.Hash, k.Key)
		default:
			k.head = isHead(f.arena.meta(k.ref))
		}
	}
	return sum
}

// maxWalkPrefetch is the number of entries that a walk prefetches together.
const maxWalkPrefetch = 128

// prefetchSlots loads the first entries of up to Window slots, so that their cache misses overlap. It skips slots with several
// segments. It returns the slot after the last one, and a sum like that of FindTogether.
func (f *Front) prefetchSlots(sp *Space, from uint16) (next uint16, sum uint64) {
	var segments [Window]*segment
	end := min(from+Window, Slots)
	for n := from; n < end; n++ {
		if s := sp.slot(n); s != nil && s.seg >= 0 {
			segments[n-from] = &f.segments[s.seg]
			sum += uint64(segments[n-from].table)
		}
	}
	lines := make([]Ref, 0, maxWalkPrefetch)
	for _, s := range segments {
		if s != nil && s.table != 0 {
			lines = append(lines, s.table)
		}
	}
	sum += f.arena.loadWords(lines)
	lines = lines[:0]
	for next = from; next < end && len(lines) < maxWalkPrefetch/2; next++ {
		s := segments[next-from]
		if s == nil || s.table == 0 {
			continue
		}
		for _, c := range f.cells(s) {
			if c != 0 && len(lines) < maxWalkPrefetch {
				lines = append(lines, cellRef(c))
			}
		}
	}
	return next, sum + f.arena.loadWords(lines)
}

// loadWords loads four bytes at each offset. The loop is short and does not branch on them, so all its cache misses are in
// flight together.
func (a *arena) loadWords(offsets []Ref) (sum uint64) {
	for _, r := range offsets {
		sum += uint64(*(*uint32)(a.ptr(r)))
	}
	return sum
}

// findFingerprint advances k.cell from the home cell to the first cell with the key's fingerprint, or sets it to -1.
// It does not compare keys.
func (f *Front) findFingerprint(k *Loc) {
	s := &f.segments[k.seg]
	fp := s.fingerprint(k.Hash)
	cells := f.cells(s)
	for i := int(k.cell); i < len(cells) && cells[i] != 0; i++ {
		if have := cellFP(cells[i]); have == fp {
			k.cell, k.ref = int32(i), cellRef(cells[i])
			return
		} else if have > fp {
			break
		}
	}
	k.cell = -1
}

// fetch prefetches up to maxPrefetch bytes of the entry at r, by reading one byte of each cache line after the first.
func (a *arena) fetch(r Ref) (sum uint64) {
	const line, maxPrefetch = 64, 256
	n := min(a.blockLen(r), maxPrefetch)
	for at := line; at < n; at += line {
		sum += uint64(a.at(r, at, 1)[0])
	}
	if n > line { // the entry may begin in the middle of a line
		sum += uint64(a.at(r, n-1, 1)[0])
	}
	return sum
}
