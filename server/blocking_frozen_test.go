package server

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// TestFrozenFollowerTakesNothing checks that elements, stream entries and locks go to other clients while the node of the oldest waiter
// does not respond, and to that waiter afterwards.
func TestFrozenFollowerTakesNothing(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	producer := leader.dial()
	producer.Must("XGROUP CREATE events workers 0 MKSTREAM", "+OK\r\n")
	producer.Must("SET lock holder", "+OK\r\n")
	waits := []string{"BRPOP jobs 0", "XREADGROUP GROUP workers me BLOCK 0 STREAMS events >", "CACHE.LOCK lock me 900000 WAIT 900000"}
	var remote, local []*servertest.Client
	for i, line := range waits {
		remote, local = append(remote, follower.dial()), append(local, leader.dial())
		remote[i].Send(servertest.Line(line))
		leader.waitsFor("keys", 2*i+1)
		local[i].Send(servertest.Line(line))
		leader.waitsFor("keys", 2*i+2)
	}
	release := func(job string) {
		producer.Do("LPUSH", "jobs", job)
		producer.Do("XADD", "events", "*", "job", job)
		producer.Do("DEL", "lock")
	}
	wantServed := func(clients []*servertest.Client, job string) {
		for i, want := range []string{job, job, "me"} {
			if got := clients[i].Reply(); !strings.Contains(got, servertest.Bulk(want)) {
				t.Errorf("%s: got %q, want %s", waits[i], got, want)
			}
		}
	}
	frozen, resume := make(chan struct{}), make(chan struct{})
	go follower.onLoop(func() {
		close(frozen)
		select {
		case <-resume:
		case <-t.Context().Done():
		}
	})
	<-frozen
	time.Sleep(1100 * time.Millisecond) // the last sign of life expires, after up to a second on a busy machine
	release("first")
	wantServed(local, "first")
	release("second")
	close(resume)
	wantServed(remote, "second")
}
