package plan

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
)

// TestRingMovesReplicasOnlyToNewNode checks that a new node takes about its fair share, at most one replica per shard, and that
// nothing moves between other nodes.
func TestRingMovesReplicasOnlyToNewNode(t *testing.T) {
	const shards, replicas = 500, 3
	for _, zones := range []int{0, 2, 3, 5} {
		for _, n := range []int{3, 4, 6, 12} {
			before, after := metadata.NewRing(clustertest.Nodes(1, n, zones)), metadata.NewRing(clustertest.Nodes(1, n+1, zones))
			moved := 0
			for s := range uint32(shards) {
				a, b := before.Place(s, replicas), after.Place(s, replicas)
				fresh := MissingFrom(b, a)
				if len(fresh) > 1 || len(fresh) == 1 && fresh[0] != clustertest.ID(n+1) {
					t.Fatalf("%d nodes, %d zones, shard %d: from %v to %v", n, zones, s, a, b)
				}
				moved += len(fresh)
			}
			share := float64(moved) / (shards * replicas)
			if fair := 1 / float64(n+1); zones == 0 && (share < fair*0.7 || share > fair*1.3) {
				t.Errorf("%d nodes and one more: %.3f of the replicas moved, fair is %.3f", n, share, fair)
			}
		}
	}
}

// TestPlannerAddsVotersAsClusterGrows checks the numbers of voters and learners for two to seven nodes, and that a fourth node takes
// about a quarter of the replicas.
func TestPlannerAddsVotersAsClusterGrows(t *testing.T) {
	d := planUntilStable(t, clustertest.OneNode(t, 1, 3), nil)
	for n := 2; n <= 7; n++ {
		d = planUntilStable(t, clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Node(n, "")}), nil)
		voters, learners := d.Desired(1)
		if want := []int{0, 1, 1, 3, 3, 3, 3, 3}[n]; len(voters) != want || len(voters)+len(learners) != min(n, 3) {
			t.Errorf("%d nodes: voters %v, learners %v", n, voters, learners)
		}
		voters, learners = d.Desired(metadata.MetaGroup)
		if want := []int{0, 1, 1, 3, 3, 5, 5, 5}[n]; len(voters) != want || len(voters)+len(learners) != n {
			t.Errorf("%d nodes: %d voters of the meta group, %d learners", n, len(voters), len(learners))
		}
	}
	d = threeNodeCluster(t, 64)
	next := planUntilStable(t, clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Node(4, "")}), nil)
	moved := 0
	for i := range d.Shards {
		fresh := MissingFrom(next.Shards[i].Replicas, d.Shards[i].Replicas)
		if len(fresh) > 1 || len(fresh) == 1 && fresh[0] != clustertest.ID(4) {
			t.Fatalf("from %v to %v", d.Shards[i].Replicas, next.Shards[i].Replicas)
		}
		moved += len(fresh)
	}
	if moved < 64*3/4*7/10 || moved > 64*3/4*13/10 {
		t.Errorf("%d of %d replicas moved to the fourth node", moved, 64*3)
	}
}

// TestPlannerConverges checks that after random joins, drains and failures, the planner reaches valid metadata with as many replicas
// as possible and evenly spread leaders.
func TestPlannerConverges(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	rapid.Check(t, func(rt *rapid.T) {
		d := clustertest.OneNode(t, rapid.IntRange(1, 40).Draw(rt, "shards"), rapid.IntRange(1, 5).Draw(rt, "replicas"))
		silence := Silence{}
		last := 1
		for range rapid.IntRange(1, 12).Draw(rt, "steps") {
			node := clustertest.ID(rapid.IntRange(1, last).Draw(rt, "node"))
			switch rapid.IntRange(0, 6).Draw(rt, "what") {
			case 0, 1, 2:
				last++
				d = clustertest.MustApply(t, d, metadata.Join{Node: clustertest.Nodes(last, 1, 3)[0]})
			case 3:
				d = clustertest.ApplyIfAccepted(d, metadata.Drain{Node: node})
			case 4:
				d = clustertest.ApplyIfAccepted(d, metadata.Undrain{Node: node})
			case 5:
				silence[node] = time.Hour
			case 6:
				delete(silence, node)
				silence[node] = 0
			}
			d = planUntilStable(t, d, silence)
			d = clustertest.ApplyIfAccepted(d, metadata.Remove{Node: node})
		}
		checkPlan(rt, d)
	})
}

