package cluster

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

// threeNodeCluster returns the metadata of a cluster of three nodes with three replicas per shard.
func threeNodeCluster(t testing.TB, shards int) Document {
	t.Helper()
	d := mustApply(t, oneNodeCluster(t, shards, 3), Join{Node: makeNode(2, "")}, Join{Node: makeNode(3, "")})
	return planUntilStable(t, d, nil)
}

// planUntilStable runs the planner until it changes nothing. Each move completes immediately.
func planUntilStable(t testing.TB, d Document, silence Silence) Document {
	t.Helper()
	p := Planner{ReplaceAfter: 1000, Seen: 10}
	p.EnsureDefaults()
	for range 1000 {
		next, changed, err := applyChange(d, func(d Document) (Document, error) { return p.Plan(d, silence, 0) })
		if err != nil {
			t.Fatal(err)
		}
		if !changed {
			return d
		}
		for _, m := range next.Moves {
			next = mustApply(t, next, EndMove{m.ID, m.To})
		}
		d = next
	}
	t.Fatal("the planner does not converge")
	return d
}

// TestInvalidOpsAreRefused checks the error of each invalid operation, and that the metadata is left unchanged.
func TestInvalidOpsAreRefused(t *testing.T) {
	d := mustApply(t, threeNodeCluster(t, 2), Join{Node: makeNode(4, "")}, Drain{id(2)})
	d = mustApply(t, d, MoveReplica{Shard: 2, From: d.Shards[1].Replicas[0], To: id(4)}, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}})
	here := missingFrom(d.Shards[0].Replicas, []NodeID{id(2)})[0]
	level := func(n Node, level int) Node { n.FeatureLevel = level; return n }
	at := func(n Node, peer string) Node { n.Peer = peer; return n }
	one := oneNodeCluster(t, 1, 3)
	for _, c := range []struct {
		d    Document
		op   Op
		want string
	}{
		{d, Join{ClusterID: strings.Repeat("0", 40), Node: makeNode(5, "")}, "another cluster"},
		{d, Join{ClusterID: d.ClusterID, Node: makeNode(5, "")}, "was removed from the cluster"},
		{d, Recover{ClusterID: strings.Repeat("0", 40), Self: id(9)}, "not a member"},
		{d, Join{Node: Node{ID: "x"}}, "not 40 hexadecimal digits"},
		{d, Join{Node: at(makeNode(5, ""), makeNode(1, "").Peer)}, "has the address"},
		{d, Join{Node: level(makeNode(5, ""), 2)}, "already uses level"},
		{d, Join{Node: level(makeNode(5, ""), 0)}, "the feature level 0"},
		{d, Drain{id(9)}, "not a member"},
		{one, Drain{id(1)}, "the last one"},
		{threeNodeCluster(t, 1), Drain{id(1)}, "add a node"},
		{d, Undrain{id(9)}, "not a member"},
		{d, Remove{id(9)}, "not a member"},
		{one, Remove{id(1)}, "the last one"},
		{lastVoter(t), Remove{id(1)}, "is the last voter of the meta group"},
		{threeNodeCluster(t, 1), Remove{id(1)}, "has a replica of shard 1"},
		{mustApply(t, one, Join{Node: makeNode(2, "")}), Remove{id(1)}, "the only replica of shard 1"},
		{d, SetReplicationFactor{0}, "number of replicas 0"},
		{d, AddShards{0}, "cannot add 0 shards"},
		{d, RemoveShard{9}, "no shard 9"},
		{d, RemoveShard{1}, "owns 8192 slots"},
		{d, SetBorn{9, id(1)}, "no shard 9"},
		{d, SetBorn{1, id(2)}, "is bootstrapped by"},
		{d, SetLeader{1, id(9), 1}, "not a member"},
		{d, MoveReplica{Shard: 9}, "no shard 9"},
		{d, MoveReplica{Shard: 1, From: here, To: id(9)}, "not a member"},
		{d, MoveReplica{Shard: 1, From: here, To: id(2)}, "is draining"},
		{d, MoveReplica{Shard: 1, From: id(4), To: id(4)}, "has no replica"},
		{d, MoveReplica{Shard: 1, From: here, To: here}, "already"},
		{d, PreferLeader{9, id(1)}, "no shard 9"},
		{d, PreferLeader{1, id(4)}, "does not vote"},
		{d, PauseMove{9}, "no move 9"},
		{d, CancelMove{9}, "no move 9"},
		{d, MigrateSlots{From: 1, To: 9, Slots: []Range{{From: 10, To: 10}}}, "no shard 9"},
		{d, MigrateSlots{From: 9, To: 1, Slots: []Range{{From: 10, To: 10}}}, "no shard 9"},
		{d, MigrateSlots{From: 1, To: 1, Slots: []Range{{From: 10, To: 10}}}, "already"},
		{d, MigrateSlots{From: 1, To: 2}, "no slots were specified"},
		{d, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 1, To: 0}}}, "invalid slot range 1 to 0"},
		{d, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 9, To: 10}}}, "is already moving"},
		{d, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 10, To: 8192}}}, "does not own the slots 8192 to 8192"},
		{d, AttemptMigration{d.Migrations[0].ID, 7}, "not the current one"},
		{d, FlipMigration{d.Migrations[0].ID, 0}, "is copying"},
		{d, EndMigration{d.Migrations[0].ID}, "has not ended"},
		{d, CancelMigration{99}, "no migration 99"},
	} {
		before, _ := c.d.Encode()
		_, changed, err := applyChange(c.d, c.op.Apply)
		if err == nil || changed || !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%T %+v: wanted a refusal with %q, got %v", c.op, c.op, c.want, err)
		}
		if after, _ := c.d.Encode(); string(after) != string(before) {
			t.Errorf("%T %+v: modified its input", c.op, c.op)
		}
	}
	d = mustApply(t, d, Undrain{id(2)})
	moving := MoveReplica{Shard: 2, From: d.Shards[1].Replicas[1], To: d.Moves[0].From}
	if _, err := moving.Apply(d); err == nil || !strings.Contains(err.Error(), "is in progress") {
		t.Errorf("a second move of a shard: %v", err)
	}
}

