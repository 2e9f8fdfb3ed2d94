package front

import "sync/atomic"

// coldUses bounds the time at which a cold key was last used. Each key has two cells, and a cell has the latest use of any of
// its keys that has left the front. Collisions therefore make a key appear more recent, never older. Times are in seconds.
type coldUses struct {
	now        atomic.Uint32
	knownSince atomic.Uint32 // earlier uses may be missing
	cells      *[coldUseCells]uint32
}

const coldUseCells = 1 << 14

func (c *coldUses) cellsOf(l *Loc) (first, second *uint32) {
	return &c.cells[l.Hash%coldUseCells], &c.cells[l.Hash/coldUseCells%coldUseCells]
}

// SetClock sets the time to which recency words refer, in seconds. No word may be later. It needs no lock.
func (f *Front) SetClock(now uint32) {
	if f.coldUses.now.Swap(now) == 0 {
		f.ResetColdIdle()
	}
}

// ResetColdIdle declares that any cold key may have been used until now. It needs no lock.
func (f *Front) ResetColdIdle() { f.coldUses.knownSince.Store(f.coldUses.now.Load()) }

// ColdIdle returns a lower bound for the seconds since the last use of the key at l, which is cold or has not been used since it
// was loaded. It needs the shared lock.
func (f *Front) ColdIdle(l *Loc) uint32 {
	c := &f.coldUses
	var last uint32
	if c.cells != nil {
		first, second := c.cellsOf(l)
		last = min(*first, *second)
	}
	if f.ages.parts != nil {
		last = min(last, f.ages.lastUse(l))
	}
	last = max(last, c.knownSince.Load())
	return max(c.now.Load(), last) - last
}

// noteColdUse records the recency word of a key that is or becomes cold.
func (f *Front) noteColdUse(l *Loc, use uint32) {
	if l.Space.nodes {
		return
	}
	c := &f.coldUses
	if c.cells == nil {
		c.cells = new([coldUseCells]uint32)
	}
	now := c.now.Load()
	at := UseTime(use, now)
	first, second := c.cellsOf(l)
	*first, *second = max(*first, at), max(*second, at)
	f.ages.add(l, at, now)
}

// noteLeaving records that the entry at l is about to be dropped. A key that was loaded but not used keeps its records.
// rank is as for eviction; if it is nil, the history is not updated.
func (f *Front) noteLeaving(l *Loc, rank func(use uint32) uint32) {
	f.markCold(l)
	if use := f.Recency(l); !IsUnused(use) {
		f.TouchCold(l, use, rank)
	}
}
