package front

import (
	"errors"
	"fmt"
	"math"
	"os"
	"sync/atomic"

	"github.com/larder-db/larder/engine/internal/scratch"
)

// Dirty entries must stay in the front until a checkpoint, which comes only after the log entry that made them. One entry can make any
// amount of them. So once the arena has reached its limit, new blocks are spilled: they come from a second arena at the end of the same
// reservation, whose pages are a shared mapping of a temporary file (but see spill_private.go). A spilled block is addressed like any other.
//
// The system can write such pages to the file, does not count them against "ulimit -d", and keeps their contents when they are unmapped.
// They count as resident while they are mapped, so accesses are counted, and the pages are unmapped whenever spillWindow bytes of them
// have accumulated. The file is never synced: a replay of the log makes the same entries again.
//
// Random access to spilled blocks costs a page fault each, so eviction ignores them. Drain goes through the file in order after each
// checkpoint, and moves the blocks back or drops them. The file is closed with its last block.
type spillZone struct {
	*arena           // nil while no block is spilled
	first        Ref // the first Ref of the spill's part of the reservation; greater than any Ref if there is no such part
	space        []byte
	dir          string
	file         *os.File
	limit        atomic.Int64 // bytes of memory beyond which blocks are spilled; 0: none
	entryLimit   int64        // a lower limit for the current log entry; 0: none
	size         atomic.Int64 // bytes of the file in use; it needs no lock
	versionBytes atomic.Int64 // the part of size that holds old versions
	isOpen       atomic.Bool
	retry        int // allocations to go before the file is tried again after a failure

	accesses  atomic.Int64 // since the pages were last unmapped
	baseline  atomic.Int64 // the process's mapped file pages at that time, in bytes
	drained   int          // the slab at which Drain continues; 0: no pass is in progress
	needsPass bool         // blocks were spilled or have become clean since the last pass began

	writingBack atomic.Bool // unmapPrivatePages is running
}

const (
	noSpill = Ref(math.MaxUint64)

	spillWindow   = 4 << 20  // bytes of the file that may be mapped
	accessBytes   = 64 << 10 // the system may map so much for one access
	checkInterval = 32       // accesses between two checks of the mapped size
	retryInterval = 4096
)

var errNoSpill = errors.New("front: no file for spilled data")

// SetLimit sets how many bytes of memory the front takes before it spills new entries to a file; 0: it spills only if the system refuses
// memory. It needs no lock.
func (f *Front) SetLimit(bytes int64) { f.arena.spill.limit.Store(bytes) }

// SetEntryLimit lowers the limit for one log entry; 0 restores it. It needs the exclusive lock.
func (f *Front) SetEntryLimit(bytes int64) { f.arena.spill.entryLimit = bytes }

// Spilled returns the size of the spilled entries in bytes. It needs no lock.
func (f *Front) Spilled() int64 { return f.arena.spill.size.Load() - f.arena.spill.versionBytes.Load() }

// HasSpill reports whether the front has a file for spilled entries, which Drain has yet to close. It needs no lock.
func (f *Front) HasSpill() bool { return f.arena.spill.isOpen.Load() }

func (a *arena) isSpilled(r Ref) bool { return r >= a.spill.first }

// mayGrow reports whether the arena may take n more bytes of memory. To stay within the limit, it first returns freed pages.
func (a *arena) mayGrow(n int64) bool {
	limit := a.spill.limit.Load()
	if limit == 0 || a.spill.first == noSpill {
		return true
	}
	if a.spill.entryLimit > 0 {
		limit = min(limit, a.spill.entryLimit)
	}
	for a.resident.Load()+a.freedBytes+n > limit {
		if !a.discardOne() {
			return false
		}
	}
	return true
}

// allocGrowing returns a block for which no slab in memory has room.
func (a *arena) allocGrowing(n int) (Ref, error) {
	if a.mayGrow(int64(n)) {
		r, err := a.allocFresh(n)
		if err != nil {
			if r, spillErr := a.allocSpilled(n); spillErr == nil {
				return r, nil
			}
		}
		return r, err
	}
	if r, err := a.allocSpilled(n); err == nil {
		return r, nil
	}
	return a.allocFresh(n) // the disk is full: to exceed the limit is better than to fail a committed entry
}

func (a *arena) allocSpilled(n int) (r Ref, err error) {
	s := &a.spill
	if s.first == noSpill || s.retry > 0 {
		s.retry--
		return 0, errNoSpill
	}
	if s.arena == nil {
		err = s.open()
	}
	if err == nil {
		r, err = s.alloc(n)
	}
	if err != nil {
		s.retry = retryInterval
		return 0, err
	}
	a.live += int64(blockSize(n))
	s.size.Store(s.live)
	s.needsPass = true
	s.count(n)
	return s.first + r, nil
}

func (a *arena) releaseSpilled(r Ref) {
	s := &a.spill
	s.count(0)
	before := s.live
	s.release(r - s.first)
	a.live -= before - s.live
	s.size.Store(s.live)
}

func (s *spillZone) open() (err error) {
	if s.file, err = scratch.Create(s.dir); err != nil {
		return err
	}
	s.arena = newZone(s.space, s.file)
	s.arena.private = mapsPrivately(s.file)
	s.isOpen.Store(true)
	s.accesses.Store(0)
	s.baseline.Store(mappedFileBytes())
	return nil
}

