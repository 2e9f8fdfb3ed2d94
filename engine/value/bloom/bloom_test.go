package bloom

import (
	"bytes"
	"fmt"
	"math"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// TestSizes freezes how large filters are: replicas have to agree on it, and RedisBloom has the same.
func TestSizes(t *testing.T) {
	for _, x := range []struct {
		capacity uint64
		rate     float64
		bytes    uint64
		hashes   uint32
	}{{100, 0.01 / 2, 144, 8}, {1000, 0.01, 1200, 7}, {1_000_000, 0.001, 1797200, 10}, {1, 0.9, 8, 1}, {1, 1e-300, 184, 997}} {
		p, ok := newPart(x.capacity, x.rate)
		if !ok || p.Bytes != x.bytes || p.Hashes != x.hashes {
			t.Errorf("%d items with %g: %+v", x.capacity, x.rate, p)
		}
	}

}

// TestErrorRates: no item is missed, and of others no more are found than promised.
func TestErrorRates(t *testing.T) {
	n := long.Or(1_000_000, 100_000)
	for _, rate := range []float64{0.01, 0.001} {
		for _, options := range []byte{0, NonScaling} {
			m := &Bytes{}
			capacity := uint64(n)
			if options == 0 {
				capacity = 1000 // it grows
			}
			f, err := Create(m, capacity, rate, 2, options)
			if err != nil {
				t.Fatal(err)
			}
			for i := range n {
				if _, err := f.Add(fmt.Append(nil, "item ", i)); err != nil {
					t.Fatal(err)
				}
			}
			if f, err = Open(m); err != nil {
				t.Fatal(err)
			}
			wrong := 0
			for i := range n {
				if !f.Has(fmt.Append(nil, "item ", i)) {
					t.Fatalf("item %d is missing", i)
				}
				if f.Has(fmt.Append(nil, "other ", i)) {
					wrong++
				}
			}
			if got := float64(wrong) / float64(n); got > rate*1.15 {
				t.Errorf("%d parts, promised %g: %g of the others are found", len(f.Parts), rate, got)
			}
			if missed := uint64(n) - f.Items; float64(missed) > 1.15*rate*float64(n) {
				t.Errorf("%d items were taken for others", missed)
			}
		}
	}
}

func TestChunks(t *testing.T) {
	m := &Bytes{}
	f, err := Create(m, 10, 0.01, 3, 0)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 500 {
		if _, err := f.Add(fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	copied := &Bytes{}
	if err := Load(copied, f.Header()); err != nil {
		t.Fatal(err)
	}
	g, err := Open(copied)
	if err != nil {
		t.Fatal(err)
	}
	for number, chunk := f.Chunk(1); number != 0; number, chunk = f.Chunk(number) {
		if err := g.LoadBits(number, chunk); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(*copied, *m) {
		t.Error("the copy differs")
	}
	for at, wrong := range map[int]byte{8: 0, 12: 0, 20: 1, 28: 1, 51: 0xff, 60: 0} {
		header := f.Header()
		header[at] = wrong
		if err := Load(&Bytes{}, header); err != ErrChunk {
			t.Errorf("a header whose byte %d is %d: %v", at, wrong, err)
		}
	}
	full := &Bytes{}
	small, err := Create(full, 2, 0.001, 2, NonScaling)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		if added, err := small.Add([]byte{byte(i)}); !added || err != nil {
			t.Error(added, err)
		}
	}
	if _, err := small.Add([]byte("third")); err != ErrFull {
		t.Errorf("a full filter takes another item: %v", err)
	}
}

func FuzzOpen(f *testing.F) {
	m := &Bytes{}
	if _, err := Create(m, 10, 0.01, 2, 0); err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(*m), []byte("x"))
	f.Fuzz(func(t *testing.T, b, item []byte) {
		m := new(Bytes(bytes.Clone(b)))
		if filter, err := Open(m); err == nil {
			filter.Has(item)
			_, _ = filter.Add(item)
			filter.Chunk(1)
		}
	})
}

func TestRemainder(t *testing.T) {
	for _, n := range []uint64{8, 64, 1152, 1<<32 - 64, 1 << 32} {
		last := math.MaxUint64 / n * n
		for _, x := range []uint64{0, n - 1, n, n + 1, 1 << 63, last - 1, last, math.MaxUint64} {
			if got := barrettMod(x, n, math.MaxUint64/n); got != x%n {
				t.Errorf("%d %% %d is %d, not %d", x, n, x%n, got)
			}
		}
	}
}