// lastVoter returns a cluster whose first node has no replicas but is the meta group's only voter.
func lastVoter(t testing.TB) Document {
	d := mustApply(t, oneNodeCluster(t, 1, 1), Join{Node: makeNode(2, "")})
	d.Shards[0].Replicas = []NodeID{id(2)}
	return d
}

func TestRecoverLeavesOneNode(t *testing.T) {
	d := mustApply(t, threeNodeCluster(t, 3), Join{Node: makeNode(4, "")})
	d = mustApply(t, d, Drain{id(2)}, MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}})
	for i := range d.Shards {
		d = mustApply(t, d, SetBorn{d.Shards[i].ID, d.Shards[i].Founder}, SetLeader{d.Shards[i].ID, id(3), 7})
	}
	o := Recover{ClusterID: strings.Repeat("a", 40), Self: id(2), Held: []uint32{1, 3}}
	r := mustApply(t, d, o)
	if r.ClusterID != o.ClusterID || len(r.Nodes) != 1 || r.Nodes[0].ID != id(2) || r.Nodes[0].State != NodeUp || r.Epoch <= d.Epoch || len(r.Moves) > 0 {
		t.Errorf("want a new cluster of node 2 alone: %+v", r)
	}
	for _, s := range r.Shards {
		held := s.ID != 2
		if !reflect.DeepEqual(s.Replicas, []NodeID{id(2)}) || s.Born != held || held != (s.Term == 7) || s.Leader != "" || !held && s.Founder != id(2) {
			t.Errorf("unexpected shard after recovery: %+v", s)
		}
	}
	if again, changed, err := applyChange(r, o.Apply); changed || err != nil {
		t.Errorf("repeated recovery: %+v, %v", again, err)
	}
}