// closeIfEmpty unmaps the file of a spill without blocks and returns it. Closing a large file takes long, so the caller does that without
// a lock.
func (s *spillZone) closeIfEmpty() *os.File {
	if s.arena == nil || s.live > 0 || unmapFile(s.space[:s.arena.open]) != nil {
		return nil
	}
	file := s.file
	s.isOpen.Store(false)
	s.arena, s.file, s.drained = nil, nil, 0
	return file
}

// extendFile makes a range of the arena accessible as the same range of its file. The disk space is allocated first, because a full disk
// could otherwise be reported only by a signal.
func (a *arena) extendFile(from, to int64) error {
	err := a.allocateRange(from, to-from)
	if a.private {
		err = a.file.Truncate(to)
	}
	if err != nil {
		return fmt.Errorf("front: extend the file of spilled data to %d bytes: %w", to, err)
	}
	return mapFile(a.mem[from:to], a.file, from, a.private)
}

// allocateRange reserves disk space for a range of the arena's file, if it has one with a shared mapping.
func (a *arena) allocateRange(at, n int64) error {
	if a.file == nil || a.private {
		return nil
	}
	return allocateFile(a.file, at, n)
}

// releaseStep is the number of free ranges whose disk space one call of ReleaseSpillSpace returns.
const releaseStep = 16

// ReleaseSpillSpace returns the disk space of some free ranges of the spill file, and reports whether more are left. It
// needs the exclusive lock.
func (f *Front) ReleaseSpillSpace() (more bool) {
	a, released := f.arena.spill.arena, 0
	if a == nil {
		return false
	}
	for b := range a.free {
		for len(a.free[b]) > 0 {
			if released++; released > releaseStep {
				return true
			}
			last := len(a.free[b]) - 1
			at, size := a.free[b][last], int64(1)<<b
			if discard(a.mem[at:at+size]) != nil || punchHole(a.file, at, size) != nil {
				return false
			}
			a.free[b], a.holes[b] = a.free[b][:last], append(a.holes[b], at)
		}
	}
	return false
}

// accessed counts an access to a spilled block. The shared lock is enough.
//
//go:noinline
func (a *arena) accessed(r Ref) {
	n := 0
	if m := atomic.LoadUint32((*uint32)(a.ptr(r))); m&longBit != 0 && blockType(m) == blockEntry {
		_, key, val := a.layout(r, m)
		n = key + val
	}
	a.spill.count(n)
}

// count notes an access to n bytes, and unmaps the pages if too many are mapped.
func (s *spillZone) count(n int) {
	if s.private {
		s.countPrivate(n)
		return
	}
	weight := int64(1 + n/accessBytes)
	total := s.accesses.Add(weight)
	if total/checkInterval == (total-weight)/checkInterval {
		return
	}
	mapped := mappedFileBytes()
	if mapped < s.baseline.Load() { // another front has unmapped its pages
		s.baseline.Store(mapped)
	}
	if mapped-s.baseline.Load() > spillWindow || mapped == 0 && total*pageSize > spillWindow {
		s.unmapPages()
	}
}

// unmapPages takes the file's pages out of the process's resident set. Their contents stay, so other goroutines may be reading them.
func (s *spillZone) unmapPages() {
	if s.private {
		s.unmapPrivatePages()
		return
	}
	_ = discard(s.space[:s.arena.open]) // on failure the pages stay resident
	s.accesses.Store(0)
	s.baseline.Store(mappedFileBytes())
}

// Drain visits about maxBlocks spilled blocks. It moves entries back to memory as long as that stays below maxResident bytes, and drops
// the clean ones among the others. It reports whether it should be called again at once. If the spill has become empty, Drain returns its
// file, which the caller closes.
func (f *Front) Drain(maxBlocks int, maxResident int64) (more bool, empty *os.File) {
	s := &f.arena.spill
	if s.arena == nil {
		return false, nil
	}
	if s.drained == 0 && s.needsPass && f.Spilled() > 0 && !f.checkpointing() {
		s.drained, s.needsPass = 1, false // the first slab is never used
	}
	for ; s.drained > 0 && s.drained < len(s.slabs) && s.live > 0; s.drained++ {
		if maxBlocks <= 0 {
			return true, nil
		}
		maxBlocks -= 1 + f.drainSlab(s.drained, maxResident)
	}
	s.drained = 0
	if s.accesses.Load() > 0 {
		s.unmapPages()
	}
	return false, s.closeIfEmpty()
}

// drainSlab drains the blocks of a spilled slab and returns the cost, in small blocks.
func (f *Front) drainSlab(si int, maxResident int64) (cost int) {
	a := f.arena
	s := &a.spill
	first := s.first + Ref(int64(si)*slabUnit>>3)
	switch x := s.slabs[si]; x.class {
	case noSlab:
	case largeBlock:
		f.drainBlock(first, a.blockLen(first), maxResident)
		return int(x.pages)
	default:
		size := int(s.class[x.class].size)
		for i := 0; i < int(x.carved) && s.slabs[si].class == x.class; i++ {
			f.drainBlock(first+Ref(i*size>>3), size, maxResident)
			cost += 1 + size/int(pageSize)
		}
	}
	return cost
}

func (f *Front) drainBlock(r Ref, size int, maxResident int64) {
	switch m := f.arena.meta(r); {
	case blockType(m) == 0:
	case blockType(m) == blockTable || f.arena.resident.Load() < maxResident:
		f.move(r, size)
	case tagOf(m) == Clean:
		l, found := f.locate(r)
		if !found || l.Space.dead {
			return
		}
		if blockType(m) == blockEntry {
			f.noteLeaving(&l, nil)
		}
		f.evictEntry(&l)
	}
}
