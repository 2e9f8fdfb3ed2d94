package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
)

func (n *testNode) do(o metadata.Op) (*metadata.View, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	return n.meta.Load().Do(ctx, o)
}

// TestClusterGrowsMovesAndHeals grows an in-process cluster from one node to four, then moves a replica, drains a node and replaces a
// failed node.
func TestClusterGrowsMovesAndHeals(t *testing.T) { inSimulatedTime(t, testClusterGrowsMovesAndHeals) }

func testClusterGrowsMovesAndHeals(t *testing.T, w *testNetwork) {
	a := w.start(clustertest.Node(1, ""))
	a.bootstrap(3, 3)
	w.eventually("the shards are bootstrapped", func() bool { return w.converged(a) })

	b := w.start(clustertest.Node(2, ""))
	b.join(a)
	w.eventually("the second node is a learner", func() bool { return len(a.currentMetadata().Shards[0].Replicas) == 2 && w.converged(a, b) })
	c := w.start(clustertest.Node(3, ""))
	c.join(b) // through a follower
	w.eventually("three voters", func() bool { return len(a.currentMetadata().Voters) == 3 && w.converged(a, b, c) })
	for _, s := range a.currentMetadata().Shards {
		if len(s.Replicas) != 3 {
			t.Fatalf("want three replicas: %+v", s)
		}
	}
	w.eventually("the leaders are spread", func() bool {
		for _, s := range c.currentMetadata().Shards {
			if s.Leader != s.Replicas[0] {
				return false
			}
		}
		return len(clustertest.LeaderCounts(*c.currentMetadata())) == 3
	})

	d := w.start(clustertest.Node(4, ""))
	d.join(a)
	nodes := []*testNode{a, b, c, d}
	w.eventually("the fourth node takes its share", func() bool { return len(a.currentMetadata().Nodes) == 4 && w.converged(nodes...) })

	var shard metadata.Shard
	var to metadata.NodeID
	w.eventually("a move begins", func() bool { // refused while the planner's own moves are in progress
		shard = b.currentMetadata().Shards[1]
		to = clustertest.ID(1 + slices.IndexFunc(nodes, func(n *testNode) bool { return !slices.Contains(shard.Replicas, n.self.ID) }))
		_, err := b.do(metadata.MoveReplica{Shard: shard.ID, From: shard.Replicas[0], To: to})
		return err == nil
	})
	w.eventually("the replica of the leader moves", func() bool {
		return slices.Contains(a.currentMetadata().Shard(shard.ID).Replicas, to) && w.converged(nodes...)
	})
	if _, err := b.do(metadata.MoveReplica{Shard: shard.ID, From: shard.Replicas[0], To: to}); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), "no replica") {
		t.Errorf("the same move again: %v", err)
	}

	if _, err := c.do(metadata.Drain{Node: d.self.ID}); err != nil {
		t.Fatal(err)
	}
	w.eventually("the drained node is empty", func() bool { return b.currentMetadata().CheckRemovable(d.self.ID) == nil && w.converged(nodes...) })
	if _, err := c.do(metadata.Undrain{Node: d.self.ID}); err != nil {
		t.Fatal(err)
	}
	w.eventually("the cluster converges", func() bool { return w.converged(nodes...) })

	var lost, left []*testNode
	for _, n := range nodes {
		if n.meta.Load().Leads() && len(lost) == 0 {
			lost = append(lost, n)
		} else {
			left = append(left, n)
		}
	}
	lost[0].isolate()
	w.eventually("the lost node is replaced", func() bool {
		md := left[0].currentMetadata()
		if n := md.Node(lost[0].self.ID); n.State != metadata.NodeGone {
			return false
		}
		return !slices.ContainsFunc(md.Shards, func(s metadata.Shard) bool { return slices.Contains(s.Replicas, lost[0].self.ID) }) && w.converged(left...)
	})
}

// TestConcurrentMetadataUpdatesAreSerialized checks that no update is lost when several nodes submit them concurrently.
func TestConcurrentMetadataUpdatesAreSerialized(t *testing.T) {
	inSimulatedTime(t, testConcurrentMetadataUpdatesAreSerialized)
}