func TestOpEncodingRoundTrips(t *testing.T) {
	for name, empty := range ops {
		b, err := EncodeOp(empty())
		if err != nil {
			t.Fatal(name, err)
		}
		o, err := DecodeOp(b)
		if err != nil || !reflect.DeepEqual(o, empty()) {
			t.Errorf("%s: %v, %+v", name, err, o)
		}
	}
	for _, b := range []string{"", "{}", `{"op":"join","args":{"x":1}}`, `{"op":"joy","args":{}}`, `{"op":"join"}`} {
		if _, err := DecodeOp([]byte(b)); err == nil {
			t.Errorf("%s: accepted", b)
		}
	}
}

// TestRejoinUpdatesMembership checks that a repeated join is a no-op, that a member can change its address, and that a member
// superseded by a new node at its address is removed.
func TestRejoinUpdatesMembership(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 1, 3), Join{Node: makeNode(2, "")})
	again := mustApply(t, d, Join{ClusterID: clusterID, Node: makeNode(2, "")})
	if again.Version != d.Version {
		t.Error("joining twice changed the document")
	}
	moved := makeNode(2, "")
	moved.Peer = "10.9.9.9:1"
	if d = mustApply(t, d, Drain{id(2)}, Join{Node: moved}); d.Node(id(2)).Peer != moved.Peer || d.Node(id(2)).State != NodeDraining {
		t.Errorf("after a new address: %+v", d.Node(id(2)))
	}
	wiped := makeNode(5, "")
	wiped.Peer, wiped.Client = moved.Peer, moved.Client
	if d = mustApply(t, d, Join{Node: wiped, Superseded: []NodeID{id(2)}}); d.Node(id(2)).State != NodeGone || d.Node(id(5)) == nil {
		t.Errorf("after a wiped disk: %+v", d.Nodes)
	}
	if d = planUntilStable(t, d, nil); d.Node(id(2)) != nil {
		t.Errorf("the superseded node has no replicas but is still a member: %+v", d)
	}
}

// TestGoneNodeIsRemovableAfterDrain checks that a gone node without a replacement keeps its vote in the meta group until it is
// drained. It can then be removed, which shrinks the group.
func TestGoneNodeIsRemovableAfterDrain(t *testing.T) {
	for _, c := range []struct{ nodes, replicas, voters int }{{5, 3, 3}, {3, 1, 1}, {3, 2, 1}, {2, 1, 1}} {
		d := oneNodeCluster(t, 2, c.replicas)
		for n := 2; n <= c.nodes; n++ {
			d = mustApply(t, d, Join{Node: makeNode(n, "")})
		}
		dead := id(c.nodes)
		silence := Silence{dead: 5000}
		d = planUntilStable(t, planUntilStable(t, d, nil), silence)
		if d.Node(dead).State != NodeGone {
			t.Fatalf("%+v: the dead node is not gone: %+v", c, d.Nodes)
		}
		if _, err := (Remove{dead}).Apply(d); c.nodes > 2 && err == nil {
			t.Fatalf("%+v: a voter was removed without a drain", c)
		}
		d = planUntilStable(t, mustApply(t, d, Drain{dead}), silence)
		d = planUntilStable(t, mustApply(t, d, Remove{dead}), silence)
		if len(d.Voters) != c.voters {
			t.Errorf("%+v: voters %v", c, d.Voters)
		}
	}
}

// TestDrainOfGoneNodeNeedsReplacement checks that the drain is refused if too few nodes would remain, and that the node is removed
// automatically once a new node has its address.
func TestDrainOfGoneNodeNeedsReplacement(t *testing.T) {
	d := planUntilStable(t, threeNodeCluster(t, 1), Silence{id(3): 5000})
	if _, err := (Drain{id(3)}).Apply(d); err == nil || !strings.Contains(err.Error(), "2 nodes would be left, and shard 1 has 3 replicas") {
		t.Errorf("drained: %v", err)
	}
	wiped := makeNode(4, "")
	wiped.Peer, wiped.Client = makeNode(3, "").Peer, makeNode(3, "").Client
	d = mustApply(t, d, Join{Node: wiped})
	d = mustApply(t, d, Drain{id(3)}, Join{ClusterID: clusterID, Node: wiped})
	if d = planUntilStable(t, d, nil); d.Node(id(3)) != nil || len(d.Voters) != 3 {
		t.Errorf("want node 3 removed and three voters: %+v", d)
	}
}

