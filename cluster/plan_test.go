package cluster

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/larder-db/larder/internal/test/long"
)

// makeNodes returns n nodes spread over the given number of zones, or without zones if that is 0.
func makeNodes(first, n, zones int) []Node {
	var list []Node
	for i := first; i < first+n; i++ {
		zone := ""
		if zones > 0 {
			zone = fmt.Sprintf("z%d", i%zones)
		}
		list = append(list, makeNode(i, zone))
	}
	return list
}

// TestRingMovesReplicasOnlyToNewNode checks that a new node takes about its fair share, at most one replica per shard, and that
// nothing moves between other nodes.
func TestRingMovesReplicasOnlyToNewNode(t *testing.T) {
	const shards, replicas = 500, 3
	for _, zones := range []int{0, 2, 3, 5} {
		for _, n := range []int{3, 4, 6, 12} {
			before, after := NewRing(makeNodes(1, n, zones)), NewRing(makeNodes(1, n+1, zones))
			moved := 0
			for s := range uint32(shards) {
				a, b := before.Place(s, replicas), after.Place(s, replicas)
				fresh := missingFrom(b, a)
				if len(fresh) > 1 || len(fresh) == 1 && fresh[0] != id(n+1) {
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

// TestRingPlacesOnDistinctNodesAndZones also checks that the placement does not depend on the order of the nodes.
func TestRingPlacesOnDistinctNodesAndZones(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n, zones := rapid.IntRange(1, 20).Draw(t, "nodes"), rapid.IntRange(0, 4).Draw(t, "zones")
		r, shard := rapid.IntRange(1, 7).Draw(t, "replicas"), rapid.Uint32Range(1, 1000).Draw(t, "shard")
		nodes := makeNodes(1, n, zones)
		place := NewRing(nodes).Place(shard, r)
		if len(place) != min(r, n) {
			t.Fatalf("%d replicas on %d nodes: %v", r, n, place)
		}
		seen, in := map[NodeID]bool{}, map[string]int{}
		for _, p := range place {
			seen[p] = true
			in[nodes[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == p })].Zone]++
		}
		if len(seen) != len(place) {
			t.Fatalf("a node has two replicas: %v", place)
		}
		if want := min(max(zones, 1), n, len(place)); len(in) < want {
			t.Fatalf("%d zones of %d have a replica: %v", len(in), want, place)
		}
		shuffled := rapid.Permutation(nodes).Draw(t, "order")
		if !reflect.DeepEqual(NewRing(shuffled).Place(shard, r), place) {
			t.Fatal("the placement depends on the order of the nodes")
		}
	})
}

// TestPlannerAddsVotersAsClusterGrows checks the numbers of voters and learners for two to seven nodes, and that a fourth node takes
// about a quarter of the replicas.
func TestPlannerAddsVotersAsClusterGrows(t *testing.T) {
	d := planUntilStable(t, oneNodeCluster(t, 1, 3), nil)
	for n := 2; n <= 7; n++ {
		d = planUntilStable(t, mustApply(t, d, Join{Node: makeNode(n, "")}), nil)
		voters, learners := d.Desired(1)
		if want := []int{0, 1, 1, 3, 3, 3, 3, 3}[n]; len(voters) != want || len(voters)+len(learners) != min(n, 3) {
			t.Errorf("%d nodes: voters %v, learners %v", n, voters, learners)
		}
		voters, learners = d.Desired(MetaGroup)
		if want := []int{0, 1, 1, 3, 3, 5, 5, 5}[n]; len(voters) != want || len(voters)+len(learners) != n {
			t.Errorf("%d nodes: %d voters of the meta group, %d learners", n, len(voters), len(learners))
		}
	}
	d = threeNodeCluster(t, 64)
	next := planUntilStable(t, mustApply(t, d, Join{Node: makeNode(4, "")}), nil)
	moved := 0
	for i := range d.Shards {
		fresh := missingFrom(next.Shards[i].Replicas, d.Shards[i].Replicas)
		if len(fresh) > 1 || len(fresh) == 1 && fresh[0] != id(4) {
			t.Fatalf("from %v to %v", d.Shards[i].Replicas, next.Shards[i].Replicas)
		}
		moved += len(fresh)
	}
	if moved < 64*3/4*7/10 || moved > 64*3/4*13/10 {
		t.Errorf("%d of %d replicas moved to the fourth node", moved, 64*3)
	}
}

// leaderCounts returns the number of shards of which each node is the preferred leader.
func leaderCounts(d Document) map[NodeID]int {
	m := map[NodeID]int{}
	for _, n := range d.upNodes() {
		m[n.ID] = 0
	}
	for _, s := range d.Shards {
		m[s.Replicas[0]]++
	}
	return m
}

// TestPlannerConverges checks that after random joins, drains and failures, the planner reaches valid metadata with as many replicas
// as possible and evenly spread leaders.
func TestPlannerConverges(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	rapid.Check(t, func(rt *rapid.T) {
		d := oneNodeCluster(t, rapid.IntRange(1, 40).Draw(rt, "shards"), rapid.IntRange(1, 5).Draw(rt, "replicas"))
		silence := Silence{}
		last := 1
		for range rapid.IntRange(1, 12).Draw(rt, "steps") {
			node := id(rapid.IntRange(1, last).Draw(rt, "node"))
			switch rapid.IntRange(0, 6).Draw(rt, "what") {
			case 0, 1, 2:
				last++
				d = mustApply(t, d, Join{Node: makeNodes(last, 1, 3)[0]})
			case 3:
				d = applyIfAccepted(d, Drain{node})
			case 4:
				d = applyIfAccepted(d, Undrain{node})
			case 5:
				silence[node] = time.Hour
			case 6:
				delete(silence, node)
				silence[node] = 0
			}
			d = planUntilStable(t, d, silence)
			d = applyIfAccepted(d, Remove{node})
		}
		checkPlan(rt, d)
	})
}

// TestRandomOpsKeepMetadataValid interleaves operations, planning and node failures with unfinished moves. The metadata must stay
// valid, and the planner must converge once the moves end.
func TestRandomOpsKeepMetadataValid(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	rapid.Check(t, func(rt *rapid.T) {
		d := oneNodeCluster(t, rapid.IntRange(1, 8).Draw(rt, "shards"), rapid.IntRange(1, 5).Draw(rt, "replicas"))
		p := Planner{ReplaceAfter: 1000, Seen: 10, MaxMoves: 3}
		silence := Silence{}
		last := 1
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			node, other := id(rapid.IntRange(1, last).Draw(rt, "node")), id(rapid.IntRange(1, last).Draw(rt, "other"))
			number := uint64(rapid.IntRange(1, int(d.NextID)).Draw(rt, "number"))
			shard := uint32(rapid.IntRange(1, len(d.Shards)).Draw(rt, "shard"))
			list := []Op{
				Join{Node: makeNodes(last+1, 1, 3)[0]}, Drain{node}, Undrain{node}, Remove{node}, Rebalance{},
				SetReplicationFactor{rapid.IntRange(1, 5).Draw(rt, "replicas")}, SetReadReplicas{rapid.IntRange(0, 2).Draw(rt, "readers")}, AddShards{1}, RemoveShard{shard},
				MoveReplica{Shard: shard, From: node, To: other}, PauseMove{number}, ResumeMove{number}, CancelMove{number},
				PreferLeader{shard, node}, SetBorn{shard, node}, SetLeader{shard, node, number},
			}
			switch what := rapid.IntRange(0, len(list)+4).Draw(rt, "what"); {
			case what == 0:
				last++
				fallthrough
			case what < len(list):
				next, _, err := applyChange(d, list[what].Apply)
				if err != nil && !errors.Is(err, ErrRefused) {
					rt.Fatalf("%T %+v: %v", list[what], list[what], err)
				}
				d = next
			case what == len(list):
				silence[node] = time.Hour
			case what == len(list)+1:
				silence[node] = 0
			case what == len(list)+2 && len(d.Moves) > 0:
				m := d.Moves[int(number)%len(d.Moves)]
				d = mustApply(t, d, EndMove{m.ID, m.To})
			default:
				next, _, err := applyChange(d, func(d Document) (Document, error) { return p.Plan(d, silence, 0) })
				if err != nil {
					rt.Fatalf("plan: %v", err)
				}
				d = next
			}
		}
		for _, m := range d.Moves {
			d = mustApply(t, d, EndMove{m.ID, m.To})
		}
		for _, s := range d.Shards {
			d = mustApply(t, d, SetBorn{s.ID, s.Founder})
		}
		checkPlan(rt, planUntilStable(t, d, silence))
	})
}

