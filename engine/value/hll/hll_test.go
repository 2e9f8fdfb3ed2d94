package hll

import (
	"bytes"
	"errors"
	"testing"
)

func TestSelfTest(t *testing.T) {
	if err := SelfTest(); err != nil {
		t.Error(err)
	}
}

// FuzzSketch: whatever a string holds, nothing panics, and what can be counted can be added to.
func FuzzSketch(f *testing.F) {
	f.Add(New(), []byte("a"))
	s := Sketch{Bytes: New()}
	for i := range 200 {
		if _, err := s.Raise(Place([]byte{byte(i)})); err != nil {
			f.Fatal(err)
		}
	}
	f.Add(bytes.Clone(s.Bytes), []byte("b"))
	f.Add(append(New(), 0x80, 0xff, 0x7f), []byte("c"))
	if err := s.MakeDense(); err != nil {
		f.Fatal(err)
	}
	f.Add(s.Bytes, []byte("d"))
	f.Fuzz(func(t *testing.T, b, element []byte) {
		if !Is(b) {
			return
		}
		Runs(append(New(), b...))
		Outdate(b)
		before, damaged := Count(b)
		register, run := Place(element)
		for _, ascending := range []bool{false, true} {
			s := Sketch{Bytes: bytes.Clone(b), Ascending: ascending}
			_, err := s.Raise(register, run)
			if damaged != nil {
				continue
			}
			after, again := Count(s.Bytes)
			if err != nil || again != nil || after+1 < before {
				t.Fatalf("%v, %v: %d elements, then %d", err, again, before, after)
			}
			if raised, err := s.Raise(register, run); raised || err != nil {
				t.Fatalf("a second time: %v, %v", raised, err)
			}
		}
	})
}

func TestMergeDenseTakesMaximums(t *testing.T) {
	a, b := Sketch{Bytes: New()}, Sketch{Bytes: New()}
	if err := errors.Join(a.MakeDense(), b.MakeDense()); err != nil {
		t.Fatal(err)
	}
	var want Registers
	for i := range registers { // every pair of values, at several positions in a group
		pair := (i + i>>12*5) % 4096
		x, y := uint8(pair%64), uint8(pair/64)
		Put(a.Bytes, i, x)
		Put(b.Bytes, i, y)
		want[i] = max(x, y)
	}
	MergeDense(a.Bytes, b.Bytes)
	var raised Registers
	for i, run := range want.Raised {
		raised[i] = run
	}
	for i := range registers {
		if got := Get(a.Bytes, i); got != want[i] || raised[i] != want[i] {
			t.Fatalf("register %d is %d after MergeDense and %d by Raised, want %d", i, got, raised[i], want[i])
		}
	}
}
