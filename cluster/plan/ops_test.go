package plan

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// threeNodeCluster returns the metadata of a cluster of three nodes with three replicas per shard.
func threeNodeCluster(t testing.TB, shards int) metadata.Cluster {
	t.Helper()
	d := clustertest.MustApply(t, clustertest.OneNode(t, shards, 3), metadata.Join{Node: clustertest.Node(2, "")}, metadata.Join{Node: clustertest.Node(3, "")})
	return planUntilStable(t, d, nil)
}

// planUntilStable runs the planner until it changes nothing. Each move completes immediately.
func planUntilStable(t testing.TB, d metadata.Cluster, silence Silence) metadata.Cluster {
	t.Helper()
	p := Planner{ReplaceAfter: 1000, Seen: 10}
	p.EnsureDefaults()
	for range 1000 {
		next, changed, err := metadata.ApplyChange(d, func(d metadata.Cluster) (metadata.Cluster, error) { return p.Plan(d, silence, 0) })
		if err != nil {
			t.Fatal(err)
		}
		if !changed {
			return d
		}
		for _, m := range next.Moves {
			next = clustertest.MustApply(t, next, metadata.EndMove{Move: m.ID, To: m.To})
		}
		d = next
	}
	t.Fatal("the planner does not converge")
	return d
}

