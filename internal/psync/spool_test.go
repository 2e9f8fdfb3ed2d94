package psync

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"
	"time"
)

// TestSpool: what is written is read in the same order, while there is room for little of it, and nothing stays on the disk.
func TestSpool(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	all := make([]byte, 1<<20)
	for i := range all {
		all[i] = byte(rng.Uint32())
	}
	dir := t.TempDir()
	s := newSpool(dir, 3000, 1000)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for left := all; len(left) > 0; {
			n := min(1+rng.IntN(2500), len(left))
			if err := s.write(t.Context(), left[:n], time.Minute); err != nil {
				t.Error(err)
			}
			left = left[n:]
		}
		s.finish(io.ErrClosedPipe)
	}()
	got, err := io.ReadAll(s)
	<-ended
	if !errors.Is(err, io.ErrClosedPipe) || !bytes.Equal(got, all) {
		t.Errorf("%d of %d bytes came out, %v", len(got), len(all), err)
	}
	s.close()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("%v is left, %v", left, err)
	}
}

// TestFullSpool: who writes waits for who reads, until it is told to end.
func TestFullSpool(t *testing.T) {
	s := newSpool(t.TempDir(), 2000, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	full := make(chan error)
	go func() {
		for {
			if err := s.write(ctx, make([]byte, 1000), time.Minute); err != nil {
				full <- err
				return
			}
			if len(s.files) == cap(s.files) {
				cancel() // the next one finds no room
			}
		}
	}()
	if err := <-full; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	s.size = s.segmentSize
	if err := s.write(t.Context(), []byte("x"), time.Millisecond); !errors.Is(err, errSpoolFull) {
		t.Error(err)
	}
	s.finish(io.EOF)
	s.close()
}

func TestArrivals(t *testing.T) {
	var a arrivals
	if _, known := a.timeOf(1); known {
		t.Error("nothing has come yet")
	}
	begun := time.Unix(1e9, 0)
	const all = 3 * maxArrivals
	for i := range all {
		a.add(uint64(10*i+10), begun.Add(time.Duration(i)*arrivalResolution))
	}
	if n := len(a.mu.list); n > maxArrivals {
		t.Errorf("%d moments are kept", n)
	}
	for _, i := range []int{0, 1000, maxArrivals, all - 1} {
		at, known := a.timeOf(uint64(10*i + 1))
		if off := at.Sub(begun) - time.Duration(i)*arrivalResolution; !known || off < 0 || off > 32*arrivalResolution {
			t.Errorf("%d came %s too late, %v", i, off, known)
		}
	}
	if _, known := a.timeOf(10*all + 1); known {
		t.Error("it has not come yet")
	}
}
