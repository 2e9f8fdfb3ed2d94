package topk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value/bloom"
)

func TestPackedHeapEqualsDecodedHeap(t *testing.T) {
	for _, k := range []uint32{1, 2, 7, 60} {
		r := rand.New(rand.NewPCG(uint64(k), 1))
		decodedRandom, packedRandom := rand.NewPCG(1, 2), rand.NewPCG(1, 2)
		var decodedStore, packedStore bloom.Bytes
		for _, s := range []*bloom.Bytes{&decodedStore, &packedStore} {
			if _, err := Create(s, k, 40, 3, 0.9); err != nil {
				t.Fatal(err)
			}
		}
		for round := range 1500 {
			decoded, err := Open(&decodedStore)
			if err != nil {
				t.Fatal(err)
			}
			packed, _, err := OpenHeader(&packedStore)
			if err != nil {
				t.Fatal(err)
			}
			for range 1 + r.IntN(3) {
				id, n := r.IntN(1+r.IntN(300)), uint32(r.IntN(4))
				item := []byte(strings.Repeat(fmt.Sprint(id), id%5)) // some are empty
				want, _ := decoded.Add(item, n, decodedRandom.Uint64)
				got, err := packed.Add(item, n, packedRandom.Uint64)
				if err != nil || !bytes.Equal(got, want) || (got == nil) != (want == nil) {
					t.Fatalf("k %d, round %d: %q is expelled (%v), want %q", k, round, got, err, want)
				}
				if packed.Has(item) != decoded.Has(item) || packed.Count(item) != decoded.Count(item) {
					t.Fatalf("k %d, round %d: the answers for %q differ", k, round, item)
				}
			}
			decoded.Save()
			packed.Save()
			packed.Close()
			if !bytes.Equal(packedStore.Part(0, packedStore.Size()), decodedStore.Part(0, decodedStore.Size())) {
				t.Fatalf("k %d, round %d: the stored bytes differ", k, round)
			}
		}
	}
}

// countingStore counts the bytes that are read and written.
type countingStore struct {
	bloom.Bytes
	read, written int
}

func (s *countingStore) Part(from, to int) []byte {
	s.read += to - from
	return s.Bytes.Part(from, to)
}

func (s *countingStore) Write(at int, part []byte) {
	s.written += len(part)
	s.Bytes.Write(at, part)
}

func TestAddTouchesLittleOfALargeList(t *testing.T) {
	const k, few = 1000, 200
	var s countingStore
	random := rand.NewPCG(1, 2).Uint64
	top, err := Create(&s, k, 1<<16, 3, 0.9)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 * k {
		if _, err := top.Add(fmt.Append(nil, "item", i), uint32(10+i), random); err != nil {
			t.Fatal(err)
		}
	}
	top.Save()
	for _, item := range []string{"rare", string(top.Heap[k-1].Item)} {
		s.read, s.written = 0, 0
		packed, _, err := OpenHeader(&s)
		if err == nil {
			_, err = packed.Add([]byte(item), 1, random)
		}
		if err != nil {
			t.Fatal(err)
		}
		if packed.Save(); s.written > few || item == "rare" && s.read > few {
			t.Errorf("adding %q reads %d bytes and writes %d", item, s.read, s.written)
		}
	}
}