// TestInvalidOpsAreRefused checks the error of each invalid operation, and that the metadata is left unchanged.
func TestInvalidOpsAreRefused(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 2), metadata.Join{Node: clustertest.Node(4, "")}, metadata.Drain{Node: clustertest.ID(2)})
	d = clustertest.MustApply(t, d, metadata.MoveReplica{Shard: 2, From: d.Shards[1].Replicas[0], To: clustertest.ID(4)}, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 9}}})
	here := MissingFrom(d.Shards[0].Replicas, []metadata.NodeID{clustertest.ID(2)})[0]
	level := func(n metadata.Node, level int) metadata.Node { n.FeatureLevel = level; return n }
	at := func(n metadata.Node, peer string) metadata.Node { n.Peer = peer; return n }
	one := clustertest.OneNode(t, 1, 3)
	for _, c := range []struct {
		d    metadata.Cluster
		op   metadata.Op
		want string
	}{
		{d, metadata.Join{ClusterID: strings.Repeat("0", 40), Node: clustertest.Node(5, "")}, "another cluster"},
		{d, metadata.Join{ClusterID: d.ClusterID, Node: clustertest.Node(5, "")}, "was removed from the cluster"},
		{d, metadata.Recover{ClusterID: strings.Repeat("0", 40), Self: clustertest.ID(9)}, "not a member"},
		{d, metadata.Join{Node: metadata.Node{ID: "x"}}, "not 40 hexadecimal digits"},
		{d, metadata.Join{Node: at(clustertest.Node(5, ""), clustertest.Node(1, "").Peer)}, "has the address"},
		{d, metadata.Join{Node: level(clustertest.Node(5, ""), 2)}, "already uses level"},
		{d, metadata.Join{Node: level(clustertest.Node(5, ""), 0)}, "the feature level 0"},
		{d, metadata.Drain{Node: clustertest.ID(9)}, "not a member"},
		{one, metadata.Drain{Node: clustertest.ID(1)}, "the last one"},
		{threeNodeCluster(t, 1), metadata.Drain{Node: clustertest.ID(1)}, "add a node"},
		{d, metadata.Undrain{Node: clustertest.ID(9)}, "not a member"},
		{d, metadata.Remove{Node: clustertest.ID(9)}, "not a member"},
		{one, metadata.Remove{Node: clustertest.ID(1)}, "the last one"},
		{lastVoter(t), metadata.Remove{Node: clustertest.ID(1)}, "is the last voter of the meta group"},
		{threeNodeCluster(t, 1), metadata.Remove{Node: clustertest.ID(1)}, "has a replica of shard 1"},
		{clustertest.MustApply(t, one, metadata.Join{Node: clustertest.Node(2, "")}), metadata.Remove{Node: clustertest.ID(1)}, "the only replica of shard 1"},
		{d, metadata.SetReplicationFactor{Replicas: 0}, "number of replicas 0"},
		{d, metadata.AddShards{Count: 0}, "cannot add 0 shards"},
		{d, metadata.RemoveShard{Shard: 9}, "no shard 9"},
		{d, metadata.RemoveShard{Shard: 1}, "owns 8192 slots"},
		{d, metadata.SetBorn{Shard: 9, Node: clustertest.ID(1)}, "no shard 9"},
		{d, metadata.SetBorn{Shard: 1, Node: clustertest.ID(2)}, "is bootstrapped by"},
		{d, metadata.SetLeader{Shard: 1, Node: clustertest.ID(9), Term: 1}, "not a member"},
		{d, metadata.MoveReplica{Shard: 9}, "no shard 9"},
		{d, metadata.MoveReplica{Shard: 1, From: here, To: clustertest.ID(9)}, "not a member"},
		{d, metadata.MoveReplica{Shard: 1, From: here, To: clustertest.ID(2)}, "is draining"},
		{d, metadata.MoveReplica{Shard: 1, From: clustertest.ID(4), To: clustertest.ID(4)}, "has no replica"},
		{d, metadata.MoveReplica{Shard: 1, From: here, To: here}, "already"},
		{d, metadata.PreferLeader{Shard: 9, Node: clustertest.ID(1)}, "no shard 9"},
		{d, metadata.PreferLeader{Shard: 1, Node: clustertest.ID(4)}, "does not vote"},
		{d, metadata.PauseMove{Move: 9}, "no move 9"},
		{d, metadata.CancelMove{Move: 9}, "no move 9"},
		{d, metadata.MigrateSlots{From: 1, To: 9, Slots: []metadata.Range{{From: 10, To: 10}}}, "no shard 9"},
		{d, metadata.MigrateSlots{From: 9, To: 1, Slots: []metadata.Range{{From: 10, To: 10}}}, "no shard 9"},
		{d, metadata.MigrateSlots{From: 1, To: 1, Slots: []metadata.Range{{From: 10, To: 10}}}, "already"},
		{d, metadata.MigrateSlots{From: 1, To: 2}, "no slots were specified"},
		{d, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 1, To: 0}}}, "invalid slot range 1 to 0"},
		{d, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 9, To: 10}}}, "is already moving"},
		{d, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 10, To: 8192}}}, "does not own the slots 8192 to 8192"},
		{d, metadata.AttemptMigration{Migration: d.Migrations[0].ID, Attempt: 7}, "not the current one"},
		{d, metadata.FlipMigration{Migration: d.Migrations[0].ID, Attempt: 0}, "is copying"},
		{d, metadata.EndMigration{Migration: d.Migrations[0].ID}, "has not ended"},
		{d, metadata.CancelMigration{Migration: 99}, "no migration 99"},
	} {
		before, _ := c.d.Encode()
		_, changed, err := metadata.ApplyChange(c.d, c.op.Apply)
		if err == nil || changed || !errors.Is(err, metadata.ErrRefused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%T %+v: wanted a refusal with %q, got %v", c.op, c.op, c.want, err)
		}
		if after, _ := c.d.Encode(); string(after) != string(before) {
			t.Errorf("%T %+v: modified its input", c.op, c.op)
		}
	}
	d = clustertest.MustApply(t, d, metadata.Undrain{Node: clustertest.ID(2)})
	moving := metadata.MoveReplica{Shard: 2, From: d.Shards[1].Replicas[1], To: d.Moves[0].From}
	if _, err := moving.Apply(d); err == nil || !strings.Contains(err.Error(), "is in progress") {
		t.Errorf("a second move of a shard: %v", err)
	}
}

// lastVoter returns a cluster whose first node has no replicas but is the meta group's only voter.
func lastVoter(t testing.TB) metadata.Cluster {
	d := clustertest.MustApply(t, clustertest.OneNode(t, 1, 1), metadata.Join{Node: clustertest.Node(2, "")})
	d.Shards[0].Replicas = []metadata.NodeID{clustertest.ID(2)}
	return d
}

