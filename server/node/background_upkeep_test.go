package node

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster"
)

func TestOneWhoIsToVoteCatchesUp(t *testing.T) {
	servers := []raft.Server{{ID: "a"}, {ID: "b", Suffrage: raft.Nonvoter}}
	for _, c := range []struct {
		wanted  []cluster.NodeID
		servers []raft.Server
		want    bool
	}{
		{[]cluster.NodeID{"a"}, servers, false},            // b is to learn only
		{[]cluster.NodeID{"a", "b"}, servers, true},        // it is on its way
		{[]cluster.NodeID{"a", "missing"}, servers, false}, // it may never come
		{[]cluster.NodeID{"a", "b"}, nil, true},            // this is b, who has nothing yet
		{nil, nil, false},
	} {
		if got := hasCatchingUpVoter(c.wanted, c.servers); got != c.want {
			t.Errorf("%v of %v: %v", c.wanted, c.servers, got)
		}
	}
}

// TestHZ: what is done hz times a second keeps to it, and to a change of it.
func TestHZ(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var hz, done atomic.Int64
		hz.Store(10)
		go repeatHz(ctx, func() int { return int(hz.Load()) }, func() { done.Add(1) })
		for _, next := range []int64{500, 1, 1} {
			time.Sleep(10*time.Second + time.Millisecond) // of the time of the test; a change counts from the next time on
			synctest.Wait()
			if n, asked := done.Swap(0), hz.Swap(next); n < 9*asked || n > 10*asked+1 {
				t.Errorf("%d times in ten seconds with hz %d", n, asked)
			}
		}
		cancel()
		synctest.Wait()
	})
}