// TestRandomOpsKeepMetadataValid interleaves operations, planning and node failures with unfinished moves. The metadata must stay
// valid, and the planner must converge once the moves end.
func TestRandomOpsKeepMetadataValid(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	rapid.Check(t, func(rt *rapid.T) {
		d := clustertest.OneNode(t, rapid.IntRange(1, 8).Draw(rt, "shards"), rapid.IntRange(1, 5).Draw(rt, "replicas"))
		p := Planner{ReplaceAfter: 1000, Seen: 10, MaxMoves: 3}
		silence := Silence{}
		last := 1
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			node, other := clustertest.ID(rapid.IntRange(1, last).Draw(rt, "node")), clustertest.ID(rapid.IntRange(1, last).Draw(rt, "other"))
			number := uint64(rapid.IntRange(1, int(d.NextID)).Draw(rt, "number"))
			shard := uint32(rapid.IntRange(1, len(d.Shards)).Draw(rt, "shard"))
			list := []metadata.Op{
				metadata.Join{Node: clustertest.Nodes(last+1, 1, 3)[0]}, metadata.Drain{Node: node}, metadata.Undrain{Node: node}, metadata.Remove{Node: node}, metadata.Rebalance{},
				metadata.SetReplicationFactor{Replicas: rapid.IntRange(1, 5).Draw(rt, "replicas")}, metadata.SetReadReplicas{Replicas: rapid.IntRange(0, 2).Draw(rt, "readers")}, metadata.AddShards{Count: 1}, metadata.RemoveShard{Shard: shard},
				metadata.MoveReplica{Shard: shard, From: node, To: other}, metadata.PauseMove{Move: number}, metadata.ResumeMove{Move: number}, metadata.CancelMove{Move: number},
				metadata.PreferLeader{Shard: shard, Node: node}, metadata.SetBorn{Shard: shard, Node: node}, metadata.SetLeader{Shard: shard, Node: node, Term: number},
			}
			switch what := rapid.IntRange(0, len(list)+4).Draw(rt, "what"); {
			case what == 0:
				last++
				fallthrough
			case what < len(list):
				next, _, err := metadata.ApplyChange(d, list[what].Apply)
				if err != nil && !errors.Is(err, metadata.ErrRefused) {
					rt.Fatalf("%T %+v: %v", list[what], list[what], err)
				}
				d = next
			case what == len(list):
				silence[node] = time.Hour
			case what == len(list)+1:
				silence[node] = 0
			case what == len(list)+2 && len(d.Moves) > 0:
				m := d.Moves[int(number)%len(d.Moves)]
				d = clustertest.MustApply(t, d, metadata.EndMove{Move: m.ID, To: m.To})
			default:
				next, _, err := metadata.ApplyChange(d, func(d metadata.Cluster) (metadata.Cluster, error) { return p.Plan(d, silence, 0) })
				if err != nil {
					rt.Fatalf("plan: %v", err)
				}
				d = next
			}
		}
		for _, m := range d.Moves {
			d = clustertest.MustApply(t, d, metadata.EndMove{Move: m.ID, To: m.To})
		}
		for _, s := range d.Shards {
			d = clustertest.MustApply(t, d, metadata.SetBorn{Shard: s.ID, Node: s.Founder})
		}
		checkPlan(rt, planUntilStable(t, d, silence))
	})
}

