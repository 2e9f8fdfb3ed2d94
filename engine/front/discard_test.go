package front

import (
	"bytes"
	"testing"
)

// Freed ranges are not allocated until their pages have been discarded. Afterwards they are zeroed and reusable.
func TestFreedRangesAreReusedOnlyAfterDiscard(t *testing.T) {
	f := newFront(t, strongHash, oneSlot)
	sp := f.AddSpace(0, nil, 0)
	const n = 200
	size := func(i int) int { return 100 + i%3*40_000 } // both slab blocks and large blocks
	fill := func(pattern byte) {
		t.Helper()
		for i := range n {
			put(t, f, sp, number(i), bytes.Repeat([]byte{pattern}, size(i)))
		}
	}
	check := func(pattern byte) {
		t.Helper()
		for i := range n {
			if l := locate(f, sp, number(i)); !l.Known() || !bytes.Equal(f.Item(&l).Value, bytes.Repeat([]byte{pattern}, size(i))) {
				t.Fatalf("key %d is missing or has the wrong value", i)
			}
		}
	}
	clearAll := func() {
		t.Helper()
		for i := range n {
			remove(t, f, sp, number(i))
		}
	}
	fill('a')
	clearAll()
	freed := f.Freed()
	if len(freed) < n/3 {
		t.Fatalf("%d ranges were freed, want at least %d", len(freed), n/3)
	}
	fill('b')
	empty := f.Discard(freed)
	if len(empty) != len(freed) {
		t.Errorf("Discard returned %d ranges, want %d", len(empty), len(freed))
	}
	check('b')
	for _, r := range empty {
		if b := f.arena.mem[r.at : r.at+r.size]; !bytes.Equal(b, make([]byte, len(b))) {
			t.Fatalf("the range at %d is not zeroed", r.at)
		}
	}
	f.Reuse(empty)
	clearAll()
	top := f.arena.top
	for _, pattern := range []byte("cdef") { // without Discard in between, recently freed ranges must be reused
		fill(pattern)
		check(pattern)
		clearAll()
	}
	if f.arena.top != top {
		t.Errorf("the used address space grew by %d bytes, want 0", f.arena.top-top)
	}
	checkStats(t, f)
}

// A closed front must not touch its former address range, which may have been mapped again.
func TestCloseDuringDiscard(t *testing.T) {
	for range 20 {
		f, err := New(Options{Reserve: 1 << 30, Hash: strongHash, Slot: oneSlot})
		if err != nil {
			t.Fatal(err)
		}
		sp := f.AddSpace(0, nil, 0)
		put(t, f, sp, number(1), make([]byte, 8<<20))
		remove(t, f, sp, number(1))
		freed, done := f.Freed(), make(chan int)
		go func() { done <- len(f.Discard(freed)) }()
		if err := f.Close(); err != nil {
			t.Error(err)
		}
		if n := <-done; n > len(freed) {
			t.Errorf("Discard returned %d ranges, want at most %d", n, len(freed))
		}
		if left := f.Discard(freed); len(left) != 0 {
			t.Errorf("Discard returned %d ranges after Close, want 0", len(left))
		}
	}
}

func TestOverwritesOfLargeValuesReuseResidentPages(t *testing.T) {
	a, err := newArena(1<<30, "")
	if err != nil {
		t.Fatal(err)
	}
	defer a.close()
	f := &Front{arena: a}
	allocate := func(n int) Ref {
		r, err := a.alloc(n)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	const large, smaller = 1 << 20, 600 << 10
	data := allocate(retainedDivisor * maxRetainedBytes) // its pages are never touched
	var values []Ref
	for range 8 {
		r := allocate(large)
		copy(a.bytes(r, large), bytes.Repeat([]byte{'a'}, large))
		values = append(values, r)
	}
	for _, r := range values {
		a.release(r)
	}
	f.Reuse(f.Discard(f.Freed()))
	if a.freedBytes == 0 || a.freedBytes > maxRetainedBytes {
		t.Fatalf("%d bytes are retained, want 1 to %d", a.freedBytes, maxRetainedBytes)
	}

	r := allocate(smaller)
	if b := a.bytes(r, large); b[0] != 'a' || b[large-1] != 0 {
		t.Errorf("the range begins with %q and ends with %q, want the block's pages to be kept and the rest discarded", b[0], b[large-1])
	}
	a.release(r)
	a.release(data)
	for freed := f.Freed(); len(freed) > 0; freed = f.Freed() {
		f.Reuse(f.Discard(freed))
	}
	if a.freedBytes != 0 {
		t.Errorf("an empty arena retains %d bytes", a.freedBytes)
	}
}
