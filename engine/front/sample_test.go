package front

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// A full cycle from any cursor visits every live entry once, or every entry with a TTL if requested. It never visits tombstones or other
// namespaces.
func TestSampleVisitsEveryEntryOnce(t *testing.T) {
	for name, slot := range map[string]func([]byte) uint16{"one slot": oneSlot, "many": modelSlot, "spread": func(k []byte) uint16 { return uint16(strongHash(k)) % Slots }} {
		t.Run(name, func(t *testing.T) {
			f := newFront(t, strongHash, slot)
			sp, other := f.AddSpace(0, nil, 0), f.AddSpace(1, nil, 0)
			rng := rand.New(rand.NewPCG(1, 2))
			for _, n := range []int{0, 1, 7, 300, 5000 / raceFactor} {
				for i := range n {
					l := locate(f, sp, number(i))
					it := Item{Kind: value.String, Value: bytes.Repeat([]byte{1}, i%50), Expire: int64(i % 3)}
					if err := f.Put(&l, it, FreshUse(uint32(i))); err != nil {
						t.Fatal(err)
					}
					put(t, f, other, append(number(i), 'x'), nil)
				}
				for i := 0; i < n; i += 5 {
					remove(t, f, sp, number(i))
				}
				for range 20 {
					for _, timed := range []bool{false, true} {
						visited := map[string]bool{}
						start := f.RandomPlace(sp, rng.Uint64(), rng.Uint64())
						f.SampleFrom(sp, start, 1<<30, 1<<30, timed, func(s Sampled) {
							if visited[string(s.Key)] {
								t.Fatalf("key %x was sampled twice", s.Key)
							}
							visited[string(s.Key)] = true
							l := locate(f, sp, s.Key)
							if it := f.Item(&l); s.Expire != it.Expire || s.Use != f.Recency(&l) || s.Bytes != EntryBytes(len(s.Key), len(it.Value), it.Expire) {
								t.Fatalf("key %x: the sample %+v does not match the entry", s.Key, s)
							}
						})
						if want := sp.Len(); !timed && int64(len(visited)) != want || timed && int64(len(visited)) != sp.Timed() {
							t.Fatalf("%d keys, %d with a TTL: a sample (TTL only: %t) visited %d", want, sp.Timed(), timed, len(visited))
						}
					}
				}
				for i := range n {
					if l := locate(f, sp, number(i)); l.Known() {
						remove(t, f, sp, number(i))
					}
				}
			}
		})
	}
}

// Small samples that each resume at the previous cursor miss no entry.
func TestSampleResumesAtCursor(t *testing.T) {
	f := newFront(t, strongHash, func(k []byte) uint16 { return uint16(k[3]%3) * 5000 })
	sp := f.AddSpace(0, nil, 0)
	const n = 3000
	for i := range n {
		put(t, f, sp, number(i), nil)
	}
	visited, total := map[string]bool{}, 0
	var at Place
	for range n/7 + 1 {
		at = f.SampleFrom(sp, at, 7, 1000, false, func(s Sampled) { visited[string(s.Key)] = true; total++ })
	}
	if len(visited) != n || total != 7*(n/7+1) {
		t.Errorf("%d visits covered %d of %d keys", total, len(visited), n)
	}
	sampled := 0
	f.SampleFrom(sp, at, 5, 40, true, func(Sampled) { sampled++ })
	if sampled != 0 {
		t.Errorf("sampled %d keys with a TTL, want 0", sampled)
	}
}

// Small samples from random cursors visit all keys about equally often.
func TestRandomSamplesAreUniform(t *testing.T) {
	for _, n := range []int{50, long.Or(20_000, 5_000)} {
		f := newFront(t, strongHash, func(k []byte) uint16 { return uint16(strongHash(k)>>20) % Slots })
		sp := f.AddSpace(0, nil, 0)
		for i := range n {
			put(t, f, sp, fmt.Appendf(nil, "k%d", i), nil)
		}
		visited := map[string]int{}
		rng := rand.New(rand.NewPCG(3, 4))
		const visitsPerKey = 200
		for range visitsPerKey * n / 5 {
			f.SampleFrom(sp, f.RandomPlace(sp, rng.Uint64(), rng.Uint64()), 5, 10, false, func(s Sampled) { visited[string(s.Key)]++ })
		}
		rare := 0
		for i := range n {
			if visited[fmt.Sprintf("k%d", i)] < visitsPerKey/10 {
				rare++
			}
		}
		if rare > n/100 {
			t.Errorf("%d of %d keys were sampled less than a tenth as often as expected", rare, n)
		}
	}
}

// Returning counts tombstones, and the old versions that are saved for a walk.
func TestReturning(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	put(t, f, sp, []byte("a"), make([]byte, 1000))
	w := f.BeginCheckpoint()
	before := f.Live()
	remove(t, f, sp, []byte("a"))
	tombstone := int64(blockSize(entryHeader + 1))
	if got := f.Returning(); got != f.Live()-before+int64(blockSize(entryHeader+8+1+1000)) {
		t.Errorf("Returning() = %d, with %d live bytes now and %d before the removal", got, f.Live(), before)
	}
	if got := f.Stats().Tombstones; got != tombstone {
		t.Errorf("%d bytes of tombstones, want %d", got, tombstone)
	}
	for more := true; more; {
		_, _, more = w.Step(1000, func(Record) {})
	}
	for w.Settle(true, 1<<20) {
	}
	if got := f.Returning(); got != tombstone {
		t.Errorf("Returning() = %d after the checkpoint, want %d", got, tombstone)
	}
}

// Dropping a tombstone costs more than cleaning a live entry, so a step settles fewer tombstones.
func TestSettlingTombstonesTakesMoreSteps(t *testing.T) {
	const n = 1000
	f := newFront(t, strongHash, func(key []byte) uint16 { return binary.BigEndian.Uint16(key[2:]) })
	sp := f.AddSpace(0, nil, 0)
	settle := func() (steps int) {
		w := f.BeginCheckpoint()
		for more := true; more; {
			_, _, more = w.Step(1000, func(Record) {})
		}
		for w.Settle(true, 100) {
			steps++
		}
		return steps
	}
	for i := range n {
		put(t, f, sp, number(i), []byte("v"))
	}
	liveSteps := settle()
	for i := range n {
		remove(t, f, sp, number(i))
	}
	if tombstones := f.Stats().Tombstones; tombstones == 0 {
		t.Fatal("there are no tombstones")
	}
	if tombstoneSteps := settle(); tombstoneSteps < liveSteps*2 || f.Stats().Entries != 0 {
		t.Errorf("%d steps for %d tombstones, %d for as many live entries, %d entries left; want at least twice the steps and no entries", tombstoneSteps, n, liveSteps, f.Stats().Entries)
	}
}