func checkPlan(t *rapid.T, d metadata.Cluster) {
	up := map[metadata.NodeID]bool{}
	for _, n := range d.UpNodes() {
		up[n.ID] = true
	}
	if len(up) == 0 {
		return
	}
	for _, s := range d.Shards {
		holders := 0
		for _, r := range s.Replicas {
			if up[r] {
				holders++
			}
		}
		if want := min(d.TotalReplicas(), len(up)); holders != want {
			t.Fatalf("shard %d has %d replicas on nodes that are up, and could have %d: %+v", s.ID, holders, want, d)
		}
	}
	if d.ReadReplicas > 0 {
		for _, s := range d.Shards {
			for _, voter := range s.Replicas[:d.VotersIn(&s)] {
				for _, reader := range s.Replicas[d.VotersIn(&s):] {
					if !s.Pinned && !up[voter] && up[reader] {
						t.Fatalf("shard %d: voter %s is down while read replica %s is up: %+v", s.ID, voter, reader, d)
					}
				}
			}
		}
	}
	// Leaders are spread as evenly as the placement allows: no shard could move its leadership to a voter that leads at least two
	// shards fewer.
	m := clustertest.LeaderCounts(d)
	for _, s := range d.Shards {
		if s.Pinned {
			continue
		}
		for _, to := range s.Replicas[1:d.VotersIn(&s)] {
			if up[to] && m[s.Replicas[0]] >= m[to]+2 {
				t.Fatalf("the leadership of shard %d should move from %s to %s: %v", s.ID, s.Replicas[0], to, m)
			}
		}
	}
}

func TestPlannerSpreadsLeadersEvenly(t *testing.T) {
	for _, shards := range []int{1, 3, 16, 64} {
		m := slices.Collect(maps.Values(clustertest.LeaderCounts(threeNodeCluster(t, shards))))
		if slices.Max(m)-slices.Min(m) > 1 {
			t.Errorf("%d shards on three nodes: %v", shards, m)
		}
	}
	d := planUntilStable(t, clustertest.MustApply(t, threeNodeCluster(t, 64), metadata.Join{Node: clustertest.Node(4, "")}, metadata.Join{Node: clustertest.Node(5, "")}), nil)
	if m := slices.Collect(maps.Values(clustertest.LeaderCounts(d))); slices.Max(m)-slices.Min(m) > 2 {
		t.Errorf("64 shards on five nodes: %v", m)
	}
}

// TestGoneNodeIsReplacedOnlyBySpare checks that a gone node keeps its replicas until a spare node exists, that no other replicas move,
// and that the node is marked up when it returns.
func TestGoneNodeIsReplacedOnlyBySpare(t *testing.T) {
	d := threeNodeCluster(t, 8)
	gone := Silence{clustertest.ID(2): time.Hour}
	alone := planUntilStable(t, d, gone)
	for _, s := range alone.Shards {
		if len(s.Replicas) != 3 || s.Replicas[0] == clustertest.ID(2) {
			t.Errorf("without a spare: %v", s.Replicas)
		}
	}
	if alone.Node(clustertest.ID(2)).State != metadata.NodeGone || len(alone.Voters) != 3 {
		t.Errorf("want node 2 gone and still three voters: %+v", alone)
	}
	repaired := planUntilStable(t, clustertest.MustApply(t, alone, metadata.Join{Node: clustertest.Node(4, "")}), gone)
	for i, s := range repaired.Shards {
		if slices.Contains(s.Replicas, clustertest.ID(2)) || !slices.Contains(s.Replicas, clustertest.ID(4)) || len(MissingFrom(s.Replicas, d.Shards[i].Replicas)) != 1 {
			t.Errorf("with a spare: %v became %v", d.Shards[i].Replicas, s.Replicas)
		}
	}
	if slices.Contains(repaired.Voters, clustertest.ID(2)) {
		t.Errorf("the gone node is still a voter: %v", repaired.Voters)
	}
	if back := planUntilStable(t, repaired, Silence{clustertest.ID(2): 0}); back.Node(clustertest.ID(2)).State != metadata.NodeUp {
		t.Error("the node is not up after it responded again")
	}
	if still := planUntilStable(t, d, Silence{clustertest.ID(2): 500}); !reflect.DeepEqual(still, d) {
		t.Error("the metadata changed before replace-after elapsed")
	}
}

