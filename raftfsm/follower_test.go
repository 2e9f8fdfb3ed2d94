package raftfsm

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/reads"
)

var allPaths = []sendPath{pathPlain, pathPipelined, pathProbe}

// entryRequest returns a request of term 3 with entry 11, and a commit index of 10.
func entryRequest() *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 10, Entries: commandsFrom(11, 1), LeaderCommitIndex: 10}
}

func TestEveryPathObeysTheRulesForRequests(t *testing.T) {
	for _, path := range allPaths {
		c := newTestConfirmer(t, voter("self"), voter("a"))
		c.applied = 7
		x := exchange{path: path, request: entryRequest()}
		send, err := c.followers.get("a").outgoing(&x)
		if !send || err != nil || x.request.LeaderCommitIndex != 7 {
			t.Errorf("path %d: got %t, %v and the commit index %d; want true, nil and 7", path, send, err, x.request.LeaderCommitIndex)
		}
		c.stalled = true
		for _, q := range []*raft.AppendEntriesRequest{entryRequest(), {Term: 3}} {
			if send, err := c.followers.get("a").outgoing(&exchange{path: path, request: q}); send || !errors.Is(err, errStalled) {
				t.Errorf("path %d with a stalled disk: got %t, %v; want false, errStalled", path, send, err)
			}
		}
	}
}

// TestEveryPathWaitsForLeaseHolders lets follower a acknowledge an entry that b, which holds a lease, does not have yet.
func TestEveryPathWaitsForLeaseHolders(t *testing.T) {
	for _, path := range allPaths {
		synctest.Test(t, func(t *testing.T) {
			c := newTestConfirmer(t, voter("self"), voter("a"), voter("b"))
			s := &readServer{group: &Group{opts: Options{Uptime: c.now, LeaseClock: c.now}, confirmer: c.confirmer}, leases: true}
			c.followers.readServer = s
			c.respond("b", 0, &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 10}, &raft.AppendEntriesResponse{Term: 3, Success: true})
			s.mu.grants.Length = time.Hour
			s.mu.grants.Grant(1, "b", reads.Position{Index: 10, Term: 3}, 0, time.Hour)

			counted := make(chan error, 1)
			x := exchange{path: path, request: entryRequest()}
			go func() {
				counted <- c.followers.get("a").acknowledged(&x, &raft.AppendEntriesResponse{Term: 3, Success: true}, nil, nil)
			}()
			synctest.Wait()
			if len(counted) > 0 {
				t.Fatalf("path %d: the acknowledgement counts before the holder has the entry", path)
			}
			c.respond("b", 0, entryRequest(), &raft.AppendEntriesResponse{Term: 3, Success: true})
			must(t, <-counted)
		})
	}
}

func TestFollowerStates(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"))
	f := c.followers.get("a")
	want := func(when string, state followerState) {
		t.Helper()
		if got := f.progress().state(); got != state {
			t.Errorf("%s: the state is %d, want %d", when, got, state)
		}
	}
	want("at first", stateProbe)

	p := c.pipelineTo("a")
	future, err := p.AppendEntries(entryRequest(), new(raft.AppendEntriesResponse))
	must(t, err)
	p.respondTo(future, raft.AppendEntriesResponse{Term: 3, Success: true})
	want("after a pipelined acknowledgement", statePipeline)
	must(t, p.Close())
	want("after the end of the pipeline", stateProbe)

	f.pinLog(20)
	c.ackIndex("a", 500, 500+maxCaughtUpLag+1)
	want("after a snapshot", stateCatchUp)
	c.ackIndex("a", 900, 900+maxCaughtUpLag)
	want("near the commit index", stateProbe)

	c.configure(voter("self"))
	c.followers.dropRemoved()
	want("after its removal", stateRemoved)
	if got := c.followers.get("a").progress().state(); got != stateRemoved || len(c.followers.list()) > 0 {
		t.Errorf("a late request sees state %d, and %d followers are kept; want stateRemoved and none", got, len(c.followers.list()))
	}
	c.configure(voter("self"), nonvoter("a"))
	if got := c.followers.get("a").progressIn(3); got.state() != stateProbe || got.matchIndex != 0 {
		t.Errorf("a replica that is added again starts with %+v", got)
	}
}

// TestHeartbeatSkippingIsBounded checks that a busy follower still gets some heartbeats. A replica that may have lost
// entries needs them to resume voting.
func TestHeartbeatSkippingIsBounded(t *testing.T) {
	var p progress
	sent := 0
	for range 100 {
		if !p.skipHeartbeat(0) {
			sent++
		}
	}
	if want := 100 / (maxSkippedHeartbeats + 1); sent != want {
		t.Errorf("%d of 100 were sent, want %d", sent, want)
	}
}

// TestRemovedFollowerGetsNoFurtherRequests removes an unreachable follower. Raft sends it heartbeats, and logs their failures,
// for as long as replication waits for it.
func TestRemovedFollowerGetsNoFurtherRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newHookedGroup(t, Timeouts{})
		leader := g.electA()
		var requests trace
		g.transports["a"].set(func() {
			g.transports["a"].appendEntry = func(to raft.ServerID, q *raft.AppendEntriesRequest, send func() error) error {
				if to != "c" {
					return send()
				}
				requests.add(fmt.Sprint(q.PrevLogEntry))
				return errUnreachable
			}
		})
		must(t, leader.propose("missed").wait(t))
		time.Sleep(time.Second)
		must(t, leader.group.RemoveServer("c", 0))
		time.Sleep(time.Second)
		requests.take()
		time.Sleep(2 * maxContactWait)
		if late := requests.take(); len(late) > 0 {
			t.Errorf("%d requests were sent later than a second after the removal", len(late))
		}
	})
}
