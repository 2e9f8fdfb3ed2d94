package front

import "sync/atomic"

// Each segment tracks the earliest deadline of its dirty entries; the store's expiry index covers the clean ones. An
// expiry scan therefore searches only the segments whose deadline has passed. The tracked deadline may be too early,
// but never too late. An entry's deadline is the earliest of its key's and its fields' deadlines.

// noteDeadline lowers a segment's earliest deadline to expire, unless expire is 0.
func (f *Front) noteDeadline(seg int32, expire int64) {
	if s := &f.segments[seg]; expire != 0 && (s.due == 0 || expire < s.due) {
		s.due = expire
		page := &f.spaces[s.space].due[s.slot/pageSlots]
		*page = earlier(*page, expire)
	}
}

// earlier returns the earlier of two deadlines, where 0 means none.
func earlier(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// pageIsDue reports whether a page may have a dirty key whose deadline is before now. It renews a bound that has passed, and
// subtracts the segments that this visits from budget.
func (f *Front) pageIsDue(sp *Space, page int, now int64, budget *int) bool {
	if sp.pages[page] == nil || sp.due[page] == 0 || now <= sp.due[page] {
		return false
	}
	var first int64
	for i := range sp.pages[page] {
		for _, si := range sp.list(&sp.pages[page][i]) {
			if seg := &f.segments[si]; seg.table != 0 && seg.due != 0 && now > seg.due {
				return true
			}
			*budget--
			first = earlier(first, f.segments[si].due)
		}
	}
	sp.due[page] = first
	return false
}

// Expires records a field deadline that the caller wrote into the bytes that Grow returned for the entry at l.
func (f *Front) Expires(l *Loc, at int64) { f.noteDeadline(l.seg, at) }

const (
	searchCost = 64   // cost of searching a segment, relative to skipping one
	maxDueKeys = 1000 // accepted keys after which Due returns
)

// Due calls emit for the dirty keys of a namespace whose deadline is before now; the store's index may lack these
// deadlines. It starts at slot from, visits about maxCount segments, and returns the slot at which to resume, or
// Slots at the end. It stops early once emit has accepted maxDueKeys keys, and then returns the current slot so that
// it is scanned again. The shared lock is sufficient, but calls must not be concurrent.
func (f *Front) Due(sp *Space, from int, now int64, maxCount int, emit func(slot uint16, key []byte) (taken bool)) (next int) {
	taken := 0
	for next = from; next < Slots && maxCount > 0; next++ {
		if next%pageSlots == 0 && !f.pageIsDue(sp, next/pageSlots, now, &maxCount) {
			next += pageSlots - 1
			maxCount--
			continue
		}
		s := sp.slot(uint16(next))
		if s == nil {
			continue
		}
		for _, si := range sp.list(s) {
			seg := &f.segments[si]
			if maxCount--; seg.due == 0 || now <= seg.due || seg.table == 0 {
				continue
			}
			maxCount -= searchCost
			if taken += f.dueIn(seg, now, emit); taken >= maxDueKeys {
				return next
			}
		}
	}
	return next
}

// dueIn performs Due for one segment and recomputes its earliest deadline. It returns the number of keys that emit
// accepted.
func (f *Front) dueIn(seg *segment, now int64, emit func(slot uint16, key []byte) (taken bool)) (taken int) {
	first := int64(0)
	for _, c := range f.cells(seg) {
		if c == 0 {
			continue
		}
		r := cellRef(c)
		m := f.arena.meta(r)
		expire := f.arena.due(r, m)
		if expire == 0 || tagOf(m) == Clean {
			continue
		}
		if first == 0 || expire < first {
			first = expire
		}
		if now > expire && emit(seg.slot, f.arena.key(r)) {
			taken++
		}
	}
	atomic.StoreInt64(&seg.due, first)
	return taken
}
