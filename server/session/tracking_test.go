package session

import (
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/server/config"
)

// TestUntoldIsBounded: a loop that falls behind has its clients forget everything, instead of keeping what it has to tell.
func TestUntoldIsBounded(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	ts.onLoop(func() { // which takes nothing out of its box meanwhile
		table := ts.host.Tracking
		for i := range maxQueuedInvalidations + 2 {
			table.enqueue(0, invalidation{id: 1, key: strconv.Itoa(i)})
		}
		if list := table.queues[0].list; len(list) != 2 || list[0] != (invalidation{}) {
			t.Errorf("%d are left to be told, the first one is %v", len(list), list[0])
		}
	})
}

// TestLoweredTrackingTable: after the bound was lowered, each new key has a few others given up.
func TestLoweredTrackingTable(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	table := ts.host.Tracking
	for i := range 5000 {
		table.trackKey([]byte(strconv.Itoa(i)), trackingClient{id: 1})
	}
	if err := ts.host.Config.Set([]config.Pair{{Name: "tracking-table-max-keys", Value: "1000"}}, true); err != nil {
		t.Fatal(err)
	}
	for i := range 1000 {
		table.trackKey([]byte("new"+strconv.Itoa(i)), trackingClient{id: 1})
	}
	if _, keys, _, _ := table.Figures(); keys > 1100 {
		t.Errorf("there are %d keys", keys)
	}
}

// TestLostEchosComeLate: where a follower cannot keep what it is to tell once more, clients forget everything, and not before that time.
func TestLostEchosComeLate(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	ts.onLoop(func() {
		table, begun := ts.host.Tracking, time.Now()
		for range maxRepeats {
			table.repeatLater(0, []byte("k"))
		}
		table.repeats.list[0].at = time.Time{} // the first one is due
		table.repeatLater(0, []byte("lost"))
		if table.sendRepeats(begun.Add(repeatDelay)); len(table.queues[0].list) > 0 { // however long the above took
			t.Error("clients are told before it is due")
		}
		if table.sendRepeats(time.Now().Add(2 * repeatDelay)); len(table.queues[0].list) != 1 {
			t.Error("clients are not told")
		}
		if !table.repeats.due.IsZero() {
			t.Error("they will be told for nothing")
		}
	})
}

// TestFewLongReplies: those who read slowly leave the workers' other places to others.
func TestFewLongReplies(t *testing.T) {
	t.Parallel()
	w := NewWorkers()
	free := make(chan struct{})
	for range maxFeeds {
		if !w.tryStartFeed(func() { <-free }) {
			t.Error("a long reply is refused")
		}
	}
	if w.tryStartFeed(func() {}) {
		t.Error("there are too many long replies")
	}
	done := make(chan struct{})
	w.Run(func() { close(done) })
	<-done
	close(free)
	w.Close()
}
