package session

import (
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/server/config"
)

// When a loop falls behind, its queued invalidations are replaced by one that invalidates everything.
func TestInvalidationQueueIsBounded(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	ts.onLoop(func() { // the loop cannot drain its queue while this runs
		table := ts.host.Tracking
		for i := range maxQueuedInvalidations + 2 {
			table.enqueue(0, invalidation{id: 1, key: strconv.Itoa(i)})
		}
		if list := table.queues[0].list; len(list) != 2 || list[0] != (invalidation{}) {
			t.Errorf("%d invalidations are queued and the first is %v, want 2 and a full invalidation", len(list), list[0])
		}
	})
}

// After the limit has been lowered, each new key evicts several old ones.
func TestTrackingTableShrinksToLoweredLimit(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	table := ts.host.Tracking
	for i := range 5000 {
		table.trackKey([]byte(strconv.Itoa(i)), &trackingClient{id: 1})
	}
	if err := ts.host.Config.Set([]config.Pair{{Name: "tracking-table-max-keys", Value: "1000"}}, true); err != nil {
		t.Fatal(err)
	}
	for i := range 1000 {
		table.trackKey([]byte("new"+strconv.Itoa(i)), &trackingClient{id: 1})
	}
	if _, keys, _, _ := table.Figures(); keys > 1100 {
		t.Errorf("the table has %d keys, want at most 1100", keys)
	}
}

// If a follower's list of invalidations to repeat overflows, it invalidates everything instead, but not before the repeat is due.
func TestRepeatOverflowInvalidatesAllAfterDelay(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	ts.onLoop(func() {
		table, begun := ts.host.Tracking, time.Now()
		for range maxRepeats {
			table.repeatLater(0, []byte("k"))
		}
		table.repeats.list[0].at = time.Time{} // the first one is due
		table.repeatLater(0, []byte("lost"))
		if table.sendRepeats(begun.Add(repeatDelay)); len(table.queues[0].list) > 0 { // independent of how long the calls above took
			t.Error("the invalidation was sent before it was due")
		}
		if table.sendRepeats(time.Now().Add(2 * repeatDelay)); len(table.queues[0].list) != 1 {
			t.Errorf("%d invalidations were sent after the delay, want 1", len(table.queues[0].list))
		}
		if !table.repeats.due.IsZero() {
			t.Error("another full invalidation is still scheduled")
		}
	})
}
