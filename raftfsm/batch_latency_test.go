package raftfsm

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestPipelining: where commits take long, the next round begins a quarter of that time after the one before was stored. Where they are quick, and
// while the leader stores, it waits.
func TestPipelining(t *testing.T) {
	for _, test := range []struct {
		name        string
		sync, trip  time.Duration
		gone, later int // of three batches: while the first is on its way, and a quarter of the way after the second was stored
	}{
		{"near", 300 * time.Microsecond, time.Millisecond, 1, 1},
		{"far", 300 * time.Microsecond, 4 * time.Millisecond, 2, 3},
		{"a sole voter with a slow disk", 8 * time.Millisecond, 0, 1, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var gone []uint64
				g := newGate(func(s sealedBatch) { gone = append(gone, s.number) })
				for range 2 * firstWindow {
					g.enqueue(sealedBatch{}, nil)
					time.Sleep(test.sync)
					g.noteStored(1)
					time.Sleep(test.trip)
					g.noteCommitted(1)
				}
				gone = nil
				g.enqueue(sealedBatch{number: 1}, nil)
				g.enqueue(sealedBatch{number: 2}, nil)
				time.Sleep(test.trip)
				synctest.Wait()
				if !slices.Equal(gone, []uint64{1}) {
					t.Fatalf("%v went while the leader stored the first", gone)
				}
				g.noteStored(1)
				time.Sleep(test.trip/maxRounds + 1)
				synctest.Wait()
				if len(gone) != test.gone {
					t.Fatalf("%v went while the first was on its way, want %d", gone, test.gone)
				}
				g.enqueue(sealedBatch{number: 3}, nil)
				g.noteStored(1)
				time.Sleep(test.trip/maxRounds + 1)
				synctest.Wait()
				if len(gone) != test.later {
					t.Fatalf("%v went after the second was stored, want %d", gone, test.later)
				}
				for range 3 {
					g.noteCommitted(1)
				}
				if !slices.Equal(gone, []uint64{1, 2, 3}) {
					t.Fatalf("gone in the end: %v", gone)
				}
			})
		})
	}
}

// TestOrder: a batch that comes when the next round may begin does not overtake those that wait for it.
func TestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gone []uint64
		now := time.Duration(0)
		g := newGate(func(s sealedBatch) { gone = append(gone, s.number) })
		g.now = func() time.Duration { return now }
		for range 2 * firstWindow {
			g.enqueue(sealedBatch{}, nil)
			g.noteStored(1)
			now += 10 * time.Millisecond
			g.noteCommitted(1)
		}
		gone = nil
		g.enqueue(sealedBatch{number: 1}, nil)
		g.noteStored(1)
		g.enqueue(sealedBatch{number: 2}, nil)
		now += 10 * time.Millisecond // the gate's timer has not run yet
		g.enqueue(sealedBatch{number: 3}, nil)
		if !slices.Equal(gone, []uint64{1, 2, 3}) {
			t.Errorf("gone: %v", gone)
		}
		g.noteStored(2)
		if !g.acquireHold(7) {
			t.Fatal("it is held")
		}
		g.enqueue(sealedBatch{number: 4}, nil)
		g.enqueue(sealedBatch{number: 5, jumpQueue: true}, nil)
		if !g.releaseHold(7) {
			t.Fatal("it was held")
		}
		now += 10 * time.Millisecond
		g.enqueue(sealedBatch{number: 6}, nil)
		if !slices.Equal(gone, []uint64{1, 2, 3, 5, 4, 6}) {
			t.Errorf("gone: %v", gone)
		}
		time.Sleep(time.Minute)
	})
}

// TestReaperAndLongCommits: the reaper looks several times while a round is under way, and neither spoils the measurement nor misleads a handover.
func TestReaperAndLongCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(func(sealedBatch) {})
		for range 2 * firstWindow {
			g.enqueue(sealedBatch{}, nil)
			g.noteStored(1)
			g.enqueue(sealedBatch{}, nil)
			for range 4 {
				time.Sleep(20 * time.Millisecond)
				g.resetIfStuck()
			}
			g.noteCommitted(1)
			g.noteStored(1)
			time.Sleep(80 * time.Millisecond)
			g.noteCommitted(1)
		}
		if !g.pipelining.Load() || g.mu.latency.minLatency < 50*time.Millisecond {
			t.Errorf("commits take %v", g.mu.latency.minLatency)
		}
		g.enqueue(sealedBatch{}, nil)
		g.beginTransfer()
		g.enqueue(sealedBatch{}, nil)
		for range 3 {
			g.resetIfStuck()
		}
		if g.isDrained() {
			t.Error("the gate forgets what is under way while the leadership is handed over")
		}
		time.Sleep(time.Minute)
	})
}

// TestBusyProcessorIsNoDistance: where some rounds are quick, the others are slow for another reason.
func TestBusyProcessorIsNoDistance(t *testing.T) {
	var w commitLatency
	now := time.Duration(0)
	for i := range 5 * sampleWindow {
		w.noteSubmitted(1)
		w.noteStored(1, now)
		took := 10 * time.Millisecond
		if i%50 == 0 {
			took = time.Millisecond
		}
		now += took
		w.noteCommitted(1, now)
		if i > firstWindow && w.minLatency != time.Millisecond {
			t.Fatalf("after %d rounds the shortest latency is %v", i+1, w.minLatency)
		}
	}
	for range 2 * sampleWindow { // a follower has moved
		w.noteSubmitted(1)
		w.noteStored(1, now)
		now += 3 * time.Millisecond
		w.noteCommitted(1, now)
	}
	if w.minLatency != 3*time.Millisecond {
		t.Fatalf("the shortest latency is %v", w.minLatency)
	}
}