func testConcurrentMetadataUpdatesAreSerialized(t *testing.T, w *testNetwork) {
	a := w.start(clustertest.Node(1, ""))
	a.bootstrap(1, 3)
	b := w.start(clustertest.Node(2, ""))
	b.join(a)
	w.eventually("the second node has the metadata", func() bool { return len(b.currentMetadata().Nodes) == 2 && w.converged(a, b) })
	const each = 5
	var all sync.WaitGroup
	for _, n := range []*testNode{a, b, a, b} {
		all.Go(func() {
			for range each {
				if _, err := n.do(metadata.AddShards{Count: 1}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	if got := len(a.currentMetadata().Shards); got != 1+4*each {
		t.Errorf("got %d shards; an update was lost or repeated", got)
	}
}

// TestInvalidJoinIsRefused checks joins with a conflicting address, release or cluster ID, and through a node that is not a member.
func TestInvalidJoinIsRefused(t *testing.T) { inSimulatedTime(t, testInvalidJoinIsRefused) }

func testInvalidJoinIsRefused(t *testing.T, w *testNetwork) {
	a := w.start(clustertest.Node(1, ""))
	a.bootstrap(1, 3)
	b := w.start(clustertest.Node(2, ""))
	b.join(a)
	w.eventually("the second node has the metadata", func() bool { return len(b.currentMetadata().Nodes) == 2 })
	ctx := context.Background()
	for want, self := range map[string]func(*metadata.Node){
		"has the address":    func(n *metadata.Node) { n.Client = a.self.Client },
		"already uses level": func(n *metadata.Node) { n.FeatureLevel = 1 },
		"not host:port":      func(n *metadata.Node) { n.Peer = "x" },
	} {
		n := clustertest.Node(3, "")
		self(&n)
		if _, err := b.client.Join(ctx, b.self.Peer, "", n); !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), want) {
			t.Errorf("wanted %q, got %v", want, err)
		}
	}
	if _, err := b.client.Join(ctx, a.self.Peer, strings.Repeat("a", 40), clustertest.Node(3, "")); !errors.Is(err, metadata.ErrRefused) {
		t.Errorf("join with another cluster's ID: %v", err)
	}
	nonMember := w.start(clustertest.Node(3, ""))
	if _, err := b.client.Join(ctx, nonMember.self.Peer, "", clustertest.Node(4, "")); err == nil || errors.Is(err, metadata.ErrRefused) {
		t.Errorf("join through a non-member: %v", err)
	}
	if _, err := b.client.Join(ctx, "10.0.0.99:1", "", clustertest.Node(4, "")); !errors.Is(err, errUnreachable) || errors.Is(err, raftfsm.ErrIndeterminate) {
		t.Errorf("join through an unreachable address: %v", err)
	}
	// A wiped disk: a new node at the address of an old one.
	wiped := clustertest.Node(9, "")
	wiped.Peer, wiped.Client = b.self.Peer, b.self.Client
	if _, err := nonMember.client.Join(ctx, a.self.Peer, "", wiped); !errors.Is(err, metadata.ErrRefused) {
		t.Errorf("join with the address of a live member: %v", err)
	}
	fresh := w.start(wiped)
	if _, err := fresh.client.Join(ctx, a.self.Peer, "", wiped); err != nil {
		t.Error(err)
	}
}

func TestControlAPITransfersLeadership(t *testing.T) {
	inSimulatedTime(t, testControlAPITransfersLeadership)
}

func testControlAPITransfersLeadership(t *testing.T, w *testNetwork) {
	nodes := w.startCluster(1, 3)
	w.eventually("three voters", func() bool {
		d := nodes[0].currentMetadata()
		return len(d.Voters) == 3 && len(d.Shards[0].Replicas) == 3 && w.converged(nodes...)
	})
	ctx := context.Background()
	w.eventually("leadership moves to the named node", func() bool {
		for _, n := range nodes[:2] {
			_ = nodes[2].client.Transfer(ctx, n.self.Peer, metadata.MetaGroup, nodes[2].self.ID)
		}
		return nodes[2].meta.Load().Leads()
	})
	w.eventually("leadership moves to the most up-to-date follower", func() bool {
		_ = nodes[0].client.Transfer(ctx, nodes[2].self.Peer, metadata.MetaGroup, "")
		return !nodes[2].meta.Load().Leads()
	})
	w.eventually("leadership moves back", func() bool {
		for _, n := range nodes[:2] {
			_ = nodes[2].client.Transfer(ctx, n.self.Peer, metadata.MetaGroup, nodes[2].self.ID)
		}
		return nodes[2].meta.Load().Leads()
	})
	if err := nodes[0].client.Transfer(ctx, nodes[2].self.Peer, metadata.MetaGroup, clustertest.ID(9)); !errors.Is(err, metadata.ErrRefused) {
		t.Errorf("transfer to an unknown node: %v", err)
	}
	if err := nodes[0].client.Transfer(ctx, nodes[2].self.Peer, 77, clustertest.ID(1)); !errors.Is(err, raftfsm.ErrNotLeader) {
		t.Errorf("transfer of an unknown group: %v", err)
	}
	s, err := nodes[0].client.Status(ctx, nodes[2].self.Peer)
	if err != nil || s.Node != nodes[2].self.ID || len(s.Replicas) != 2 {
		t.Errorf("unexpected node status: %v %+v", err, s)
	}
}
