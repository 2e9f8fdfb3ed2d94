package raftfsm

import (
	"slices"
	"testing"
	"time"
)

func newGate(submit func(sealedBatch)) *gate {
	start := time.Now()
	return &gate{submit: submit, now: func() time.Duration { return time.Since(start) }}
}

// TestGateSubmitsBatchesInRounds checks that queued batches are submitted together once the previous round commits or
// is found to be stuck, and that only a queued batch can be recalled.
func TestGateSubmitsBatchesInRounds(t *testing.T) {
	var submitted []uint64
	g := newGate(func(s sealedBatch) { submitted = append(submitted, s.number) })
	want := func(numbers ...uint64) {
		t.Helper()
		if !slices.Equal(submitted, numbers) {
			t.Fatalf("submitted %v, want %v", submitted, numbers)
		}
	}
	for n := range uint64(4) {
		g.enqueue(sealedBatch{number: n}, nil)
	}
	want(0)
	if g.recall(0) {
		t.Fatal("a submitted batch was recalled")
	}
	if !g.recall(2) || g.recall(2) {
		t.Fatal("a queued batch must be recallable exactly once")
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
