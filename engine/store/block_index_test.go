package store

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"
)

func TestBlockIndexFindsEveryKey(t *testing.T) {
	const keys, keysPerBlock = 60_000, 28
	random := rand.New(rand.NewPCG(5, 6))
	hashed := func(slot func() int) func(int) []byte {
		return func(int) []byte {
			return appendRecordKey(nil, Position{Slot: uint16(slot()), Hash: random.Uint64() >> 16}, []byte("key"))
		}
	}
	for _, c := range []struct {
		name          string
		key           func(i int) []byte
		bytesPerBlock float64
		maxExtraReads float64 // per search
	}{
		{"a block spans slots", hashed(func() int { return random.IntN(slotCount) }), indexBytesPerBlock, 0.005},
		{"a slot spans blocks", hashed(func() int { return random.IntN(16) }), indexBytesPerBlock, 0.005},
		{"hash tags", hashed(func() int { return 100 * random.IntN(100) }), 8, 0.03},
		{"nodes", func(i int) []byte {
			return appendPosition(nil, Position{Namespace: Nodes, Slot: uint16(i / 500 * 97), Hash: uint64(i/500)<<40 | uint64(i%500)})
		}, 10, 0.03},
		{"colliding hashes", func(i int) []byte {
			return appendRecordKey(nil, Position{Hash: uint64(i / 100)}, []byte{'k', 'e', 'y', byte(i % 100)})
		}, 16, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			all := make([][]byte, keys)
			for i := range all {
				all[i] = c.key(i)
			}
			slices.SortFunc(all, bytes.Compare)
			var builder blockIndexBuilder
			var limits [][]byte
			var extents [][2]uint64
			for from, offset := 0, uint64(0); from < keys; from += keysPerBlock {
				size, limit := uint64(3000+random.IntN(600)), all[min(from+keysPerBlock, keys)-1]
				if from+keysPerBlock < keys {
					limit = comparer.Separator(nil, limit, all[from+keysPerBlock])
				}
				switch len(limits) {
				case 100:
					size = 100_000
				case 200:
					offset += 7
				}
				builder.add(limit, uint32(offset), uint32(offset+size))
				limits, extents = append(limits, limit), append(extents, [2]uint64{offset, size})
				offset += size
			}
			x, extraReads := builder.finish(), 0
			for _, key := range all {
				want := sort.Search(len(limits), func(i int) bool { return bytes.Compare(limits[i], key) >= 0 })
				got, ambiguous := x.search(key)
				if got > want || got < want && !ambiguous {
					t.Fatalf("key %x: got block %d (ambiguous: %t), want %d", key, got, ambiguous, want)
				}
				extraReads += want - got
			}
			for i, want := range extents {
				if offset, size := x.extent(i); [2]uint64{offset, size} != want {
					t.Fatalf("block %d: got offset %d and size %d, want %v", i, offset, size, want)
				}
			}
			perBlock, extra := float64(x.bytes())/float64(len(limits)), float64(extraReads)/keys
			if t.Logf("%.2f bytes per block, %.4f extra reads", perBlock, extra); perBlock > c.bytesPerBlock || extra > c.maxExtraReads {
				t.Errorf("want at most %v bytes per block and %v extra reads per search", c.bytesPerBlock, c.maxExtraReads)
			}
		})
	}
}
