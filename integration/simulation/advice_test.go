package simulation

import (
	"strings"
	"testing"
	"time"
)

// These tests follow the advice that operators get, and check that it works.

const (
	adviceToRestart = "again with the same data"
	needsMajority   = "Shard 1 cannot serve commands until a majority of its voters answers"
	needsAllVoters  = "Shard 1 cannot serve commands until all of its voters answer"
)

// expectOutage checks that a node refuses commands for longer than an election takes, and that its status then names the
// missing nodes, advises to restart them, and states what the shard needs.
func (r *region) expectOutage(n *Node, needs string, missing ...*Node) {
	r.t.Helper()
	time.Sleep(5 * time.Second)
	if _, err := n.Command("GET", "key"); err == nil || !strings.HasPrefix(err.Error(), "CLUSTERDOWN") {
		r.t.Errorf("GET on %s: %v, want CLUSTERDOWN", n.name(), err)
	}
	parts := []string{adviceToRestart, needs}
	for _, m := range missing {
		parts = append(parts, m.addr(clientPort))
	}
	r.expectOutlook(n, parts...)
}

// expectResumedService checks that the cluster serves the key again, and then gives the advice.
func (r *region) expectResumedService(advice string) {
	r.t.Helper()
	first := r.Members[0]
	r.eventuallyOn(first, "SET", "after", "the outage")
	r.expect("value", "GET", "key")
	r.await("the status contains: "+advice, func() bool {
		status, err := first.status()
		return err == nil && strings.Contains(status.Outlook(), advice)
	})
}

func TestAdviceAfterAPowerFailureWorks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--appendfsync", "everysec")
		r.start()
		a, b, c := r.Members[0], r.Members[1], r.Members[2]
		r.compact() // without a leader, the status knows only the nodes in the checkpoint of the metadata
		r.expect("OK", "SET", "key", "value")
		check(t, awaitSameData(r.Members))
		r.on(c, "SAVE") // only the last node to return is sure to have the write
		for _, n := range r.Members {
			n.crash(0, 1)
		}
		a.Start()
		r.expectOutage(a, needsAllVoters, b, c)
		b.Start()
		r.expectOutage(b, needsAllVoters, c)
		c.Start()
		r.expectResumedService("Any one node may be lost")
	})
}

// With appendfsync always, a power failure is an ordinary loss of the quorum.
func TestAdviceAfterALossOfQuorumWorks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		a, b, c := r.Members[0], r.Members[1], r.Members[2]
		r.expect("OK", "SET", "key", "value")
		b.crash(0, 1)
		c.crash(0, 1)
		r.expectOutage(a, needsMajority, b, c)
		b.Start()
		r.expectResumedService("Node " + c.addr(clientPort) + " does not answer: start it again, or replace it")
		c.wipeAndRejoin(a)
		r.expectResumedService("Any one node may be lost")
	})
}

// A restarted replica learns only from a leader which configuration is committed.
func TestStatusKnowsTheVotersAfterAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		r.kill()
		r.Members[0].Start()
		r.eventuallyOn(r.Members[0], "PING")
		for _, g := range r.status().Groups {
			if g.Voters != 3 {
				t.Errorf("group %d has %d voters, want 3", g.Group, g.Voters)
			}
		}
	})
}

// The first answers to such a status predate the election.
func TestStatusThatBeginsAsTheLeaderFailsShowsItsSuccessor(t *testing.T) {
	for name, fail := range map[string]func(*region, *Node){
		"frozen": func(r *region, n *Node) {
			r.t.Cleanup(r.setLinks(LinkState{Cut: true}, r.links(n.index, r.others(n), true, true)...))
		},
		"killed": func(_ *region, n *Node) { n.Kill() },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, leader, follower := startReaders(t)
				fail(r, leader)
				r.expectOutlook(follower, "start it again, or replace it", "The loss of one more node may stop shard 1")
			})
		})
	}
}
