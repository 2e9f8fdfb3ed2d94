package index

import (
	"bytes"
	"math"
	"slices"
	"testing"
)

func TestChunksRoundTrip(t *testing.T) {
	for _, n := range []uint32{0, 1, chunkBytes/2 - 1, chunkBytes / 2, chunkBytes/2 + 1, chunkIDs} {
		var c, decoded chunk
		var want []uint32
		for i := range n {
			id := 3*chunkIDs + i*(chunkIDs/n)
			c.set(id, true)
			want = append(want, id)
		}
		encoded := c.append(nil)
		decoded.decode(encoded)
		if got := appendChunkIDs(nil, 3, encoded); !slices.Equal(got, want) || decoded != c {
			t.Errorf("%d IDs: got %v, want %v; decoded to the same chunk: %t", n, got, want, decoded == c)
		}
	}
}

func TestNumbersSortAsBytes(t *testing.T) {
	const tiny = math.SmallestNonzeroFloat64
	var previous []byte
	for _, n := range []float64{math.Inf(-1), -math.MaxFloat64, -1, -tiny, math.Copysign(0, -1), tiny, 1, math.MaxFloat64, math.Inf(1)} {
		encoded := appendNumber(nil, n)
		if bytes.Compare(previous, encoded) >= 0 || decodeNumber(encoded) != n {
			t.Errorf("%v is encoded as %x, after %x, and decoded as %v", n, encoded, previous, decodeNumber(encoded))
		}
		previous = encoded
	}
}
