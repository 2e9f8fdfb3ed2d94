package store

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/test/long"
)

// directFixture is a store that uses direct lookups, and a model of its records.
type directFixture struct {
	tb     testing.TB
	store  *Store
	keys   []Lookup // sorted
	values [][]byte // nil if the key is absent
	index  uint64
}

func newDirectFixture(tb testing.TB, o Options, keys int) *directFixture {
	o.Logger = quiet()
	s, err := Open(o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			tb.Error(err)
		}
	})
	s.SetIndexLimit(1 << 30)
	f := &directFixture{tb: tb, store: s, values: make([][]byte, keys)}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range keys {
		p := Position{Namespace: uint32(i % 16 / 15), Slot: uint16(random.IntN(slotCount)), Hash: random.Uint64() >> 16}
		if i%8 == 0 { // a hash tag
			p.Slot = 7
		}
		f.keys = append(f.keys, Lookup{p, fmt.Append(nil, "key:", i)})
	}
	slices.SortFunc(f.keys, Lookup.Compare)
	return f
}

// checkpoint drops the given slots of namespace 0, and calls change for each key. It returns the new value, nil to delete
// the key, and false to leave it alone.
func (f *directFixture) checkpoint(drops []uint16, change func(i int) (value []byte, changed bool)) {
	c, err := f.store.NewCheckpoint()
	if err != nil {
		f.tb.Fatal(err)
	}
	for _, slot := range drops {
		c.DropSlot(0, slot)
	}
	for i, k := range f.keys {
		if k.Position.Namespace == 0 && slices.Contains(drops, k.Position.Slot) {
			f.values[i] = nil
		}
		if value, changed := change(i); changed && err == nil {
			if f.values[i] = value; value == nil {
				err = c.Delete(k.Position, k.Key)
			} else {
				err = c.Set(k.Position, k.Key, value, 0)
			}
		}
	}
	f.index++
	if err == nil {
		err = c.Commit(Meta{Index: f.index})
	}
	if err != nil {
		f.tb.Fatal(err)
	}
}

// verify reads all keys in each way that has direct lookups.
func (f *directFixture) verify() {
	f.tb.Helper()
	f.verifySweep()
	const batch = 50
	for from := 0; from < len(f.keys); from += batch {
		lookups, want := f.keys[from:from+batch], f.values[from:from+batch]
		var positions []Position
		for _, l := range lookups {
			positions = append(positions, l.Position)
		}
		var values [batch][]byte
		var sizes, sizesByPosition [batch]int
		for _, err := range []error{
			f.store.GetBatch(lookups, func(i int, value []byte) error { values[i] = bytes.Clone(value); return nil }),
			f.store.GetHeads(lookups, func(i int, head Head) error { sizes[i] = head.Size; return nil }),
			f.store.HeadsAtEach(positions, func(i int, key []byte, head Head) error {
				if bytes.Equal(key, lookups[i].Key) {
					sizesByPosition[i] = head.Size
				}
				return nil
			}),
		} {
			if err != nil {
				f.tb.Fatal(err)
			}
		}
		for i := range batch {
			if !bytes.Equal(values[i], want[i]) || sizes[i] != len(want[i]) || sizesByPosition[i] != len(want[i]) {
				f.tb.Fatalf("at index %d, %s is %q, with heads of %d and %d bytes; want %q", f.index, lookups[i].Key, values[i], sizes[i], sizesByPosition[i], want[i])
			}
		}
	}
}

// verifySweep looks up all keys with one sweep.
func (f *directFixture) verifySweep() {
	f.tb.Helper()
	sizes := make([]int, len(f.keys))
	request := HeadSweep{
		IsWanted: func(i int, key []byte) bool { return bytes.Equal(key, f.keys[i].Key) },
		OnHead:   func(i int, _ []byte, head Head) error { sizes[i] += head.Size; return nil },
		Pace:     func() {},
	}
	for _, l := range f.keys {
		request.Positions = append(request.Positions, l.Position)
	}
	if err := f.store.SweepHeads(request); err != nil {
		f.tb.Fatal(err)
	}
	for i, want := range f.values {
		if sizes[i] != len(want) {
			f.tb.Fatalf("at index %d, a sweep finds %d bytes for %s, want %d", f.index, sizes[i], f.keys[i].Key, len(want))
		}
	}
}