// TestSupersededNodeLosesVoteFirst checks that of two gone voters, the one whose address was reused is replaced, since only the other
// can return.
func TestSupersededNodeLosesVoteFirst(t *testing.T) {
	d := oneNodeCluster(t, 1, 3)
	for n := 2; n <= 5; n++ {
		d = mustApply(t, d, Join{Node: makeNode(n, "")})
	}
	silence := Silence{id(4): 5000, id(5): 5000}
	d = planUntilStable(t, planUntilStable(t, d, nil), silence)
	for _, at := range []int{4, 5} {
		wiped := makeNode(6, "")
		wiped.Peer, wiped.Client = makeNode(at, "").Peer, makeNode(at, "").Client
		next := planUntilStable(t, mustApply(t, d, Join{Node: wiped}), silence)
		if len(next.Voters) != 5 || next.Node(id(at)) != nil || next.Node(id(9-at)) == nil {
			t.Errorf("%d is replaced: voters %v of %+v", at, next.Voters, next.Nodes)
		}
	}
}

// TestMemberCannotSupersedeAnotherMember checks that a member that restarts at another member's address is refused until the other has
// reported a new address or is gone.
func TestMemberCannotSupersedeAnotherMember(t *testing.T) {
	d := threeNodeCluster(t, 1)
	x, y := makeNode(2, ""), makeNode(3, "")
	x.Peer, x.Client = y.Peer, y.Client
	y.Peer, y.Client = "10.9.9.9:1", "10.9.9.9:2"
	moved := Join{ClusterID: clusterID, Node: x, Superseded: []NodeID{y.ID}}
	if next, _, err := applyChange(d, moved.Apply); !errors.Is(err, ErrRefused) || next.Node(y.ID).State != NodeUp {
		t.Errorf("want a refusal that leaves the other member up, got %v: %+v", err, next.Nodes)
	}
	if updated := mustApply(t, d, Join{ClusterID: clusterID, Node: y}, moved); updated.Node(x.ID).Peer != x.Peer || updated.Node(y.ID).State != NodeUp {
		t.Errorf("after the other member reported its address: %+v", updated.Nodes)
	}
	if later := mustApply(t, planUntilStable(t, d, Silence{y.ID: 5000}), moved); later.Node(x.ID).Peer != x.Peer {
		t.Errorf("after the other is gone: %+v", later.Nodes)
	}
}

// TestMigrationStateTransitions checks which steps are allowed in each state of a migration, that they are idempotent, and when the
// slot map changes.
func TestMigrationStateTransitions(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 1), MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 100, To: 200}, {From: 50, To: 99}}})
	m := d.Migrations[0]
	if !reflect.DeepEqual(m.Slots, []Range{{From: 50, To: 200}}) {
		t.Fatalf("the slot ranges were not merged: %+v", m)
	}
	epoch := d.Epoch
	d = mustApply(t, d, PauseMigration{m.ID})
	if _, err := (OwnMigration{m.ID, 0}).Apply(d); err == nil {
		t.Error("a paused migration took the slots")
	}
	d = mustApply(t, d, ResumeMigration{m.ID}, AttemptMigration{m.ID, 0})
	if _, err := (OwnMigration{m.ID, 0}).Apply(d); err == nil {
		t.Error("a deposed leader took a step")
	}
	d = mustApply(t, d, OwnMigration{m.ID, 1}, OwnMigration{m.ID, 1})
	if _, err := (CancelMigration{m.ID}).Apply(d); err == nil {
		t.Error("a committed migration was canceled")
	}
	if d.Epoch != epoch {
		t.Error("the epoch grew before the map changed")
	}
	d = mustApply(t, d, FlipMigration{m.ID, 1}, FlipMigration{m.ID, 1})
	if d.Epoch != epoch+1 || !reflect.DeepEqual(d.Shards[0].Slots, []Range{{From: 0, To: 49}, {From: 201, To: 8191}}) ||
		!reflect.DeepEqual(d.Shards[1].Slots, []Range{{From: 50, To: 200}, {From: 8192, To: 16383}}) {
		t.Errorf("wrong epoch or slots after the flip: %+v", d.Shards)
	}
	if d = mustApply(t, d, EndMigration{m.ID}, EndMigration{m.ID}); len(d.Migrations) != 0 {
		t.Errorf("migrations remain after the end: %+v", d.Migrations)
	}
	d = mustApply(t, d, MigrateSlots{From: 1, To: 2, Slots: d.Shards[0].Slots})
	id := d.Migrations[0].ID
	d = mustApply(t, d, CancelMigration{id}, CancelMigration{id}, EndMigration{id})
	if len(d.Migrations) != 0 || len(d.Shards[0].Slots) != 2 {
		t.Errorf("a canceled migration remains or has moved slots: %+v", d)
	}
	d = mustApply(t, d, MigrateSlots{From: 1, To: 2, Slots: d.Shards[0].Slots})
	id = d.Migrations[0].ID
	d = mustApply(t, d, OwnMigration{id, 0}, FlipMigration{id, 0}, EndMigration{id}, RemoveShard{1})
	if len(d.Shards) != 1 || len(d.Shards[0].Slots) != 1 {
		t.Errorf("want one shard with all slots: %+v", d.Shards)
	}
}