func TestRecoverLeavesOneNode(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 3), metadata.Join{Node: clustertest.Node(4, "")})
	d = clustertest.MustApply(t, d, metadata.Drain{Node: clustertest.ID(2)}, metadata.MigrateSlots{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 9}}})
	for i := range d.Shards {
		d = clustertest.MustApply(t, d, metadata.SetBorn{Shard: d.Shards[i].ID, Node: d.Shards[i].Founder}, metadata.SetLeader{Shard: d.Shards[i].ID, Node: clustertest.ID(3), Term: 7})
	}
	o := metadata.Recover{ClusterID: strings.Repeat("a", 40), Self: clustertest.ID(2), Held: []uint32{1, 3}}
	r := clustertest.MustApply(t, d, o)
	if r.ClusterID != o.ClusterID || len(r.Nodes) != 1 || r.Nodes[0].ID != clustertest.ID(2) || r.Nodes[0].State != metadata.NodeUp || r.Epoch <= d.Epoch || len(r.Moves) > 0 {
		t.Errorf("want a new cluster of node 2 alone: %+v", r)
	}
	for _, s := range r.Shards {
		held := s.ID != 2
		if !reflect.DeepEqual(s.Replicas, []metadata.NodeID{clustertest.ID(2)}) || s.Born != held || held != (s.Term == 7) || s.Leader != "" || !held && s.Founder != clustertest.ID(2) {
			t.Errorf("unexpected shard after recovery: %+v", s)
		}
	}
	if again, changed, err := metadata.ApplyChange(r, o.Apply); changed || err != nil {
		t.Errorf("repeated recovery: %+v, %v", again, err)
	}
}

// TestRejoinUpdatesMembership checks that a repeated join is a no-op, that a member can change its address, and that a member
// superseded by a new node at its address is removed.
func TestRejoinUpdatesMembership(t *testing.T) {
	d := clustertest.MustApply(t, clustertest.OneNode(t, 1, 3), metadata.Join{Node: clustertest.Node(2, "")})
	again := clustertest.MustApply(t, d, metadata.Join{ClusterID: clustertest.ClusterID, Node: clustertest.Node(2, "")})
	if again.Version != d.Version {
		t.Error("joining twice changed the document")
	}
	moved := clustertest.Node(2, "")
	moved.Peer = "10.9.9.9:1"
	if d = clustertest.MustApply(t, d, metadata.Drain{Node: clustertest.ID(2)}, metadata.Join{Node: moved}); d.Node(clustertest.ID(2)).Peer != moved.Peer || d.Node(clustertest.ID(2)).State != metadata.NodeDraining {
		t.Errorf("after a new address: %+v", d.Node(clustertest.ID(2)))
	}
	wiped := clustertest.Node(5, "")
	wiped.Peer, wiped.Client = moved.Peer, moved.Client
	if d = clustertest.MustApply(t, d, metadata.Join{Node: wiped, Superseded: []metadata.NodeID{clustertest.ID(2)}}); d.Node(clustertest.ID(2)).State != metadata.NodeGone || d.Node(clustertest.ID(5)) == nil {
		t.Errorf("after a wiped disk: %+v", d.Nodes)
	}
	if d = planUntilStable(t, d, nil); d.Node(clustertest.ID(2)) != nil {
		t.Errorf("the superseded node has no replicas but is still a member: %+v", d)
	}
}