// TestUnresponsiveNodeGetsNoReplicas checks that the planner assigns nothing to a node that has not responded recently.
func TestUnresponsiveNodeGetsNoReplicas(t *testing.T) {
	d := clustertest.MustApply(t, clustertest.OneNode(t, 2, 3), metadata.Join{Node: clustertest.Node(2, "")})
	if after := planUntilStable(t, d, Silence{clustertest.ID(2): 100}); len(after.Moves) > 0 || len(after.Shards[0].Replicas) != 1 {
		t.Errorf("the unresponsive node got a replica: %+v", after)
	}
}

func TestPlannerLimitsConcurrentMoves(t *testing.T) {
	p := Planner{MaxMoves: 3}
	p.EnsureDefaults()
	d := clustertest.MustApply(t, clustertest.OneNode(t, 16, 3), metadata.Join{Node: clustertest.Node(2, "")})
	d, err := p.Plan(d, nil, 77)
	if err != nil || len(d.Moves) != 3 || d.Moves[0].Begun != 77 || d.Moves[0].To != clustertest.ID(2) || d.Moves[0].From != "" {
		t.Fatalf("want three moves to node 2, got %v %+v", err, d.Moves)
	}
	d.Moves[0].Paused = true
	if d, _ = p.Plan(d, nil, 77); len(d.Moves) != 4 {
		t.Errorf("got %d moves, want 4: a paused move must not count toward the limit", len(d.Moves))
	}
}

// TestMoveLimitIsPerNode checks that many nodes replace a lost zone concurrently, and that none sends or receives more than MaxMoves
// shards.
func TestMoveLimitIsPerNode(t *testing.T) {
	d := largeCluster(t, 60, 300)
	for i := range d.Nodes {
		if d.Nodes[i].Zone == "z1" {
			d.Nodes[i].State = metadata.NodeGone
		}
	}
	p := Planner{MaxMoves: 2}
	p.EnsureDefaults()
	for range 2 { // the second run counts the moves of the first
		var err error
		if d, err = p.Plan(d, Silence{}, 0); err != nil {
			t.Fatal(err)
		}
	}
	busy := map[metadata.NodeID]int{}
	for _, m := range d.Moves {
		busy[d.Shard(m.Shard).Leader]++
		busy[m.To]++
	}
	if most := slices.Max(slices.Collect(maps.Values(busy))); len(d.Moves) < 20 || len(d.Moves) > 40 || most > p.MaxMoves {
		t.Errorf("%d shards move among 40 nodes, one of which takes part in %d", len(d.Moves), most)
	}
}

// TestSlotsAreBalanced checks that none of 100 nodes holds or leads more than 1.1 times the average number of slots after nodes have
// joined.
func TestSlotsAreBalanced(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	d := largeCluster(t, 90, 500)
	for _, n := range clustertest.Nodes(91, 10, 3) {
		d = clustertest.MustApply(t, d, metadata.Join{Node: n})
	}
	d = planUntilStable(t, d, nil)
	held, led := map[metadata.NodeID]int{}, map[metadata.NodeID]int{}
	for _, s := range d.Shards {
		led[s.Replicas[0]] += metadata.CountSlots(s.Slots)
		for _, id := range s.Replicas {
			held[id] += metadata.CountSlots(s.Slots)
		}
	}
	const limit = 1.1 * metadata.Slots / 100
	for _, n := range d.Nodes {
		if float64(held[n.ID]) > 3*limit || float64(led[n.ID]) > limit {
			t.Errorf("node %s holds %d slots and leads %d", n.Client, held[n.ID], led[n.ID])
		}
	}
}