// A sweep tells keys with the same hash apart, and reads adjacent blocks with one request.
func TestSweepOfCollidingKeys(t *testing.T) {
	const keys = 20_000
	var reads atomic.Int64
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && !isCalledBy(statsCollector) {
			reads.Add(1)
		}
		return nil
	}))
	f := newDirectFixture(t, Options{FS: fs, Dir: "db", HoldCompactions: true}, keys)
	f.checkpoint(nil, func(i int) ([]byte, bool) { return noise(i, 1, 100), true })
	f.verifySweep() // loads the index
	reads.Store(0)
	f.verifySweep()
	if blocks := int64(keys * 100 / blockSize); reads.Load() > blocks/4 {
		t.Errorf("a sweep of %d blocks has made %d reads", blocks, reads.Load())
	}

	f = newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db"}, 1000)
	for i := range f.keys {
		f.keys[i].Position = f.keys[i/4*4].Position
	}
	slices.SortFunc(f.keys, Lookup.Compare)
	for round := range 4 {
		f.checkpoint(nil, func(i int) ([]byte, bool) {
			if i%5 == round {
				return nil, true
			}
			return noise(i, 1, 20+round+10*(i%4)), i%3 >= round
		})
		f.verifySweep()
	}
}

func TestNarrowingAgreesWithPebblesFilters(t *testing.T) {
	const keys = 2000
	for _, size := range []int{positionSize, nodeSize} {
		writer := bloom.FilterPolicy(filterBits).NewWriter(pebble.TableFilter)
		var hashes []uint32
		var lookups []int32
		for i := range 2 * keys {
			prefix := noise(i, 1, size)
			if i < keys {
				writer.AddKey(prefix)
			}
			hashes, lookups = append(hashes, filterHash(prefix)), append(lookups, int32(i))
		}
		kept := narrowByFilter(writer.Finish(nil), hashes, lookups)
		if len(kept) < keys || kept[keys-1] != keys-1 || len(kept) > keys+keys/4 {
			t.Errorf("%d of %d prefixes of %d bytes are kept, want the first %d and few others", len(kept), 2*keys, size, keys)
		}
	}
}

func TestDirectLookupsAgreeWithTheModel(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	const keys = 3000
	rounds := long.Shrink(14, 5)
	f := newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db", TableSize: 32 << 10}, keys)
	random := rand.New(rand.NewPCG(3, 4))
	for round := range rounds {
		var drops []uint16
		if round%4 == 3 {
			drops = []uint16{7, f.keys[keys/2].Position.Slot}
		}
		f.checkpoint(drops, func(i int) ([]byte, bool) {
			if random.IntN(3) == 0 {
				return nil, random.IntN(3) == 0
			}
			return []byte(strings.Repeat(fmt.Sprint(" ", i, "/", round), 1+random.IntN(45))), random.IntN(3) == 0
		})
		if round == 2 { // compactions then keep several versions of a key
			view, err := f.store.View()
			if err != nil {
				t.Fatal(err)
			}
			defer view.Close()
		}
		f.verify()
		f.store.SetIndexLimit(1 + f.store.SetIndexLimit(1<<30)*int64(round%3)/3) // some or all tables lose their parts
		f.verify()
		f.store.SetIndexLimit(1 << 30)
		if round%5 == 4 {
			if err := f.store.Reclaim(context.Background()); err != nil {
				t.Fatal(err)
			}
			f.verify()
		}
	}
	if hits := f.store.direct.hits.Load(); int(hits) < 6*keys*rounds/4 {
		t.Errorf("only %d of %d lookups were direct", hits, 6*keys*rounds)
	}
	if f.store.SetIndexLimit(1<<30) == 0 || f.store.SetIndexLimit(0) != 0 {
		t.Error("the memory of the indexes does not follow its limit")
	}
	f.verify()
}

// The table of a checkpoint has several namespaces and the meta record, so its keys have no common prefix.
func TestDirectLookupsDecideKeysThatShareASlot(t *testing.T) {
	const keys = 3000
	f := newDirectFixture(t, Options{FS: vfs.NewMem(), Dir: "db", HoldCompactions: true}, keys)
	f.checkpoint(nil, func(int) ([]byte, bool) { return make([]byte, 100), true })
	if f.verify(); f.store.direct.hits.Load() != 3*keys {
		t.Errorf("%d of %d lookups were direct", f.store.direct.hits.Load(), 3*keys)
	}
}

func BenchmarkSmallValueLookup(b *testing.B) {
	const keys = 400_000
	f := newDirectFixture(b, Options{Dir: b.TempDir()}, keys)
	noise := rand.NewChaCha8([32]byte{})
	for part := range 7 {
		f.checkpoint(nil, func(i int) ([]byte, bool) {
			value := make([]byte, 100)
			_, _ = noise.Read(value[1:]) // it never fails
			return value, i%7 == part
		})
	}
	for _, limit := range []int64{0, 1 << 30} {
		b.Run(fmt.Sprint("direct=", limit > 0), func(b *testing.B) {
			f.store.SetIndexLimit(limit)
			lookups := make([]Lookup, 8)
			for i := 0; i < b.N; i += len(lookups) {
				for j := range lookups {
					lookups[j] = f.keys[rand.IntN(keys)]
				}
				slices.SortFunc(lookups, Lookup.Compare)
				if err := f.store.GetBatch(lookups, func(int, []byte) error { return nil }); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
