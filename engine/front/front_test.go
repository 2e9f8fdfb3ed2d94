package front

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

func newFront(t testing.TB, hash func([]byte) uint64, slot func([]byte) uint16) *Front {
	t.Helper()
	f, err := New(Options{Reserve: 16 << 30, Hash: hash, Slot: slot})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f
}

func oneSlot([]byte) uint16 { return 77 }

func locate(f *Front, sp *Space, key []byte) Loc {
	return f.Find(sp, f.slotOf(sp, key), f.hash(sp, key), key)
}

func put(t testing.TB, f *Front, sp *Space, key, val []byte) {
	t.Helper()
	l := locate(f, sp, key)
	if err := f.Put(&l, Item{Kind: value.String, Value: val}, 0); err != nil {
		t.Fatal(err)
	}
}

func remove(t testing.TB, f *Front, sp *Space, key []byte) {
	t.Helper()
	l := locate(f, sp, key)
	if err := f.Remove(&l, 0); err != nil {
		t.Fatal(err)
	}
}

func number(i int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(i)) }

func TestOneSlotWithManyKeys(t *testing.T) {
	n := long.Shrink(200_000, 20_000) / raceFactor
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	for i := range n {
		put(t, f, sp, number(i), number(i))
	}
	checkStats(t, f)
	for i := range n {
		if l := locate(f, sp, number(i)); !l.Known() || !bytes.Equal(f.Item(&l).Value, number(i)) {
			t.Fatalf("key %d is missing or has the wrong value", i)
		}
	}
	visited := make([]bool, n)
	last, steps := Position{}, 0
	w := f.BeginView([]*Space{sp})
	for more := true; more; steps++ {
		count := 0
		_, _, more = w.Step(100, func(r Record) {
			i := binary.BigEndian.Uint32(r.Key)
			if visited[i] || r.compare(last) < 0 {
				t.Fatalf("key %d is repeated or out of order", i)
			}
			visited[i], last = true, r.Position
			count++
		})
		if count > 100+maxHomes {
			t.Fatalf("a step returned %d records, want at most %d", count, 100+maxHomes)
		}
	}
	w.End()
	for i := range n {
		if !visited[i] {
			t.Fatalf("the walk missed key %d", i)
		}
		remove(t, f, sp, number(i))
	}
	checkStats(t, f)
	if s := f.Stats(); s.Entries != 0 || s.Live != 0 || s.DirtyKeys != 0 || sp.Len() != 0 {
		t.Fatalf("stats after removing all keys: %+v, want an empty front", s)
	}
}