// TestMoveToGoneNodeIsCanceledOrRedirected checks that the move is canceled, or gets a new target if its source is draining.
func TestMoveToGoneNodeIsCanceledOrRedirected(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 1), metadata.Join{Node: clustertest.Node(4, "")}, metadata.Join{Node: clustertest.Node(5, "")})
	from := d.Shards[0].Replicas[0]
	d = clustertest.MustApply(t, d, metadata.MoveReplica{Shard: 1, From: from, To: clustertest.ID(4)})
	p := Planner{ReplaceAfter: 1000}
	p.EnsureDefaults()
	silence := Silence{clustertest.ID(4): time.Hour}
	canceled, err := p.Plan(d, silence, 0)
	if err != nil || len(canceled.Moves) != 1 || canceled.Moves[0].To != from || !canceled.Moves[0].Canceled || !slices.Contains(canceled.Shards[0].Replicas, from) {
		t.Errorf("want the move canceled, got %v %+v", err, canceled)
	}
	d = clustertest.MustApply(t, d, metadata.Drain{Node: from})
	redirected, err := p.Plan(d, silence, 0)
	if err != nil || len(redirected.Moves) != 2 || redirected.Moves[0].To != clustertest.ID(5) || !slices.Contains(redirected.Shards[0].Replicas, clustertest.ID(5)) {
		t.Errorf("want the move redirected to node 5, got %v %+v", err, redirected)
	}
}

// TestRedirectedMoveBlocksRemovalOfOldTarget checks that neither the source nor the old target can be removed until the move ends. The
// old target may already be a voter.
func TestRedirectedMoveBlocksRemovalOfOldTarget(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 1), metadata.Join{Node: clustertest.Node(4, "")}, metadata.Join{Node: clustertest.Node(5, "")})
	from := d.Shards[0].Replicas[0]
	d = clustertest.MustApply(t, d, metadata.MoveReplica{Shard: 1, From: from, To: clustertest.ID(4)}, metadata.Drain{Node: from}, metadata.Drain{Node: clustertest.ID(4)})
	p := Planner{}
	p.EnsureDefaults()
	d, err := p.Plan(d, nil, 0)
	if err != nil || d.Moves[0].To != clustertest.ID(5) {
		t.Fatalf("want the move redirected to node 5, got %v %+v", err, d)
	}
	for _, node := range []metadata.NodeID{from, clustertest.ID(4)} {
		if _, err := (metadata.Remove{Node: node}).Apply(d); !errors.Is(err, metadata.ErrRefused) {
			t.Errorf("node %s is removed in the middle of the move: %v", node, err)
		}
	}
	for _, m := range d.Moves {
		d = clustertest.MustApply(t, d, metadata.EndMove{Move: m.ID, To: m.To})
	}
	d = planUntilStable(t, d, nil)
	clustertest.MustApply(t, d, metadata.Remove{Node: from}, metadata.Remove{Node: clustertest.ID(4)})
}

// TestDrainedNodeCanBeRemoved checks that a drain leaves a node without replicas or a vote.
func TestDrainedNodeCanBeRemoved(t *testing.T) {
	d := planUntilStable(t, clustertest.MustApply(t, threeNodeCluster(t, 8), metadata.Join{Node: clustertest.Node(4, "")}), nil)
	d = planUntilStable(t, clustertest.MustApply(t, d, metadata.Drain{Node: clustertest.ID(1)}), nil)
	d = clustertest.MustApply(t, d, metadata.Remove{Node: clustertest.ID(1)})
	if len(d.Nodes) != 3 {
		t.Errorf("want three nodes: %+v", d.Nodes)
	}
	d = planUntilStable(t, clustertest.MustApply(t, d, metadata.SetReplicationFactor{Replicas: 2}), nil)
	d = planUntilStable(t, clustertest.MustApply(t, d, metadata.Drain{Node: clustertest.ID(2)}), nil)
	if d = clustertest.MustApply(t, d, metadata.Remove{Node: clustertest.ID(2)}); len(d.Voters) != 1 {
		t.Errorf("want one voter: %+v", d)
	}
}

