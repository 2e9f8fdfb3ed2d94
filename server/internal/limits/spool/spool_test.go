package spool

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func newTestPool(t *testing.T, memoryBlocks, diskBlocks int64) *Pool {
	p := NewPool(t.TempDir())
	p.SetLimits(memoryBlocks*BlockSize, diskBlocks*BlockSize)
	t.Cleanup(p.Close)
	return p
}

func contents(t *testing.T, b *Buffer) (all []byte) {
	t.Helper()
	if err := b.Each(func(data []byte) { all = append(all, data...) }); err != nil {
		t.Fatal(err)
	}
	return all
}

// TestBuffersMatchModel checks that blocks are never reused while a buffer or a clone refers to them.
func TestBuffersMatchModel(t *testing.T) {
	p := newTestPool(t, 3, 1000)
	source := rand.NewChaCha8([32]byte{})
	random := rand.New(source)
	size := func(limit int) int { // often on a block boundary
		n := random.IntN(limit + 1)
		return n - n%BlockSize*random.IntN(2)
	}
	type clone struct {
		buffer *Buffer
		want   []byte
	}
	var clones []clone
	for round := range 60 {
		b, want := p.NewBuffer(), []byte(nil)
		for range 4 {
			data := make([]byte, size(2*BlockSize))
			_, _ = source.Read(data)
			if n, err := b.Write(data); err != nil || n != len(data) {
				t.Fatalf("wrote %d of %d bytes: %v", n, len(data), err)
			}
			want = append(want, data...)
			if n := size(len(want)); random.IntN(4) == 0 {
				b.Truncate(n)
				want = want[:n]
			} else if random.IntN(4) == 0 {
				b.Discard(n)
				want = want[n:]
			}
		}
		to := size(len(want))
		from := size(to)
		clones = append(clones, clone{b.Slice(from, to).Clone(), want[from:to]})
		b.Release()
		if round%7 == 0 {
			p.Trim()
		}
		for len(clones) > 5 || round == 59 && len(clones) > 0 {
			if got := contents(t, clones[0].buffer); !bytes.Equal(got, clones[0].want) {
				t.Fatalf("round %d: a clone has %d wrong bytes, want %d", round, len(got), len(clones[0].want))
			}
			clones[0].buffer.Release()
			clones = clones[1:]
		}
		if p.InMemory() > 3*BlockSize {
			t.Fatalf("%d bytes are in memory", p.InMemory())
		}
	}
	if p.Trim(); p.InMemory() != 0 || p.OnDisk() != 0 || p.NeedsTrim() {
		t.Errorf("%d bytes remain in memory and %d on disk; needs trim: %t", p.InMemory(), p.OnDisk(), p.NeedsTrim())
	}
}

func TestLimit(t *testing.T) {
	p := newTestPool(t, 1, 2)
	b := p.NewBuffer()
	if n, err := b.Write(make([]byte, 4*BlockSize)); n != 3*BlockSize || b.Len() != n || !errors.Is(err, ErrLimit) {
		t.Errorf("wrote %d bytes, have %d: %v", n, b.Len(), err)
	}
	if names, err := os.ReadDir(p.dir); err != nil || len(names) > 0 {
		t.Errorf("the directory has %v (%v)", names, err)
	}
	b.Release()
	if _, err := b.Write(make([]byte, 3*BlockSize)); err != nil {
		t.Errorf("after a release: %v", err)
	}
	b.Release()
}

func TestUnusableDirectory(t *testing.T) {
	p := NewPool(filepath.Join(t.TempDir(), "missing"))
	p.SetLimits(0, BlockSize)
	if _, err := p.NewBuffer().Write([]byte("x")); !errors.Is(err, os.ErrNotExist) || p.OnDisk() != 0 {
		t.Errorf("got %v with %d bytes on disk", err, p.OnDisk())
	}
}

func TestAbandonedBufferIsCollected(t *testing.T) {
	p := newTestPool(t, 1, 1)
	if _, err := p.NewBuffer().Write(make([]byte, 2*BlockSize)); err != nil {
		t.Fatal(err)
	}
	for i := 0; p.InMemory()+p.OnDisk() > 0; i++ {
		if i == 10_000 {
			t.Fatalf("%d bytes remain in memory and %d on disk", p.InMemory(), p.OnDisk())
		}
		runtime.GC()
	}
}
