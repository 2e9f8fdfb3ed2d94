package raftfsm

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestGatePipelinesRoundsOnlyAtHighLatency checks that, with high commit latency, the next round starts a quarter of
// that latency after the previous one was stored. With low latency, or while the leader is still storing, the next
// round waits.
func TestGatePipelinesRoundsOnlyAtHighLatency(t *testing.T) {
	for _, test := range []struct {
		name             string
		sync, trip       time.Duration
		submitted, later int // batches submitted, of three: a quarter of the latency after the first was stored, and after the second
	}{
		{"low latency", 300 * time.Microsecond, time.Millisecond, 1, 1},
		{"high latency", 300 * time.Microsecond, 4 * time.Millisecond, 2, 3},
		{"a sole voter with a slow disk", 8 * time.Millisecond, 0, 1, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var submitted []uint64
				g := newGate(func(s sealedBatch) { submitted = append(submitted, s.number) })
				for range 2 * firstWindow {
					g.enqueue(sealedBatch{}, nil)
					time.Sleep(test.sync)
					g.noteStored(1)
					time.Sleep(test.trip)
					g.noteCommitted(1)
				}
				submitted = nil
				g.enqueue(sealedBatch{number: 1}, nil)
				g.enqueue(sealedBatch{number: 2}, nil)
				time.Sleep(test.trip)
				synctest.Wait()
				if !slices.Equal(submitted, []uint64{1}) {
					t.Fatalf("submitted %v while the leader was storing the first batch", submitted)
				}
				g.noteStored(1)
				time.Sleep(test.trip/maxRounds + 1)
				synctest.Wait()
				if len(submitted) != test.submitted {
					t.Fatalf("submitted %v while the first batch was in flight, want %d batches", submitted, test.submitted)
				}
				g.enqueue(sealedBatch{number: 3}, nil)
				g.noteStored(1)
				time.Sleep(test.trip/maxRounds + 1)
				synctest.Wait()
				if len(submitted) != test.later {
					t.Fatalf("submitted %v after the second batch was stored, want %d batches", submitted, test.later)
				}
				for range 3 {
					g.noteCommitted(1)
				}
				if !slices.Equal(submitted, []uint64{1, 2, 3}) {
					t.Fatalf("submitted %v in total, want [1 2 3]", submitted)
				}
			})
		})
	}
}

// TestGateKeepsBatchOrderWhilePipelining checks that a batch that arrives when the next round is due does not overtake
// queued batches, also after a hold.
func TestGateKeepsBatchOrderWhilePipelining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var submitted []uint64
		now := time.Duration(0)
		g := newGate(func(s sealedBatch) { submitted = append(submitted, s.number) })
		g.now = func() time.Duration { return now }
		for range 2 * firstWindow {
			g.enqueue(sealedBatch{}, nil)
			g.noteStored(1)
			now += 10 * time.Millisecond
			g.noteCommitted(1)
		}
		submitted = nil
		g.enqueue(sealedBatch{number: 1}, nil)
		g.noteStored(1)
		g.enqueue(sealedBatch{number: 2}, nil)
		now += 10 * time.Millisecond // the gate's timer has not run yet
		g.enqueue(sealedBatch{number: 3}, nil)
		if !slices.Equal(submitted, []uint64{1, 2, 3}) {
			t.Errorf("submitted %v, want [1 2 3]", submitted)
		}
		g.noteStored(2)
		if !g.acquireHold(7) {
			t.Fatal("acquireHold failed")
		}
		g.enqueue(sealedBatch{number: 4}, nil)
		g.enqueue(sealedBatch{number: 5, jumpQueue: true}, nil)
		if !g.releaseHold(7) {
			t.Fatal("releaseHold failed")
		}
		now += 10 * time.Millisecond
		g.enqueue(sealedBatch{number: 6}, nil)
		if !slices.Equal(submitted, []uint64{1, 2, 3, 5, 4, 6}) {
			t.Errorf("submitted %v, want [1 2 3 5 4 6]", submitted)
		}
		time.Sleep(time.Minute)
	})
}

// TestStuckCheckToleratesSlowCommits calls resetIfStuck several times during each round. That must neither distort the
// latency estimate nor make the gate appear drained during a leadership transfer.
func TestStuckCheckToleratesSlowCommits(t *testing.T) {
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
			t.Errorf("estimated commit latency %v, want at least 50ms and pipelining", g.mu.latency.minLatency)
		}
		g.enqueue(sealedBatch{}, nil)
		g.beginTransfer()
		g.enqueue(sealedBatch{}, nil)
		for range 3 {
			g.resetIfStuck()
		}
		if g.isDrained() {
			t.Error("the gate reports drained with a round in flight during a leadership transfer")
		}
		time.Sleep(time.Minute)
	})
}

// TestCommitLatencyIsWindowMinimum checks that slow rounds among fast ones, as on a busy CPU, do not raise the latency
// estimate, while a lasting increase does.
func TestCommitLatencyIsWindowMinimum(t *testing.T) {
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
	for range 2 * sampleWindow { // the network latency has increased
		w.noteSubmitted(1)
		w.noteStored(1, now)
		now += 3 * time.Millisecond
		w.noteCommitted(1, now)
	}
	if w.minLatency != 3*time.Millisecond {
		t.Fatalf("the shortest latency is %v", w.minLatency)
	}
}