// TestWipedNodeIsReplacedByItsSuccessor checks that a node whose disk was wiped is gone despite recent contact, and that only its
// replicas move, to the new node at its address.
func TestWipedNodeIsReplacedByItsSuccessor(t *testing.T) {
	for wiped := 1; wiped <= 3; wiped++ {
		d := threeNodeCluster(t, 4)
		successor := clustertest.Node(9, "")
		successor.Peer, successor.Client = d.Node(clustertest.ID(wiped)).Peer, d.Node(clustertest.ID(wiped)).Client
		d = clustertest.MustApply(t, d, metadata.Join{Node: successor, Superseded: []metadata.NodeID{clustertest.ID(wiped)}})
		p := Planner{ReplaceAfter: 1000, Seen: 10, MaxMoves: 100}
		d, err := p.Plan(d, Silence{clustertest.ID(wiped): 5, clustertest.ID(9): 0}, 0)
		if err != nil {
			t.Fatal(err)
		}
		if n := d.Node(clustertest.ID(wiped)); n != nil && n.State != metadata.NodeGone {
			t.Errorf("the wiped node %d is %s", wiped, n.State)
		}
		for _, m := range d.Moves {
			if m.From != clustertest.ID(wiped) || m.To != clustertest.ID(9) {
				t.Errorf("wiped %d: %+v", wiped, m)
			}
		}
		if len(d.Moves) != 4 {
			t.Errorf("%d replicas move", len(d.Moves))
		}
	}
}

// Without that seat, a shard would have two replicas, of which only one votes.
func TestWipedNodeKeepsItsSeatWhileItsSuccessorStarts(t *testing.T) {
	d := threeNodeCluster(t, 4)
	successor := clustertest.Node(9, "")
	successor.Peer, successor.Client = d.Node(clustertest.ID(1)).Peer, d.Node(clustertest.ID(1)).Client
	d = clustertest.MustApply(t, d, metadata.Join{Node: successor, Superseded: []metadata.NodeID{clustertest.ID(1)}})
	p := Planner{ReplaceAfter: 1000, Seen: 10, MaxMoves: 100}
	if d = p.PlanWithSizes(d, Silence{clustertest.ID(9): 20}, nil, 0); len(d.Moves) != 0 {
		t.Fatalf("got the moves %+v while the successor is silent, want none", d.Moves)
	}
	if d = p.PlanWithSizes(d, nil, nil, 0); len(d.Moves) != 4 || d.Moves[0].From != clustertest.ID(1) || d.Moves[0].To != clustertest.ID(9) {
		t.Errorf("got the moves %+v, want four to the successor", d.Moves)
	}
}

// TestZeroReplaceAfterDisablesReplacement checks that an unresponsive node is then never marked gone.
func TestZeroReplaceAfterDisablesReplacement(t *testing.T) {
	d := clustertest.MustApply(t, threeNodeCluster(t, 2), metadata.Join{Node: clustertest.Node(4, "")})
	p := Planner{ReplaceAfter: 0}
	p.EnsureDefaults()
	next, err := p.Plan(d, Silence{clustertest.ID(2): 1 << 62}, 0)
	if err != nil || next.Node(clustertest.ID(2)).State != metadata.NodeUp {
		t.Errorf("want node 2 up, got %v: %+v", err, next.Nodes)
	}
}

// TestDepartingReplicaReplacesGoneSurvivor lowers the replication factor to 1. If the node chosen to keep a shard is gone before the
// other replicas are removed, one of those is kept instead.
func TestDepartingReplicaReplacesGoneSurvivor(t *testing.T) {
	d := threeNodeCluster(t, 8)
	p := Planner{ReplaceAfter: 1000, Seen: 10}
	p.EnsureDefaults()
	d = clustertest.MustApply(t, d, metadata.SetReplicationFactor{Replicas: 1})
	replicasOnNode3 := func() (n int) {
		for _, s := range d.Shards {
			if slices.Contains(s.Replicas, clustertest.ID(3)) {
				n++
			}
		}
		return n
	}
	for _, silent := range []time.Duration{500, 5000} {
		next, _, err := metadata.ApplyChange(d, func(d metadata.Cluster) (metadata.Cluster, error) {
			return p.Plan(d, Silence{clustertest.ID(3): silent}, 0)
		})
		if err != nil {
			t.Fatal(err)
		}
		if d = next; silent == 500 && replicasOnNode3() == 0 {
			t.Fatalf("node 3 was not chosen to keep any replica: %+v", d.Shards)
		}
	}
	if replicasOnNode3() > 0 {
		t.Errorf("the gone node still has replicas: %+v, %+v", d.Shards, d.Moves)
	}
}
