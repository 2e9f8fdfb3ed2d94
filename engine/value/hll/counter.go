package hll

import (
	"bytes"
	"hash/maphash"
	"sync/atomic"
)

// Counter estimates the cardinalities of sketches that are counted repeatedly. Redis caches an estimate in the sketch, which a
// read cannot do here. So a Counter keeps copies of a few dense sketches with their histograms, and recounts only the blocks of
// registers that differ from the copy. Its results equal those of Count, so no write has to invalidate anything.
//
// The zero value is ready for use. It is safe for concurrent use, and takes less than 1 MB.
type Counter struct {
	names  [countedSketches]atomic.Uint64 // the hash of each copy's name
	copies [countedSketches]atomic.Pointer[countedSketch]
	misses atomic.Uint32
}

const (
	countedSketches = 64
	// missesPerCopy is the number of misses of which one replaces a copy. It limits the cost of copying if more sketches are in use.
	missesPerCopy = 8
	// blockSize is the number of bytes that are compared at a time.
	blockSize = 32 * groupSize
)

// countedSketch is a copy of a sketch's dense registers.
type countedSketch struct {
	inUse     atomic.Bool // guards the other fields; a concurrent count does without the copy
	packed    [denseSize - headerSize]byte
	histogram histogram
}

var nameSeed = maphash.MakeSeed()

// Count is like the function Count. name, such as the sketch's key, only selects the copy.
func (c *Counter) Count(name, b []byte) (uint64, error) {
	if !isStale(b) || !IsDense(b) {
		return Count(b)
	}
	s := c.copyFor(maphash.Bytes(nameSeed, name))
	if s == nil || !s.inUse.CompareAndSwap(false, true) {
		return Count(b)
	}
	defer s.inUse.Store(false)
	s.update(b[headerSize:denseSize])
	return s.histogram.estimate(), nil
}

// copyFor returns the copy for the hash of a name, or nil. It may assign another name's copy to it.
func (c *Counter) copyFor(name uint64) *countedSketch {
	for i := range c.names {
		if c.names[i].Load() == name {
			return c.copies[i].Load()
		}
	}
	misses := c.misses.Add(1)
	if misses%missesPerCopy != 0 {
		return nil
	}
	i := misses / missesPerCopy % countedSketches
	if c.copies[i].Load() == nil {
		c.copies[i].Store(&countedSketch{histogram: histogram{0: registers}})
	}
	c.names[i].Store(name)
	return c.copies[i].Load()
}

// update makes s a copy of the given dense registers.
func (s *countedSketch) update(packed []byte) {
	for at := 0; at < len(s.packed); at += blockSize {
		old, current := s.packed[at:at+blockSize], packed[at:at+blockSize]
		if !bytes.Equal(old, current) {
			s.histogram.addDense(old, -1)
			s.histogram.addDense(current, 1)
			copy(old, current)
		}
	}
}