func applyIfAccepted(d Document, o Op) Document {
	next, _, err := applyChange(d, o.Apply)
	if err != nil {
		return d
	}
	return next
}

func checkPlan(t *rapid.T, d Document) {
	up := map[NodeID]bool{}
	for _, n := range d.upNodes() {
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
		if want := min(d.totalReplicas(), len(up)); holders != want {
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
	m := leaderCounts(d)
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
		m := slices.Collect(maps.Values(leaderCounts(threeNodeCluster(t, shards))))
		if slices.Max(m)-slices.Min(m) > 1 {
			t.Errorf("%d shards on three nodes: %v", shards, m)
		}
	}
	d := planUntilStable(t, mustApply(t, threeNodeCluster(t, 64), Join{Node: makeNode(4, "")}, Join{Node: makeNode(5, "")}), nil)
	if m := slices.Collect(maps.Values(leaderCounts(d))); slices.Max(m)-slices.Min(m) > 2 {
		t.Errorf("64 shards on five nodes: %v", m)
	}
}

// TestGoneNodeIsReplacedOnlyBySpare checks that a gone node keeps its replicas until a spare node exists, that no other replicas move,
// and that the node is marked up when it returns.
func TestGoneNodeIsReplacedOnlyBySpare(t *testing.T) {
	d := threeNodeCluster(t, 8)
	gone := Silence{id(2): time.Hour}
	alone := planUntilStable(t, d, gone)
	for _, s := range alone.Shards {
		if len(s.Replicas) != 3 || s.Replicas[0] == id(2) {
			t.Errorf("without a spare: %v", s.Replicas)
		}
	}
	if alone.Node(id(2)).State != NodeGone || len(alone.Voters) != 3 {
		t.Errorf("want node 2 gone and still three voters: %+v", alone)
	}
	repaired := planUntilStable(t, mustApply(t, alone, Join{Node: makeNode(4, "")}), gone)
	for i, s := range repaired.Shards {
		if slices.Contains(s.Replicas, id(2)) || !slices.Contains(s.Replicas, id(4)) || len(missingFrom(s.Replicas, d.Shards[i].Replicas)) != 1 {
			t.Errorf("with a spare: %v became %v", d.Shards[i].Replicas, s.Replicas)
		}
	}
	if slices.Contains(repaired.Voters, id(2)) {
		t.Errorf("the gone node is still a voter: %v", repaired.Voters)
	}
	if back := planUntilStable(t, repaired, Silence{id(2): 0}); back.Node(id(2)).State != NodeUp {
		t.Error("the node is not up after it responded again")
	}
	if still := planUntilStable(t, d, Silence{id(2): 500}); !reflect.DeepEqual(still, d) {
		t.Error("the metadata changed before replace-after elapsed")
	}
}

// TestUnresponsiveNodeGetsNoReplicas checks that the planner assigns nothing to a node that has not responded recently.
func TestUnresponsiveNodeGetsNoReplicas(t *testing.T) {
	d := mustApply(t, oneNodeCluster(t, 2, 3), Join{Node: makeNode(2, "")})
	if after := planUntilStable(t, d, Silence{id(2): 100}); len(after.Moves) > 0 || len(after.Shards[0].Replicas) != 1 {
		t.Errorf("the unresponsive node got a replica: %+v", after)
	}
}

func TestPlannerLimitsConcurrentMoves(t *testing.T) {
	p := Planner{MaxMoves: 3}
	p.EnsureDefaults()
	d := mustApply(t, oneNodeCluster(t, 16, 3), Join{Node: makeNode(2, "")})
	d, err := p.Plan(d, nil, 77)
	if err != nil || len(d.Moves) != 3 || d.Moves[0].Begun != 77 || d.Moves[0].To != id(2) || d.Moves[0].From != "" {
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
			d.Nodes[i].State = NodeGone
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
	busy := map[NodeID]int{}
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
	for _, n := range makeNodes(91, 10, 3) {
		d = mustApply(t, d, Join{Node: n})
	}
	d = planUntilStable(t, d, nil)
	held, led := map[NodeID]int{}, map[NodeID]int{}
	for _, s := range d.Shards {
		led[s.Replicas[0]] += CountSlots(s.Slots)
		for _, id := range s.Replicas {
			held[id] += CountSlots(s.Slots)
		}
	}
	const limit = 1.1 * Slots / 100
	for _, n := range d.Nodes {
		if float64(held[n.ID]) > 3*limit || float64(led[n.ID]) > limit {
			t.Errorf("node %s holds %d slots and leads %d", n.Client, held[n.ID], led[n.ID])
		}
	}
}

// TestMoveToGoneNodeIsCanceledOrRedirected checks that the move is canceled, or gets a new target if its source is draining.
func TestMoveToGoneNodeIsCanceledOrRedirected(t *testing.T) {
	d := mustApply(t, threeNodeCluster(t, 1), Join{Node: makeNode(4, "")}, Join{Node: makeNode(5, "")})
	from := d.Shards[0].Replicas[0]
	d = mustApply(t, d, MoveReplica{Shard: 1, From: from, To: id(4)})
	p := Planner{ReplaceAfter: 1000}
	p.EnsureDefaults()
	silence := Silence{id(4): time.Hour}
	canceled, err := p.Plan(d, silence, 0)
	if err != nil || len(canceled.Moves) != 1 || canceled.Moves[0].To != from || !canceled.Moves[0].Canceled || !slices.Contains(canceled.Shards[0].Replicas, from) {
		t.Errorf("want the move canceled, got %v %+v", err, canceled)
	}
	d = mustApply(t, d, Drain{from})
	redirected, err := p.Plan(d, silence, 0)
	if err != nil || len(redirected.Moves) != 2 || redirected.Moves[0].To != id(5) || !slices.Contains(redirected.Shards[0].Replicas, id(5)) {
		t.Errorf("want the move redirected to node 5, got %v %+v", err, redirected)
	}
}

// TestRedirectedMoveBlocksRemovalOfOldTarget checks that neither the source nor the old target can be removed until the move ends. The
// old target may already be a voter.
func TestRedirectedMoveBlocksRemovalOfOldTarget(t *testing.T) {
	d := mustApply(t, threeNodeCluster(t, 1), Join{Node: makeNode(4, "")}, Join{Node: makeNode(5, "")})
	from := d.Shards[0].Replicas[0]
	d = mustApply(t, d, MoveReplica{Shard: 1, From: from, To: id(4)}, Drain{from}, Drain{id(4)})
	p := Planner{}
	p.EnsureDefaults()
	d, err := p.Plan(d, nil, 0)
	if err != nil || d.Moves[0].To != id(5) {
		t.Fatalf("want the move redirected to node 5, got %v %+v", err, d)
	}
	for _, node := range []NodeID{from, id(4)} {
		if _, err := (Remove{node}).Apply(d); !errors.Is(err, ErrRefused) {
			t.Errorf("node %s is removed in the middle of the move: %v", node, err)
		}
	}
	for _, m := range d.Moves {
		d = mustApply(t, d, EndMove{m.ID, m.To})
	}
	d = planUntilStable(t, d, nil)
	mustApply(t, d, Remove{from}, Remove{id(4)})
}

// TestDrainedNodeCanBeRemoved checks that a drain leaves a node without replicas or a vote.
func TestDrainedNodeCanBeRemoved(t *testing.T) {
	d := planUntilStable(t, mustApply(t, threeNodeCluster(t, 8), Join{Node: makeNode(4, "")}), nil)
	d = planUntilStable(t, mustApply(t, d, Drain{id(1)}), nil)
	d = mustApply(t, d, Remove{id(1)})
	if len(d.Nodes) != 3 {
		t.Errorf("want three nodes: %+v", d.Nodes)
	}
	d = planUntilStable(t, mustApply(t, d, SetReplicationFactor{2}), nil)
	d = planUntilStable(t, mustApply(t, d, Drain{id(2)}), nil)
	if d = mustApply(t, d, Remove{id(2)}); len(d.Voters) != 1 {
		t.Errorf("want one voter: %+v", d)
	}
}

// TestWipedNodeIsReplacedByItsSuccessor checks that a node whose disk was wiped is gone despite recent contact, and that only its
// replicas move, to the new node at its address.
func TestWipedNodeIsReplacedByItsSuccessor(t *testing.T) {
	for wiped := 1; wiped <= 3; wiped++ {
		d := threeNodeCluster(t, 4)
		successor := makeNode(9, "")
		successor.Peer, successor.Client = d.Node(id(wiped)).Peer, d.Node(id(wiped)).Client
		d = mustApply(t, d, Join{Node: successor, Superseded: []NodeID{id(wiped)}})
		p := Planner{ReplaceAfter: 1000, Seen: 10, MaxMoves: 100}
		d, err := p.Plan(d, Silence{id(wiped): 5, id(9): 0}, 0)
		if err != nil {
			t.Fatal(err)
		}
		if n := d.Node(id(wiped)); n != nil && n.State != NodeGone {
			t.Errorf("the wiped node %d is %s", wiped, n.State)
		}
		for _, m := range d.Moves {
			if m.From != id(wiped) || m.To != id(9) {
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
	successor := makeNode(9, "")
	successor.Peer, successor.Client = d.Node(id(1)).Peer, d.Node(id(1)).Client
	d = mustApply(t, d, Join{Node: successor, Superseded: []NodeID{id(1)}})
	p := Planner{ReplaceAfter: 1000, Seen: 10, MaxMoves: 100}
	if d = p.plan(d, Silence{id(9): 20}, nil, 0); len(d.Moves) != 0 {
		t.Fatalf("got the moves %+v while the successor is silent, want none", d.Moves)
	}
	if d = p.plan(d, nil, nil, 0); len(d.Moves) != 4 || d.Moves[0].From != id(1) || d.Moves[0].To != id(9) {
		t.Errorf("got the moves %+v, want four to the successor", d.Moves)
	}
}

// TestZeroReplaceAfterDisablesReplacement checks that an unresponsive node is then never marked gone.
func TestZeroReplaceAfterDisablesReplacement(t *testing.T) {
	d := mustApply(t, threeNodeCluster(t, 2), Join{Node: makeNode(4, "")})
	p := Planner{ReplaceAfter: 0}
	p.EnsureDefaults()
	next, err := p.Plan(d, Silence{id(2): 1 << 62}, 0)
	if err != nil || next.Node(id(2)).State != NodeUp {
		t.Errorf("want node 2 up, got %v: %+v", err, next.Nodes)
	}
}

// TestDepartingReplicaReplacesGoneSurvivor lowers the replication factor to 1. If the node chosen to keep a shard is gone before the
// other replicas are removed, one of those is kept instead.
func TestDepartingReplicaReplacesGoneSurvivor(t *testing.T) {
	d := threeNodeCluster(t, 8)
	p := Planner{ReplaceAfter: 1000, Seen: 10}
	p.EnsureDefaults()
	d = mustApply(t, d, SetReplicationFactor{1})
	replicasOnNode3 := func() (n int) {
		for _, s := range d.Shards {
			if slices.Contains(s.Replicas, id(3)) {
				n++
			}
		}
		return n
	}
	for _, silent := range []time.Duration{500, 5000} {
		next, _, err := applyChange(d, func(d Document) (Document, error) { return p.Plan(d, Silence{id(3): silent}, 0) })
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