// With nearly identical hashes, a key that does not fit is rejected, and the stored keys are kept.
func TestEqualHashesLoseNoKey(t *testing.T) {
	f := newFront(t, func(key []byte) uint64 { return uint64(key[3]) % 4 << 46 }, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	stored, rejected := map[int]bool{}, 0
	for i := range 4000 {
		l := locate(f, sp, number(i))
		switch err := f.Put(&l, Item{Kind: value.String, Value: number(i)}, 0); {
		case err == nil:
			stored[i] = true
		case errors.Is(err, errFull):
			rejected++
		default:
			t.Fatal(err)
		}
	}
	if rejected == 0 || len(stored) < 4*400 {
		t.Fatalf("%d keys were stored and %d rejected, want at least 1600 and 1", len(stored), rejected)
	}
	for i := range stored {
		if l := locate(f, sp, number(i)); !l.Known() || !bytes.Equal(f.Item(&l).Value, number(i)) {
			t.Fatalf("key %d is missing or has the wrong value", i)
		}
	}
}

// Deletions may free the slab that is being compacted, and its addresses may then be reused.
func TestSlabFreedDuringCompaction(t *testing.T) {
	f := newFront(t, strongHash, modelSlot)
	sp := f.AddSpace(0, nil, 0)
	const n = 6000
	for i := range n {
		put(t, f, sp, number(i), make([]byte, 100))
	}
	for i := range n {
		if i%4 != 0 {
			remove(t, f, sp, number(i))
		}
	}
	for f.compactSlab < 0 {
		if !f.Compact(1) {
			t.Fatal("nothing to compact")
		}
	}
	for i := 0; i < n; i += 4 {
		remove(t, f, sp, number(i))
	}
	for i := range 50 {
		put(t, f, sp, number(i), make([]byte, 40_000))
	}
	for range 100 {
		f.Compact(1000)
	}
	checkStats(t, f)
	for i := range 50 {
		if l := locate(f, sp, number(i)); !l.Known() || len(f.Item(&l).Value) != 40_000 {
			t.Fatalf("key %d is missing or has the wrong length", i)
		}
	}
}

// A step of a walk copies a bounded number of bytes under the lock, however large values are.
func TestStepIsBoundedInBytes(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	const n, size = 100, 300 << 10
	for i := range n {
		put(t, f, sp, number(i), make([]byte, size))
	}
	w := f.BeginCheckpoint()
	total := 0
	for more := true; more; {
		bytes := 0
		_, _, more = w.Step(1000, func(r Record) { bytes += len(r.Value); total++ })
		if bytes > stepBytes+size {
			t.Fatalf("a step returned %d bytes, want at most %d", bytes, stepBytes+size)
		}
		put(t, f, sp, number(total%n), make([]byte, 10)) // some before the cursor, some after
	}
	if total != n {
		t.Fatalf("%d records, want %d", total, n)
	}
	w.End()
}

// A range may start at any hash, because segment boundaries can change between two uses of a cursor.
func TestRangeStartsInsideSegment(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	const n = 200
	var hashes []uint64
	for i := range n {
		put(t, f, sp, number(i), nil)
		hashes = append(hashes, strongHash(number(i)))
	}
	slices.Sort(hashes)
	for i, from := range hashes {
		var got []uint64
		for to := (Position{Slot: oneSlot(nil), Hash: from}); to.Slot == oneSlot(nil); {
			to = f.Range(sp, to.Slot, to.Hash, 1, func(r Record) { got = append(got, r.Hash) })
		}
		if !slices.Equal(got, hashes[i:]) {
			t.Fatalf("range from hash %d: got %d keys, want %d", i, len(got), n-i)
		}
	}
}

// Iteration over the slots skips exactly the pages that were never allocated.
func TestNextAllocatedSlotSkipsUnusedPages(t *testing.T) {
	f := newFront(t, strongHash, func(key []byte) uint16 { return binary.BigEndian.Uint16(key[2:]) })
	sp := f.AddSpace(0, nil, 0)
	if got := sp.nextAllocatedSlot(0); got != Slots {
		t.Errorf("nextAllocatedSlot(0) of an empty namespace = %d, want %d", got, Slots)
	}
	for _, slot := range []int{300, Slots - 1} {
		put(t, f, sp, number(slot), nil)
	}
	const last = Slots - pageSlots
	for from, want := range map[uint16]uint16{0: pageSlots, pageSlots: pageSlots, 511: 511, 512: last, last - 1: last, Slots - 1: Slots - 1} {
		if got := sp.nextAllocatedSlot(from); got != want {
			t.Errorf("nextAllocatedSlot(%d) = %d, want %d", from, got, want)
		}
	}
}

// A view keeps its contents across Clear, and all memory is freed after the view ends.
func TestViewSurvivesClear(t *testing.T) {
	f := newFront(t, strongHash, modelSlot)
	sp := f.AddSpace(0, nil, 0)
	const n = 2000
	for i := range n {
		put(t, f, sp, number(i), number(i))
	}
	w := f.BeginView([]*Space{sp})
	count := 0
	emit := func(r Record) {
		if !bytes.Equal(r.Value, r.Key) {
			t.Fatalf("key %x has value %x, want a copy of the key", r.Key, r.Value)
		}
		count++
	}
	w.Step(10, emit)
	f.Clear()
	sp = f.AddSpace(0, nil, 0)
	for i := range n {
		put(t, f, sp, number(i), []byte("new"))
	}
	for more := true; more; {
		f.Free(100)
		_, _, more = w.Step(10, emit)
	}
	if count != n {
		t.Fatalf("the view has %d keys, want %d", count, n)
	}
	w.End()
	f.Clear()
	for f.Free(100) {
	}
	if s := f.Stats(); s.Entries != 0 || s.Live != 0 || s.DirtyBytes != 0 || s.Doomed != 0 {
		t.Fatalf("stats after Clear and Free: %+v, want an empty front", s)
	}
}

// While value sizes drift randomly, compaction keeps resident memory close to live memory.
func TestResidentStaysNearLive(t *testing.T) {
	f := newFront(t, strongHash, func(key []byte) uint16 { return uint16(strongHash(key)) % 128 })
	sp := f.AddSpace(0, nil, 0)
	r := rand.New(rand.NewPCG(1, 2))
	n := long.Shrink(100_000, 25_000) / raceFactor
	// Each phase has a scale of its own, so that every size class fills and empties in turn.
	for phase, scale := range long.Or([]int{600, 100, 1500, 40, 3000, 250}, []int{600, 100}) {
		for range n * 2 {
			key := number(r.IntN(n))
			if l := locate(f, sp, key); r.IntN(4) == 0 {
				if l.Known() {
					remove(t, f, sp, key)
				}
			} else {
				put(t, f, sp, key, make([]byte, r.IntN(scale)))
			}
			if f.Wasteful() && r.IntN(20) == 0 {
				f.Compact(256)
			}
		}
		steps := compactFully(t, f)
		s := f.Stats()
		ratio := float64(s.Resident) / float64(s.Live)
		t.Logf("phase %d: live %d MB, resident %d MB, %.3f, %d more steps", phase, s.Live>>20, s.Resident>>20, ratio, steps)
		if s.Resident > s.Live+s.Live/10+3<<20 { // allows one partly filled slab per size class
			t.Errorf("phase %d: resident memory is %.3f times live memory, want at most 1.1 times plus 3 MB", phase, ratio)
		}
	}
	checkStats(t, f)
}

// compactFully compacts until no work is left. It needs several attempts, because each samples only some of the slabs.
func compactFully(t *testing.T, f *Front) (steps int) {
	for idle := 0; f.Wasteful() && idle < 200; steps++ {
		if !f.Compact(256) {
			idle++
		}
		if steps > 100_000 {
			t.Fatal("compaction does not terminate")
		}
	}
	return steps
}

// Compaction terminates while a walk retains old versions.
func TestCompactionTerminatesDuringWalk(t *testing.T) {
	f := newFront(t, strongHash, modelSlot)
	sp := f.AddSpace(0, nil, 0)
	const n = 20_000
	for i := range n {
		put(t, f, sp, number(i), make([]byte, 100))
	}
	w := f.BeginView([]*Space{sp})
	for i := range n {
		put(t, f, sp, number(i), make([]byte, 300))
	}
	for i := range n {
		if i%10 != 0 {
			remove(t, f, sp, number(i))
		}
	}
	for i := 0; f.Wasteful() && f.Compact(100); i++ {
		if i > 10_000 {
			t.Fatal("compaction does not terminate")
		}
	}
	w.End()
	compactFully(t, f)
	if s := f.Stats(); s.Resident-s.Live > s.Live/12+2<<20 {
		t.Fatalf("%d bytes are resident for %d live bytes, want an excess of at most a twelfth plus 2 MB", s.Resident, s.Live)
	}
}

// Blocks of all sizes never overlap, and keep their contents while blocks are allocated, resized and released.
func TestArenaBlocksKeepTheirBytes(t *testing.T) {
	a, err := newArena(4<<30, "")
	if err != nil {
		t.Fatal(err)
	}
	defer a.close()
	type block struct {
		r    Ref
		n    int
		fill byte
	}
	var blocks []block
	r := rand.New(rand.NewPCG(3, 4))
	check := func(b block) {
		p := a.bytes(b.r, b.n)
		if want := bytes.Repeat([]byte{b.fill}, b.n); !bytes.Equal(p, want) {
			t.Fatalf("a block of %d bytes changed", b.n)
		}
	}
	for i := range 30_000 {
		switch k := r.IntN(10); {
		case k < 5 || len(blocks) == 0:
			n := 12 + r.IntN(1<<r.IntN(18))
			ref, err := a.alloc(n)
			if err != nil {
				t.Fatal(err)
			}
			b := block{ref, n, byte(i) | 1}
			copy(a.bytes(b.r, b.n), bytes.Repeat([]byte{b.fill}, n))
			blocks = append(blocks, b)
		case k < 7:
			b := &blocks[r.IntN(len(blocks))]
			check(*b)
			if n := b.n/2 + r.IntN(b.n); a.resizeLarge(b.r, n) {
				for j := b.n; j < n; j++ {
					a.bytes(b.r, n)[j] = b.fill
				}
				b.n = n
			}
			check(*b)
		default:
			j := r.IntN(len(blocks))
			check(blocks[j])
			a.release(blocks[j].r)
			blocks[j] = blocks[len(blocks)-1]
			blocks = blocks[:len(blocks)-1]
		}
	}
	for _, b := range blocks {
		check(b)
		a.release(b.r)
	}
	if a.live != 0 {
		t.Fatalf("%d bytes are live after releasing all blocks, want 0", a.live)
	}
}

func TestSlotAtCountsKeys(t *testing.T) {
	f := newFront(t, strongHash, modelSlot)
	sp := f.AddSpace(0, nil, 0)
	for i := range 100 {
		put(t, f, sp, number(i), nil)
	}
	slots := map[uint16]map[int64]bool{}
	for i := range int64(100) {
		slot, at := sp.SlotAt(i)
		if slots[slot] == nil {
			slots[slot] = map[int64]bool{}
		}
		slots[slot][at] = true
	}
	for slot, at := range slots {
		if uint32(len(at)) != sp.SlotLen(slot) {
			t.Errorf("slot %d: got %d distinct indexes, want %d", slot, len(at), sp.SlotLen(slot))
		}
	}
}

func BenchmarkPutNew(b *testing.B) {
	f := newFront(b, strongHash, func(key []byte) uint16 { return uint16(strongHash(key) % Slots) })
	sp := f.AddSpace(0, nil, 0)
	val := make([]byte, 64)
	for i := 0; b.Loop(); i++ {
		put(b, f, sp, fmt.Appendf(nil, "%011d", i), val)
	}
	s := f.Stats()
	b.ReportMetric(float64(s.Live)/float64(s.Entries), "bytes/key")
}

// Entries that were inserted before Reserve are still found, and are walked in order with the later ones.
func TestReserveKeepsExistingEntries(t *testing.T) {
	for _, existing := range []int{0, 1, 300, 1200} {
		f := newFront(t, strongHash, oneSlot)
		sp := f.AddSpace(0, nil, 0)
		for i := range existing {
			put(t, f, sp, number(i), number(i))
		}
		const n = 2000
		if err := f.Reserve(sp, 77, n); err != nil {
			t.Fatal(err)
		}
		checkStats(t, f)
		for i := existing; i < n; i++ {
			put(t, f, sp, number(i), number(i))
		}
		checkStats(t, f)
		w, last, count := f.BeginView([]*Space{sp}), Position{}, 0
		for more := true; more; {
			_, _, more = w.Step(100, func(r Record) {
				if l := locate(f, sp, r.Key); r.compare(last) < 0 || !l.Known() || !bytes.Equal(f.Item(&l).Value, r.Key) {
					t.Fatalf("%d existing entries: key %x is missing or out of order", existing, r.Key)
				}
				last = r.Position
				count++
			})
		}
		if w.End(); count != n {
			t.Errorf("%d existing entries: walked %d keys, want %d", existing, count, n)
		}
	}
}

// Some arm64 kernels have pages of 16 or 64 KB.
func TestLargePagesAreChargedInFull(t *testing.T) {
	defer func(size int64) { pageSize = size }(pageSize)
	for size, want := range map[int64]int64{16 << 10: 48 << 10, 64 << 10: 64 << 10} {
		pageSize = size
		a, err := newArena(1<<30, "")
		if err != nil {
			t.Fatal(err)
		}
		defer a.close()
		if _, err := a.alloc(33 << 10); err != nil || a.resident.Load() != want {
			t.Errorf("pages of %d bytes: %d bytes are resident, %v; want %d", size, a.resident.Load(), err, want)
		}
		if got, want := EntryBytes(1, 33<<10, 0), int64(36<<10+cellShare); got != want {
			t.Errorf("pages of %d bytes: EntryBytes = %d, want %d on every machine", size, got, want)
		}
	}
}