func TestCancelMoveRestoresPlacement(t *testing.T) {
	d := mustApply(t, threeNodeCluster(t, 1), Join{Node: makeNode(4, "")})
	from := d.Shards[0].Replicas[1]
	before := d.Shards[0].Replicas
	d = mustApply(t, d, MoveReplica{Shard: 1, From: from, To: id(4)})
	if d.Shards[0].Replicas[1] != id(4) {
		t.Fatal(d.Shards[0])
	}
	move := d.Moves[0].ID
	d = mustApply(t, d, PauseMove{move})
	if !d.ShardPaused(1) {
		t.Error("not paused")
	}
	d = mustApply(t, d, ResumeMove{move}, CancelMove{move}, CancelMove{move}, EndMove{move, id(4)})
	if d.MayDrop(1, id(4)) || len(d.Moves) != 1 {
		t.Error("the replica may be dropped while it may still be in the Raft group")
	}
	d = mustApply(t, d, EndMove{move, from})
	if !d.MayDrop(1, id(4)) || d.MayDrop(1, from) || d.MayDrop(MetaGroup, id(4)) || !d.MayDrop(9, from) {
		t.Error("the wrong replicas may be dropped")
	}
	if !reflect.DeepEqual(d.Shards[0].Replicas, before) || len(d.Moves) != 0 {
		t.Errorf("the canceled move remains or has changed the replicas: %+v", d)
	}
	if after := planUntilStable(t, d, nil); !reflect.DeepEqual(after.Shards[0].Replicas, before) {
		t.Error("the planner repeated a canceled move")
	}
	d = mustApply(t, d, MoveReplica{Shard: 1, From: from, To: id(4)}, Undrain{from})
	d.Node(from).State = NodeGone
	if _, err := (CancelMove{d.Moves[0].ID}).Apply(d); err == nil || !strings.Contains(err.Error(), "leaving or has left") {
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
			d = mustApply(t, d, PreferLeader{1, first})
		}
		d = planUntilStable(t, mustApply(t, d, SetLeader{1, first, 2}, SetLeader{1, next, 3}), nil)
		if s := d.Shards[0]; s.Leader != next || (s.Replicas[0] == next) != c.staysLeader {
			t.Errorf("%+v: wrong leader or preferred leader: %+v", c, s)
		}
	}
}

// TestOldMigrationBlocksNewOnes checks that no migration starts while a much older one is in progress, because shards remember only
// recent migration IDs.
func TestOldMigrationBlocksNewOnes(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 1), MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 0, To: 9}}})
	next := MigrateSlots{From: 1, To: 2, Slots: []Range{{From: 20, To: 29}}}
	d.NextID += 500
	mustApply(t, d, next)
	d.NextID += 20
	if _, err := next.Apply(d); !errors.Is(err, ErrRefused) {
		t.Fatal(err)
	}
	mustApply(t, d, CancelMigration{d.Migrations[0].ID}, EndMigration{d.Migrations[0].ID}, next)
}
