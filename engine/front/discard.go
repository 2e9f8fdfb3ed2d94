package front

import "github.com/larder-db/larder/internal/lock"

// Returning pages to the operating system is slow, and can take seconds for a value of several gigabytes. So a freed
// range is only recorded, and Discard returns its pages without holding the owner's lock. A range that Freed hands
// out is not reused until it is passed to Reuse.
//
// A few megabytes stay resident for the next allocations. Otherwise each overwrite of a large value would fault its pages in under the lock.

// Freed is a free address range whose pages have not yet been returned to the operating system.
type Freed struct{ at, size int64 }

// discards prevents Close from unmapping the reservation while Discard is returning its pages.
type discards struct {
	mu struct {
		lock.Leaf
		closed bool
	}
}

const (
	maxDiscardBytes = 1 << 20  // bytes per system call, during which the process cannot map more address space
	discardStep     = 16 << 20 // bytes after which Freed stops adding ranges

	// Freed leaves up to 1/retainedDivisor of the resident bytes and at most maxRetainedBytes, in ranges of up to 1<<maxRetainedBits bytes.
	retainedDivisor  = 16
	maxRetainedBytes = 4 << 20
	maxRetainedBits  = 21
)

// Freed removes and returns a batch of the ranges that await Discard, or nil if there are none. It needs the
// exclusive lock.
func (f *Front) Freed() (list []Freed) {
	a, n := f.arena, int64(0)
	retainable := min(a.resident.Load()/retainedDivisor, maxRetainedBytes)
	for b := len(a.freed) - 1; b >= 0 && a.freedBytes > 0; b-- {
		size, retained := int64(1)<<b, 0
		if b <= maxRetainedBits {
			retained = min(len(a.freed[b]), int(retainable/(2*size))) // leaves room for smaller ranges
			retainable -= int64(retained) * size
		}
		for ; len(a.freed[b]) > retained && n < discardStep; n += size {
			last := len(a.freed[b]) - 1
			list = append(list, Freed{a.freed[b][last], size})
			a.freed[b] = a.freed[b][:last]
			a.freedBytes -= size
		}
	}
	return list
}

// discardOne returns the pages of one freed range to the operating system immediately, and reports whether there was
// such a range.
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

// Discard returns the pages of the ranges to the operating system. It needs none of the owner's locks. It returns the
// ranges that may be reused; a range that could not be discarded is leaked, because its pages are not zero.
func (f *Front) Discard(list []Freed) (empty []Freed) {
	for _, r := range list {
		for at, end := r.at, r.at+r.size; ; at += maxDiscardBytes {
			if at >= end {
				empty = append(empty, r)
				break
			}
			if !f.discard(at, min(at+maxDiscardBytes, end)) {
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

// Reuse makes the ranges that Discard returned available for allocation. It needs the exclusive lock.
func (f *Front) Reuse(list []Freed) {
	for _, r := range list {
		b := rangeBits(r.size)
		f.arena.free[b] = append(f.arena.free[b], r.at)
	}
}

// Close releases all memory. Nothing obtained from the front may be used afterwards.
func (f *Front) Close() error {
	f.clearViewVersions() // the budget outlives the front
	d := &f.discards
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.closed = true
	return f.arena.close()
}
