package simulation

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/long"
)

// keepWriting changes the keys of newFilledRegion through the last node until the test ends.
func (r *region) keepWriting() {
	stop := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		c, i := r.newClient(0), 0
		defer c.close()
		every(pollInterval, stop, func() {
			c.node, i = len(r.Members)-1, i+1
			_, _ = c.do("SETRANGE", damageKey(i%damageKeys), "0", "x") // it may fail
		})
	})
	r.t.Cleanup(func() {
		close(stop)
		writer.Wait()
	})
}

func (r *region) shardTerm() uint64 {
	terms, err := r.Members[len(r.Members)-1].terms()
	check(r.t, err)
	return terms[1]
}

func (r *region) scrape(n *Node) string {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.addr(9121)+"/metrics", nil)
	check(r.t, err)
	response, err := (&http.Transport{DialContext: r.clients.DialContext, DisableKeepAlives: true}).RoundTrip(request)
	check(r.t, err)
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	check(r.t, err)
	return string(text)
}

func TestClusterGetsAroundTheLeadersDisk(t *testing.T) {
	for _, c := range []struct {
		name, state string
		slow        slowness
	}{
		{"slow syncs", "slow", slowness{syncs: 300 * time.Millisecond}},
		{"hanging reads", "stalled", slowness{reads: hang}},
		{"hanging writes", "stalled", slowness{writes: hang}},
		{"slow reads", "slow", slowness{reads: 300 * time.Millisecond}},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newFilledRegion(t, 3, "--metrics-port", "9121")
				victim, witness := r.leader(), r.Members[2]
				victim.makeKeysCold()
				undo := sync.OnceFunc(c.slow.apply([]*Node{victim}, hang))
				defer undo()
				r.keepWriting()
				time.Sleep(5 * time.Second)
				if metrics := r.scrape(victim); !strings.Contains(metrics, "larder_disk_"+c.state+" 1\n") {
					t.Errorf("the metrics do not show a %s disk", c.state)
				}
				check(t, checkLatency(r.Members))
				status, err := witness.status()
				check(t, err)
				for _, n := range status.Nodes {
					if n.Client == victim.addr(clientPort) && (n.Leads > 0 || n.Health == nil || n.Health.Disk != c.state) {
						t.Errorf("the node leads %d shards, and its health is %+v; want a %s disk", n.Leads, n.Health, c.state)
					}
				}
				if tolerant := strings.Contains(status.Outlook(), "Any one node may be lost"); tolerant && c.state == "stalled" {
					t.Errorf("the stalled voter counts towards the quorum: %s", status.Outlook())
				}
				if !long.All() {
					return
				}
				term := r.shardTerm()
				undo()
				if time.Sleep(30 * time.Second); r.shardTerm() != term || victim.info("larder_fitness") != string(plan.UnfitRecovering) {
					t.Error("the disk is trusted again too soon")
				}
				r.await("the node is fit again", func() bool { return victim.info("larder_fitness") == string(plan.Fit) })
			})
		})
	}
}

func TestEquallySlowDisksKeepTheirLeader(t *testing.T) {
	for _, delay := range []time.Duration{300 * time.Millisecond, time.Second} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1)
			r.start()
			term := r.shardTerm()
			r.keepWriting()
			undo := (&slowness{syncs: delay}).apply(r.Members, hang)
			time.Sleep(long.Or(2*time.Minute, 10*time.Second))
			if undo(); r.shardTerm() != term {
				t.Errorf("with syncs of %v, the term has gone from %d to %d", delay, term, r.shardTerm())
			}
		})
	}
}

func TestShardReturnsOnlyToAFitNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 3, "--replace-after", "0")
		r.start()
		preferred, others := r.Members[0], r.Members[1:]
		r.await("each node leads a shard", func() bool { return preferred.IsLeader() && others[0].IsLeader() && others[1].IsLeader() })
		isFlagged := func(by *Node) bool {
			reply, err := by.Command("CLUSTER", "NODES")
			return err != nil || strings.Contains(reply.Text, "fail")
		}
		restart := func() {
			preferred.Kill()
			time.Sleep(2 * time.Second)
			r.await("the node is flagged", func() bool { return isFlagged(others[0]) && isFlagged(others[1]) })
			preferred.Start()
		}
		restart()
		started := time.Now()
		r.await("the shard returns", preferred.IsLeader)
		if after := time.Since(started); after < 5*time.Second || slices.ContainsFunc(others, isFlagged) {
			t.Errorf("the shard has returned after %v, or to a node that is flagged as failed", after)
		}

		r.broadcast("CONFIG", "SET", "leader-balancing", "no")
		restart()
		if time.Sleep(8 * time.Second); preferred.IsLeader() || preferred.info("larder_fitness") != string(plan.Fit) {
			t.Error("without balancing, the shard has returned, or the node is not fit")
		}
		r.call(http.MethodPut, "/v1/shards/1/leader", map[string]string{"node": preferred.addr(clientPort)}, nil)
		r.await("an operator can still move the shard", preferred.IsLeader)
	})
}

func TestStoppingLeaderChoosesTheFitVoter(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		leader, slow, fit := r.Members[0], r.Members[1], r.Members[2]
		r.keepWriting()
		defer (&slowness{syncs: 50 * time.Millisecond}).apply([]*Node{slow}, hang)()
		r.await("the disk is slow", func() bool { return slow.info("larder_disk_health") == "slow" })
		r.transferLeadership(slow)
		if time.Sleep(time.Second); !leader.IsLeader() {
			t.Fatal("FAILOVER has moved the shard to a slow disk")
		}
		term := r.shardTerm()
		leader.Stop()
		if time.Sleep(300 * time.Millisecond); !fit.IsLeader() || r.shardTerm() != term+1 {
			t.Errorf("the fit voter does not lead, or the term has gone from %d to %d", term, r.shardTerm())
		}
	})
}

func TestLeadershipWaitsForSearchIndexes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		for i := range 20 {
			r.expect("2", "HSET", "doc:"+strconv.Itoa(i), "n", "1", "text", damageValue(i))
		}
		check(t, awaitSameData(r.Members))
		leader, target := r.Members[0], r.Members[1]
		target.makeKeysCold()
		undo := sync.OnceFunc((&slowness{reads: hang}).apply([]*Node{target}, hang))
		defer undo()
		r.expect("OK", "FT.CREATE", "docs", "PREFIX", "1", "doc:", "SCHEMA", "n", "NUMERIC")
		time.Sleep(500 * time.Millisecond)
		r.transferLeadership(target)
		time.Sleep(500 * time.Millisecond) // the read is not overdue yet
		if report := r.status(); !leader.IsLeader() || !slices.ContainsFunc(report.Nodes, func(n status.NodeReport) bool {
			return n.Health.Fitness == plan.UnfitIndexing
		}) {
			t.Error("the shard has moved to a node that is building an index, or no node reports that")
		}
		undo()
		r.await("FAILOVER completes", target.IsLeader)
	})
}
