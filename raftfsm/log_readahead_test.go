package raftfsm

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestReplayLongerThanReadAheadDoesNotBlock restarts with a log that exceeds the read-ahead limit. Raft scans the whole
// log before it applies anything, so that scan must not wait for the FSM.
func TestReplayLongerThanReadAheadDoesNotBlock(t *testing.T) {
	n := newNode(t, "a")
	n.opts.ReadAhead = 1
	n.open().ready()
	for i := range 200 {
		if err := n.propose(fmt.Sprint("SET ", i)).wait(t); err != nil {
			t.Fatal(err)
		}
	}
	n.close()
	n.resetProcess()
	n.open().ready()
	defer n.close()
	if got := len(n.engine.commands()); got != 200 {
		t.Fatalf("%d commands after the replay, want 200", got)
	}
}

// A new leader reads entries for its followers before it replays its own log. They must not slow down the replay.
func TestReplayIgnoresLaterEntriesReadForFollowers(t *testing.T) {
	const last, entrySize, window = 100, 10, 5
	for _, readForFollower := range []uint64{1, 4 * window} {
		synctest.Test(t, func(t *testing.T) {
			r := readAhead{limit: window * entrySize, lastAtOpen: last}
			r.running.Store(true)
			var applied uint64
			blocks := func(index uint64) bool {
				begun := time.Now()
				r.add(&raft.Log{Index: index, Data: make([]byte, entrySize)}, func() uint64 { return applied })
				return time.Since(begun) > 0
			}
			for index := last - readForFollower + 1; index <= last; index++ {
				blocks(index)
			}
			for ; applied < last/2; applied++ {
				if blocks(applied + 1) {
					t.Fatalf("with %d entries read for a follower, the replay waits at entry %d for an idle FSM", readForFollower, applied+1)
				}
			}
			if r.dropApplied(applied) != int64(readForFollower*entrySize) {
				t.Errorf("%d bytes are still counted, want only the follower's %d entries", r.dropApplied(applied), readForFollower)
			}
			for n := uint64(1); n <= window+1; n++ {
				if got := blocks(applied + n); got != (n > window) {
					t.Errorf("the replay waits when it is %d entries ahead: %t", n, got)
				}
			}
		})
	}
}
