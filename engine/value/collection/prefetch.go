package collection

import "math"

// minPrefetchSize is the size in bytes from which a collection's leaves are prefetched. A smaller collection may stay in
// the CPU cache, where prefetching only costs time.
const minPrefetchSize = 1 << 20

// exceedsCache reports whether the collection is large enough for its leaves to be prefetched.
func (r *root) exceedsCache() bool { return r.size >= minPrefetchSize }

// prefetchLeaf prefetches all of a leaf before an insertion, which moves all its elements.
func (c *core) prefetchLeaf(leaf chunk) {
	if c.root.exceedsCache() {
		prefetch(leaf)
	}
}

// minPrefetchedWalk is the number of elements from which a walk prefetches them. Visiting them then takes much longer than
// a needless prefetch, so the size of the collection does not matter.
const minPrefetchedWalk = 8

// prefetchWalk prefetches those of n elements from index at on, in direction d, that are in the chunk.
func (c chunk) prefetchWalk(at, d, n int) {
	if n < minPrefetchedWalk || at < 0 || at >= c.count() {
		return
	}
	end := min(max(at+d*(n-1), 0), c.count()-1)
	from, _ := c.span(min(at, end))
	_, to := c.span(max(at, end))
	prefetch(c[from:to])
}

// nearbyStarts is the number of starts that prefetchAround loads on each side of the estimated element.
const nearbyStarts = 10

// prefetchAround prefetches the part of a leaf that a search for major will probably read, so that the search waits for
// memory once instead of at each step. The leaf's majors range from minMajor to maxMajor. It returns the estimated
// offset of the element in the chunk, or 0 if there is no estimate.
//
// It reads only the chunk's count: reading an element's start would be a cache miss of its own.
func (c chunk) prefetchAround(major, minMajor, maxMajor uint64) (offset int) {
	n := c.count()
	if n == 0 || major <= minMajor || major >= maxMajor {
		return 0
	}
	i, data := interpolate(major, minMajor, maxMajor, n), c.data()
	elemSize := float64(len(c)-data) / float64(n)
	// Among n uniform hashes, the index deviates from its estimate with a standard deviation of at most sqrt(n)/2.
	reach := int((float64(0.6*math.Sqrt(float64(n))) + 0.5) * elemSize)
	offset = data + int((float64(i)+0.5)*elemSize)
	prefetch(c[max(offset-reach, data):min(offset+reach, len(c))])
	prefetch(c[startSize*max(i-nearbyStarts, 0) : min(chunkHeader+startSize*(i+nearbyStarts), data)])
	return offset
}