// TestGoneNodeIsRemovableAfterDrain checks that a gone node without a replacement keeps its vote in the meta group until it is
// drained. It can then be removed, which shrinks the group.
func TestGoneNodeIsRemovableAfterDrain(t *testing.T) {
	for _, c := range []struct{ nodes, replicas, voters int }{{5, 3, 3}, {3, 1, 1}, {3, 2, 1}, {2, 1, 1}} {
		d := clustertest.OneNode(t, 2, c.replicas)
		for n := 2; n <= c.nodes; n++ {
			d = clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Node(n, "")})
		}
		dead := clustertest.ID(c.nodes)
		silence := Silence{dead: 5000}
		d = planUntilStable(t, planUntilStable(t, d, nil), silence)
		if d.Node(dead).State != metadata.NodeGone {
			t.Fatalf("%+v: the dead node is not gone: %+v", c, d.Nodes)
		}
		if _, err := (metadata.Remove{Node: dead}).Apply(d); c.nodes > 2 && err == nil {
			t.Fatalf("%+v: a voter was removed without a drain", c)
		}
		d = planUntilStable(t, clustertest.MustApply(t, d, metadata.Drain{Node: dead}), silence)
		d = planUntilStable(t, clustertest.MustApply(t, d, metadata.Remove{Node: dead}), silence)
		if len(d.Voters) != c.voters {
			t.Errorf("%+v: voters %v", c, d.Voters)
		}
	}
}

// TestDrainOfGoneNodeNeedsReplacement checks that the drain is refused if too few nodes would remain, and that the node is removed
// automatically once a new node has its address.
func TestDrainOfGoneNodeNeedsReplacement(t *testing.T) {
	d := planUntilStable(t, threeNodeCluster(t, 1), Silence{clustertest.ID(3): 5000})
	if _, err := (metadata.Drain{Node: clustertest.ID(3)}).Apply(d); err == nil || !strings.Contains(err.Error(), "2 nodes would be left, and shard 1 has 3 replicas") {
		t.Errorf("drained: %v", err)
	}
	wiped := clustertest.Node(4, "")
	wiped.Peer, wiped.Client = clustertest.Node(3, "").Peer, clustertest.Node(3, "").Client
	d = clustertest.MustApply(t, d, metadata.Join{Node: wiped})
	d = clustertest.MustApply(t, d, metadata.Drain{Node: clustertest.ID(3)}, metadata.Join{ClusterID: clustertest.ClusterID, Node: wiped})
	if d = planUntilStable(t, d, nil); d.Node(clustertest.ID(3)) != nil || len(d.Voters) != 3 {
		t.Errorf("want node 3 removed and three voters: %+v", d)
	}
}

// TestSupersededNodeLosesVoteFirst checks that of two gone voters, the one whose address was reused is replaced, since only the other
// can return.
func TestSupersededNodeLosesVoteFirst(t *testing.T) {
	d := clustertest.OneNode(t, 1, 3)
	for n := 2; n <= 5; n++ {
		d = clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Node(n, "")})
	}
	silence := Silence{clustertest.ID(4): 5000, clustertest.ID(5): 5000}
	d = planUntilStable(t, planUntilStable(t, d, nil), silence)
	for _, at := range []int{4, 5} {
		wiped := clustertest.Node(6, "")
		wiped.Peer, wiped.Client = clustertest.Node(at, "").Peer, clustertest.Node(at, "").Client
		next := planUntilStable(t, clustertest.MustApply(t, d, metadata.Join{Node: wiped}), silence)
		if len(next.Voters) != 5 || next.Node(clustertest.ID(at)) != nil || next.Node(clustertest.ID(9-at)) == nil {
			t.Errorf("%d is replaced: voters %v of %+v", at, next.Voters, next.Nodes)
		}
	}
}

// TestMemberCannotSupersedeAnotherMember checks that a member that restarts at another member's address is refused until the other has
// reported a new address or is gone.
func TestMemberCannotSupersedeAnotherMember(t *testing.T) {
	d := threeNodeCluster(t, 1)
	x, y := clustertest.Node(2, ""), clustertest.Node(3, "")
	x.Peer, x.Client = y.Peer, y.Client
	y.Peer, y.Client = "10.9.9.9:1", "10.9.9.9:2"
	moved := metadata.Join{ClusterID: clustertest.ClusterID, Node: x, Superseded: []metadata.NodeID{y.ID}}
	if next, _, err := metadata.ApplyChange(d, moved.Apply); !errors.Is(err, metadata.ErrRefused) || next.Node(y.ID).State != metadata.NodeUp {
		t.Errorf("want a refusal that leaves the other member up, got %v: %+v", err, next.Nodes)
	}
	if updated := clustertest.MustApply(t, d, metadata.Join{ClusterID: clustertest.ClusterID, Node: y}, moved); updated.Node(x.ID).Peer != x.Peer || updated.Node(y.ID).State != metadata.NodeUp {
		t.Errorf("after the other member reported its address: %+v", updated.Nodes)
	}
	if later := clustertest.MustApply(t, planUntilStable(t, d, Silence{y.ID: 5000}), moved); later.Node(x.ID).Peer != x.Peer {
		t.Errorf("after the other is gone: %+v", later.Nodes)
	}
}

