package front

import "github.com/larder-db/larder/lock"

// The system takes its time to take pages back: tens of microseconds for a slab, seconds for a value of gigabytes. So a freed range is
// only noted, and Discard gives the pages back without the owner's lock. The range is not used again before Reuse.

// Freed is an address range whose pages are still to be given back.
type Freed struct{ at, size int64 }

// discards guards the reservation while pages of it are given back: nobody may return it meanwhile.
type discards struct {
	mu struct {
		lock.Leaf
		closed bool
	}
}

const (
	discardAtOnce = 1 << 20  // bytes: while the system takes them back, the process gets no further address space
	discardStep   = 16 << 20 // bytes that Freed hands out at a time, and one range at least
)

// Freed takes some of the ranges that are still to be given back; none: there are none. It needs the exclusive lock.
func (f *Front) Freed() (list []Freed) {
	a, n := f.arena, int64(0)
	for b := range a.freed {
		for size := int64(1) << b; len(a.freed[b]) > 0 && n < discardStep; n += size {
			last := len(a.freed[b]) - 1
			list = append(list, Freed{a.freed[b][last], size})
			a.freed[b] = a.freed[b][:last]
			a.freedBytes -= size
		}
	}
	return list
}

// discardOne gives the pages of one freed range back at once, and reports whether there was such a range.
func (a *arena) discardOne() bool {
	for b := len(a.freed) - 1; b >= 0 && a.freedBytes > 0; b-- {
		last := len(a.freed[b]) - 1
		if last < 0 {
			continue
		}
		at, size := a.freed[b][last], int64(1)<<b
		a.freed[b] = a.freed[b][:last]
		a.freedBytes -= size
		if discard(a.mem[at:at+size]) == nil {
			a.free[b] = append(a.free[b], at)
		}
		return true
	}
	return false
}

// Discard gives pages back to the system, without any lock of the front's owner. It returns the ranges that may be used again: one that
// the system does not take back is lost, since its pages are not zero.
func (f *Front) Discard(list []Freed) (empty []Freed) {
	for _, r := range list {
		for at, end := r.at, r.at+r.size; ; at += discardAtOnce {
			if at >= end {
				empty = append(empty, r)
				break
			}
			if !f.discard(at, min(at+discardAtOnce, end)) {
				break
			}
		}
	}
	return empty
}

func (f *Front) discard(from, to int64) bool {
	d := &f.discards
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.mu.closed && discard(f.arena.mem[from:to]) == nil
}

// Reuse makes ranges usable again that Discard returned. It needs the exclusive lock.
func (f *Front) Reuse(list []Freed) {
	for _, r := range list {
		b := rangeBits(r.size)
		f.arena.free[b] = append(f.arena.free[b], r.at)
	}
}

// Close gives all memory back. Nothing obtained from the front may be used afterwards.
func (f *Front) Close() error {
	d := &f.discards
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.closed = true
	return f.arena.close()
}
