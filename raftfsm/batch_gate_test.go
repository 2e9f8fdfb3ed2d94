package raftfsm

import (
	"slices"
	"testing"
	"time"
)

func newGate(hand func(sealedBatch)) *gate {
	start := time.Now()
	return &gate{submit: hand, now: func() time.Duration { return time.Since(start) }}
}

// TestGate: batches go in rounds; one that waits can be taken back, one that has gone can not.
func TestGate(t *testing.T) {
	var gone []uint64
	g := newGate(func(s sealedBatch) { gone = append(gone, s.number) })
	want := func(numbers ...uint64) {
		t.Helper()
		if !slices.Equal(gone, numbers) {
			t.Fatalf("gone: %v, want %v", gone, numbers)
		}
	}
	for n := range uint64(4) {
		g.enqueue(sealedBatch{number: n}, nil)
	}
	want(0)
	if g.recall(0) {
		t.Fatal("took back what has gone")
	}
	if !g.recall(2) || g.recall(2) {
		t.Fatal("a batch that waits is taken back once")
	}
	g.noteCommitted(1)
	want(0, 1, 3)
	g.enqueue(sealedBatch{number: 2}, nil)
	g.noteCommitted(1)
	want(0, 1, 3)
	g.noteCommitted(1)
	want(0, 1, 3, 2)
	g.enqueue(sealedBatch{number: 5}, nil)
	g.resetIfStuck()
	want(0, 1, 3, 2)
	g.resetIfStuck()
	want(0, 1, 3, 2, 5)
}