func TestCancelMoveRestoresPlacement(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 1), metadata.Join{Node: clustertest.Node(4, "")})
	from := d.Shards[0].Replicas[1]
	before := d.Shards[0].Replicas
	d = clustertest.MustApply(t, d, metadata.MoveReplica{Shard: 1, From: from, To: clustertest.ID(4)})
	if d.Shards[0].Replicas[1] != clustertest.ID(4) {
		t.Fatal(d.Shards[0])
	}
	move := d.Moves[0].ID
	d = clustertest.MustApply(t, d, metadata.PauseMove{Move: move})
	if !d.ShardPaused(1) {
		t.Error("not paused")
	}
	d = clustertest.MustApply(t, d, metadata.ResumeMove{Move: move}, metadata.CancelMove{Move: move}, metadata.CancelMove{Move: move}, metadata.EndMove{Move: move, To: clustertest.ID(4)})
	if d.MayDrop(1, clustertest.ID(4)) || len(d.Moves) != 1 {
		t.Error("the replica may be dropped while it may still be in the Raft group")
	}
	d = clustertest.MustApply(t, d, metadata.EndMove{Move: move, To: from})
	if !d.MayDrop(1, clustertest.ID(4)) || d.MayDrop(1, from) || d.MayDrop(metadata.MetaGroup, clustertest.ID(4)) || !d.MayDrop(9, from) {
		t.Error("the wrong replicas may be dropped")
	}
	if !reflect.DeepEqual(d.Shards[0].Replicas, before) || len(d.Moves) != 0 {
		t.Errorf("the canceled move remains or has changed the replicas: %+v", d)
	}
	if after := planUntilStable(t, d, nil); !reflect.DeepEqual(after.Shards[0].Replicas, before) {
		t.Error("the planner repeated a canceled move")
	}
	d = clustertest.MustApply(t, d, metadata.MoveReplica{Shard: 1, From: from, To: clustertest.ID(4)}, metadata.Undrain{Node: from})
	d.Node(from).State = metadata.NodeGone
	if _, err := (metadata.CancelMove{Move: d.Moves[0].ID}).Apply(d); err == nil || !strings.Contains(err.Error(), "leaving or has left") {
		t.Errorf("canceled back to a node that is gone: %v", err)
	}
}

// TestFailoverLeaderStaysUnlessUnbalanced checks that a newly elected leader becomes the preferred one, unless the shard is pinned or
// leaders would be unevenly spread.
func TestFailoverLeaderStaysUnlessUnbalanced(t *testing.T) {
	for _, c := range []struct {
		shards      int
		pinned      bool
		staysLeader bool
	}{{1, false, true}, {1, true, false}, {3, false, false}} {
		d := threeNodeCluster(t, c.shards)
		first, next := d.Shards[0].Replicas[0], d.Shards[0].Replicas[1]
		if c.pinned {
			d = clustertest.MustApply(t, d, metadata.PreferLeader{Shard: 1, Node: first})
		}
		d = planUntilStable(t, clustertest.MustApply(t, d, metadata.SetLeader{Shard: 1, Node: first, Term: 2}, metadata.SetLeader{Shard: 1, Node: next, Term: 3}), nil)
		if s := d.Shards[0]; s.Leader != next || (s.Replicas[0] == next) != c.staysLeader {
			t.Errorf("%+v: wrong leader or preferred leader: %+v", c, s)
		}
	}
}
