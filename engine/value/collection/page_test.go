package collection

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestPageRemove compares the removal of each child with the encoding of a page that never had it.
func TestPageRemove(t *testing.T) {
	encode := func(o *openPage) page {
		p := make(page, o.size())
		o.write(p)
		return p
	}
	random := rand.New(rand.NewPCG(1, 2))
	for _, n := range []int{2, 3, 10, 160} {
		full := &openPage{level: 1}
		for i := range n {
			full.insert(i, random.Uint32(), random.IntN(1000), bound{random.Uint64(), bytes.Repeat([]byte{byte(i)}, random.IntN(4))})
		}
		full.bounds[0] = bound{}
		for i := range n {
			got := encode(full)
			o := got.open()
			o.counts, o.ids, o.bounds = slices.Delete(o.counts, i, i+1), slices.Delete(o.ids, i, i+1), slices.Delete(o.bounds, i, i+1)
			o.bounds[0] = bound{}
			size := got.sizeWithout(i)
			got.remove(i)
			if want := encode(o); !bytes.Equal(got[:size], want) {
				t.Fatalf("without child %d of %d: got %x, want %x", i, n, got[:size], want)
			}
		}
	}
}
