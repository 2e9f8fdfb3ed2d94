package scratch

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestRadixSortEqualsComparisonSort(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, mask := range []uint64{0, 3, 1<<63 | 1, 0xffff << 20, 0x0101_0101_0101_0101, 1<<64 - 1} {
		for _, n := range []int{2, maxInsertionSort + 1, 10_000} {
			l := Space{}.Sorted(bytes.Compare)
			for range n {
				l.Add(r.Uint64()&mask, []byte("ab")[r.IntN(3):])
			}
			want := slices.SortedFunc(slices.Values(l.index), l.compareRecords)
			if l.sort(); !slices.Equal(l.index, want) {
				t.Errorf("%d keys with the mask %x are in the wrong order", n, mask)
			}
		}
	}
}
