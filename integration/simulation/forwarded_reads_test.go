package simulation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestForwardedReadsTakeOneRoundTrip(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		_, followers := startZones(t)
		client := followers[0].session(t)
		client("SET k v")
		for _, c := range []struct {
			steps [][]string
			want  string
		}{
			{[][]string{{"DBSIZE"}}, "1"},
			{[][]string{{"KEYS *"}}, "k"},
			{[][]string{{"SET k v", "GET k", "EXISTS k"}}, "1"},
			{[][]string{{"WATCH k"}, {"GET k"}, {"MULTI", "SET k v", "EXEC"}}, "OK"},
		} {
			got := roundTrips(func() {
				var last string
				for _, pipeline := range c.steps {
					last = client(pipeline...)
				}
				wantText(t, c.steps[0][0], last, c.want)
			})
			if got > 1.1*float64(len(c.steps)) {
				t.Errorf("%q takes %.2f round trips, want %d", c.steps, got, len(c.steps))
			}
		}
	})
}

// The witness leaves the reads at the end of a pipeline to the leader if one of their keys is cold.
func TestForwardedReadsOfColdKeysGetTheirValues(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		leader.session(t)("MSET a 1 b 2 c 3")
		client := followers[0].session(t)
		wantText(t, "GET", client("GET a"), "1") // the follower has applied the write
		wantText(t, "DEBUG RELOAD", client("DEBUG RELOAD"), "OK")
		if got := roundTrips(func() { client("SET a 1", "GET a") }); got > 1.1 {
			t.Fatalf("a read behind a write takes %.2f round trips, so the witness does not answer it", got)
		}
		wantText(t, "MGET behind a write", client("SET a 4", "MGET a b c"), "4 2 3")
	})
}

// A reset of the witness's state concerns only the writes that were sent before it.
func TestTrailingReadsTakeOneRoundTripAfterAReset(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		_, followers := startZones(t)
		client := followers[0].session(t)
		client("SET a 0") // opens the ledger
		fastest := time.Hour
		for i := range 4 { // background work can delay a single run
			wantText(t, "DEBUG RELOAD", client("DEBUG RELOAD"), "OK")
			time.Sleep(3 * zoneRoundTrip)
			start := time.Now()
			wantText(t, "GET", client(fmt.Sprint("SET a ", i+1), "GET a"), fmt.Sprint(i+1))
			fastest = min(fastest, time.Since(start))
		}
		if got := float64(fastest) / float64(zoneRoundTrip); got > 1.1 {
			t.Errorf("the first pipeline after a reload takes %.2f round trips, want 1", got)
		}
	})
}

// A node that has no replica yet traces its calls at another follower. Its own replica must take over.
func TestWritesOfANewFollowerTakeOneRoundTrip(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r, spare := startWithSpareNode(t)
		r.Net.mu.Lock()
		r.Net.baseDelay = time.Microsecond
		r.Net.mu.Unlock()
		for _, n := range r.Members {
			defer r.setLinks(LinkState{Delay: zoneDelay}, r.links(n.index, r.others(n), true, false)...)()
		}
		client := spare.session(t)
		if got := roundTrips(func() { wantText(t, "SET", client("SET k v"), "OK") }); got < 1.9 {
			t.Fatalf("a write without a replica takes %.2f round trips, want 2", got)
		}
		follower := r.Members[slices.IndexFunc(r.Members, func(n *Node) bool { return n != spare && !n.IsLeader() })]
		r.moveShard(follower, spare)
		r.await("the replica has not moved", func() bool { return follower.info("shard1") == "" })
		time.Sleep(time.Second)
		if spare.IsLeader() {
			t.Fatal("the new replica leads")
		}
		if got := roundTrips(func() { client("SET k v") }); got > 1.1 {
			t.Errorf("a write takes %.2f round trips, want 1", got)
		}
	})
}

// A leader that is cut off still believes that it leads. The vouch of a follower that has elected another one must not confirm that.
func TestForwardedReadsFollowANewLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, follower := startReaders(t)
		reader, writer := follower.session(t), follower.session(t)
		writer("SET a 1")
		wantText(t, "DBSIZE", reader("DBSIZE"), "1")
		defer r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)()
		wantText(t, "SET after the cut", writer("SET b 1"), "OK")
		wantText(t, "DBSIZE after the failover", reader("DBSIZE"), "2")
	})
}

func TestWaitStopsItsPipelineOnlyBeyondAQuorum(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		for _, n := range []*Node{leader, followers[0]} {
			client := n.session(t)
			wantText(t, "WAIT 1", client("SET k v", "WAIT 1 0"), "1")
			wantText(t, "WAITAOF 1 1", client("SET k v", "WAITAOF 1 1 0"), "1 1")
			wantText(t, "WAIT 2", client("SET k v", "WAIT 2 0"), "2")
			start := time.Now()
			wantText(t, "the write behind WAIT 3", client("SET k v", "WAIT 3 500", "SET k w"), "OK")
			if took := time.Since(start); took < 500*time.Millisecond {
				t.Errorf("WAIT 3 500 on %s has taken %v", n.name(), took)
			}
		}
	})
}

func TestWaitCountsNoReplicaOfALostWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, _ := startReaders(t)
		client := leader.session(t)
		client("SET k v")
		defer r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)()
		wantText(t, "WAIT on an isolated leader", client("SET k w", "WAIT 1 0"), "0")
	})
}

// The witness has a reply to CACHE.FETCH too, but only the leader's has the lease.
func TestFetchBetweenForwardedWritesGetsItsLease(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		client := followers[0].session(t)
		client("SET a 0")
		start := time.Now()
		client("SET a 1", "CACHE.FETCH k", "SET a 2")
		if took := time.Since(start); took < 2*zoneRoundTrip {
			t.Errorf("the pipeline has taken %v, so the witness has answered it", took)
		}
		if reply := client("SET a 3", "CACHE.FETCH other"); strings.Fields(reply)[1] == "0" {
			t.Errorf("a CACHE.FETCH at the end of a pipeline returned %q, want a lease from %s", reply, leader.name())
		}
	})
}
