package simulation

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/test/long"
)

// timeUntilFast writes values of 2 KB through a node for a while, and returns when the last slow or failed write ended.
func (r *region) timeUntilFast(through *Node, observation time.Duration) (last time.Duration) {
	c := r.newClient(0)
	defer c.close()
	c.timeout = time.Second
	for start := time.Now(); time.Since(start) < observation; time.Sleep(pollInterval) {
		began := time.Now()
		c.node = through.index
		if _, err := c.do("SET", "page", strings.Repeat("x", 2000)); err != nil || time.Since(began) >= normalLatency {
			last = time.Since(start)
		}
	}
	return last
}

func (r *region) expectOutlook(n *Node, parts ...string) {
	r.t.Helper()
	status, err := n.status()
	check(r.t, err)
	for _, part := range parts {
		if !strings.Contains(status.Outlook(), part) {
			r.t.Errorf("the status of %s is %q, want %q in it", n.name(), status.Outlook(), part)
		}
	}
}

func TestClusterGetsAroundTheLeadersLinks(t *testing.T) {
	for _, f := range long.Or(linkFaults, []linkFault{linkFaults[0], linkFaults[1], linkFaults[5]}) {
		t.Run(f.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, "--replace-after", "0")
				r.start()
				time.Sleep(2 * time.Second)
				victim, witness, term := r.leader(), r.Members[2], r.shardTerm()
				undo := sync.OnceFunc(f.apply(r.Cluster, victim.index, r.others(victim)))
				defer undo()
				took := r.timeUntilFast(witness, reactionBound+2*time.Second)
				t.Logf("writes are fast again after %v, and %d terms", took.Round(100*time.Millisecond), r.shardTerm()-term)
				if took > reactionBound || victim.IsLeader() {
					t.Errorf("the last slow write has ended after %v, or the node still leads", took)
				}
				r.expectOutlook(witness, "he link between "+victim.addr(clientPort), "check the network")
				if fitness, links := victim.info("larder_fitness"), victim.info("larder_bad_links"); fitness != string(plan.UnfitBadLinks) || links != "2" {
					t.Errorf("the node's fitness is %q with %s bad links, want bad-links with 2", fitness, links)
				}
				if !long.All() {
					return
				}
				undo()
				r.await("the node is fit again", func() bool { return victim.info("larder_fitness") == string(plan.Fit) })
				r.expectOutlook(victim, "Any one node may be lost")
			})
		})
	}
}

func TestEquallyBadLinksCauseNoTransfers(t *testing.T) {
	for _, f := range long.Or([]linkFault{linkFaults[0], linkFaults[1], linkFaults[3], bothWays("3% loss", LinkState{Loss: 0.03})}, linkFaults[1:2]) {
		t.Run(f.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, "--replace-after", "0")
				r.start()
				term := r.shardTerm()
				undo := f.applyEverywhere(r.Cluster)
				r.timeUntilFast(r.Members[2], long.Or(3*time.Minute, 15*time.Second))
				undo()
				time.Sleep(5 * time.Second)
				t.Logf("%d terms", r.shardTerm()-term)
				if transfers := r.countLogLines("most links to the other voters are bad"); transfers > 1 {
					t.Errorf("nodes have blamed their own links %d times", transfers)
				}
			})
		})
	}
}

func (r *region) countLogLines(text string) (count int) {
	for _, n := range r.Members {
		count += strings.Count(n.output.String(), text)
	}
	return count
}

// Load looks like a fault that follows the leadership from node to node.
func TestSlownessThatFollowsTheLeaderCausesOneTransfer(t *testing.T) {
	long.Test(t, "simulates minutes")
	for name, slowDown := range map[string]func(r *region, n *Node) (undo func()){
		"disk": func(_ *region, n *Node) func() {
			return (&slowness{syncs: 100 * time.Millisecond}).apply([]*Node{n}, hang)
		},
		"links": func(r *region, n *Node) func() {
			return r.setLinks(LinkState{Delay: 170 * time.Millisecond}, r.links(n.index, r.others(n), true, false)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1)
				r.start()
				time.Sleep(2 * time.Second) // the probes learn the links' usual round trip
				term := r.shardTerm()
				r.keepWriting()
				for range 180 {
					undo := slowDown(r, r.leader())
					time.Sleep(time.Second)
					undo()
				}
				if got := r.shardTerm(); got != term+1 {
					t.Errorf("the term has gone from %d to %d, want one transfer", term, got)
				}
			})
		})
	}
}

func TestLargeValueCrossesSlowLinks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		term := r.shardTerm()
		defer bothWays("2 Mbit/s", LinkState{Rate: 250_000}).applyEverywhere(r.Cluster)()
		r.expect("OK", "SET", "large", strings.Repeat("x", 2<<20))
		if got := r.shardTerm(); got != term {
			t.Errorf("the term has gone from %d to %d", term, got)
		}
	})
}

func TestStatusNamesALinkBetweenTwoNodes(t *testing.T) {
	for _, ends := range [][2]int{{0, 1}, {1, 2}} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1, "--replace-after", "0")
			r.start()
			a, b := r.Members[ends[0]], r.Members[ends[1]]
			defer r.setLinks(LinkState{Cut: true}, r.links(a.index, []int{b.index}, true, true)...)()
			time.Sleep(6 * time.Second)
			for _, n := range r.Members {
				r.expectOutlook(n, "The link between "+a.addr(clientPort)+" and "+b.addr(clientPort)+" is down")
				if status, _ := n.status(); strings.Contains(status.Outlook(), "Any one") || strings.Contains(status.Outlook(), "replace") {
					t.Errorf("the status of %s is %q", n.name(), status.Outlook())
				}
			}
			if a.info("larder_bad_links") != "1" {
				t.Errorf("the node has %s bad links, want 1", a.info("larder_bad_links"))
			}
		})
	}
}

func TestStatusNamesAFollowerThatDoesNotAdvance(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		leader, follower := r.leader(), r.Members[2]
		defer r.setLinks(LinkState{MaxPacket: 8 << 10}, [2]string{leader.ip, follower.ip})() // probes pass
		r.expect("OK", "SET", "large", strings.Repeat("x", 50<<10))
		time.Sleep(6 * time.Second)
		r.expectOutlook(follower, "Node "+follower.addr(clientPort)+" in shard 1 (led by "+leader.addr(clientPort)+") acknowledges no entries", "The loss of one more node")
		if got := leader.info("larder_stuck_replicas"); got != "1" {
			t.Errorf("the leader reports %s stuck replicas, want 1", got)
		}
	})
}

func TestRestartsDoNotCountAsBadLinks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		for _, victims := range [][]*Node{r.Members[1:2], r.Members[:1], r.Members[1:]} {
			each(victims, (*Node).Kill)
			time.Sleep(3 * time.Second)
			r.start()
		}
		if count := r.countLogLines("most links to the other voters are bad"); count > 0 {
			t.Errorf("nodes have blamed their own links %d times", count)
		}
	})
}
