package collection

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// prefetchAround stays within chunks of any shape, for any bounds.
func TestPrefetchAroundStaysWithinChunk(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 9))
	majors := []uint64{0, 1, 2, 3, 1 << 40, 1<<40 + 1, 1 << hashBits, math.MaxUint64 - 1, math.MaxUint64}
	for _, n := range []int{0, 1, 2, 30, 1500} {
		for _, maxSize := range []int{0, 1, 40} {
			elems := make([][]byte, n)
			for i := range elems {
				elems[i] = make([]byte, r.IntN(maxSize+1))
			}
			c := make(chunk, packedSize(elems))
			pack(c, elems)
			for range 500 {
				major, low, high := majors[r.IntN(len(majors))], majors[r.IntN(len(majors))], majors[r.IntN(len(majors))]
				got := c.prefetchAround(major, low, high)
				if estimates := n > 0 && low < major && major < high; estimates && (got < c.data() || got > len(c)) || !estimates && got != 0 {
					t.Fatalf("%d elements in %d bytes, major %d in (%d, %d): got offset %d", n, len(c), major, low, high, got)
				}
			}
		}
	}
}

// In a collection that is prefetched, the estimated offset is close to the element.
func TestPrefetchedOffsetIsNearElement(t *testing.T) {
	m := newMemHome(t)
	var h Hash
	h.Open(m)
	const fields = 12_000
	h.Fill(fields, func(yield func(value.Field) bool) {
		for i := 0; i < fields && yield(value.Field{Name: fmt.Append(nil, "field", i), Value: make([]byte, 100)}); i++ {
		}
	})
	if h.load(); !h.root.exceedsCache() {
		t.Fatalf("the hash has %d bytes, want at least %d", h.root.size, minPrefetchSize)
	}
	tree, far := h.tree(), 0
	for i := range fields {
		q := h.hashKey(fmt.Append(nil, "field", i))
		pos, found := tree.seek(&q)
		if !found {
			t.Fatalf("%s is missing", q.member)
		}
		at := pos.chunk.prefetchAround(q.major, pos.minMajor, pos.maxMajor)
		if from, _ := pos.chunk.span(pos.at); max(at-from, from-at) > 500 {
			far++
		}
	}
	if far > fields/5 {
		t.Errorf("%d of %d estimates are far from the element, want at most a fifth", far, fields)
	}
}
