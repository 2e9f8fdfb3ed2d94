package status

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine"
)

// deadShardPlanner returns a planner for one shard with the voters 1 to 3, of which only those in survivors answer. Node 4 answers
// too, and has no replica.
func deadShardPlanner(t *testing.T, q RecoverRequest, survivors map[int]ReplicaRemains) *RecoveryPlanner {
	d := clustertest.OneNode(t, 1, 3)
	for i := 2; i <= 4; i++ {
		n := d.Nodes[0]
		n.ID, n.Client, n.Peer = clustertest.ID(i), string(clustertest.ID(i))[36:]+":1", string(clustertest.ID(i))[36:]+":2"
		d.Nodes = append(d.Nodes, n)
	}
	answers := make([]*NodeStatus, 4)
	d.Shards[0].Replicas, d.Shards[0].Born = []metadata.NodeID{clustertest.ID(1), clustertest.ID(2), clustertest.ID(3)}, true
	p := &RecoveryPlanner{Request: &q, Metadata: &d, Remains: map[metadata.NodeID]NodeRemains{}, Archives: map[uint32]ArchiveResult{1: {Err: metadata.Refuse("the cluster has no backup location: set backup-to")}}}
	for i := range d.Nodes {
		d.Nodes[i].FeatureLevel = engine.FeatureLevel
		if r, survives := survivors[i+1]; survives {
			members := []MemberInfo{{clustertest.ID(1), true}, {clustertest.ID(2), true}, {clustertest.ID(3), true}}
			answers[i] = &NodeStatus{Replicas: []ReplicaStatus{{Group: 1, LastIndex: r.Index, Members: members, Doubtful: len(survivors) > 1}}}
			p.Remains[clustertest.ID(i+1)] = NodeRemains{Replicas: map[uint32]ReplicaRemains{1: r}}
		}
	}
	answers[3] = &NodeStatus{}
	p.Report = new(NewReport(&d, answers, make([]*plan.Health, 4)))
	return p
}

func TestSourceOfARecovery(t *testing.T) {
	at := func(index, term uint64) ReplicaRemains {
		return ReplicaRemains{ShardState: ShardState{Index: index, Term: term}}
	}
	damaged := ReplicaRemains{ShardState: ShardState{Index: 99, Term: 9}, Damaged: true}
	archived := ArchiveResult{State: ArchivedState{ShardState: ShardState{Index: 50, Term: 3}, Cluster: strings.Repeat("c", 40)}}
	none, unreachable := ArchiveResult{Err: metadata.Refuse("the cluster has no backup location: set backup-to")}, ArchiveResult{Err: errors.New("timeout")}
	short := archived
	short.State.Shortfall = "a gap"
	one := []uint32{1}
	for name, c := range map[string]struct {
		request   RecoverRequest
		survivors map[int]ReplicaRemains
		archive   ArchiveResult
		source    metadata.RecoverySource
		survivor  int
		note      string
	}{
		"the higher term":             {RecoverRequest{All: true}, map[int]ReplicaRemains{1: at(90, 2), 2: at(10, 3)}, none, metadata.FromSurvivor, 2, ""},
		"the higher index":            {RecoverRequest{All: true}, map[int]ReplicaRemains{1: at(11, 3), 2: at(10, 3)}, none, metadata.FromSurvivor, 1, ""},
		"the intact replica":          {RecoverRequest{All: true}, map[int]ReplicaRemains{1: damaged, 2: at(10, 3)}, none, metadata.FromSurvivor, 2, ""},
		"only a damaged replica":      {RecoverRequest{All: true}, map[int]ReplicaRemains{1: damaged}, none, metadata.FromSurvivor, 1, "is damaged"},
		"a hint at the archive":       {RecoverRequest{All: true}, map[int]ReplicaRemains{1: at(10, 3)}, archived, metadata.FromSurvivor, 1, "--from-backup"},
		"the more recent archive":     {RecoverRequest{All: true, FromBackup: true}, map[int]ReplicaRemains{1: at(10, 3)}, archived, metadata.FromBackup, 0, ""},
		"the more recent survivor":    {RecoverRequest{All: true, FromBackup: true}, map[int]ReplicaRemains{1: at(60, 3)}, archived, metadata.FromSurvivor, 1, ""},
		"the archive on request":      {RecoverRequest{Shards: one, FromBackup: true}, map[int]ReplicaRemains{1: at(60, 3)}, archived, metadata.FromBackup, 0, "more recent replica"},
		"no archive on request":       {RecoverRequest{Shards: one, FromBackup: true}, map[int]ReplicaRemains{1: at(60, 3)}, none, "", 0, "no backup can be used"},
		"a survivor before nothing":   {RecoverRequest{All: true, Empty: true}, map[int]ReplicaRemains{1: at(10, 3)}, none, metadata.FromSurvivor, 1, ""},
		"nothing on request":          {RecoverRequest{Shards: one, Empty: true}, map[int]ReplicaRemains{1: at(10, 3)}, none, metadata.FromNothing, 0, "more recent replica"},
		"no source":                   {RecoverRequest{All: true}, nil, none, "", 0, "no replica has survived"},
		"nothing without a backup":    {RecoverRequest{All: true, FromBackup: true, Empty: true}, nil, none, metadata.FromNothing, 0, ""},
		"nothing despite a backup":    {RecoverRequest{All: true, Empty: true}, nil, archived, "", 0, "name the shard"},
		"nothing despite a timeout":   {RecoverRequest{All: true, Empty: true}, nil, unreachable, "", 0, "timeout"},
		"nothing by name":             {RecoverRequest{Shards: one, Empty: true}, nil, archived, metadata.FromNothing, 0, "--from-backup"},
		"an incomplete archive":       {RecoverRequest{All: true, FromBackup: true, Empty: true}, nil, short, "", 0, "a gap"},
		"an incomplete one by name":   {RecoverRequest{Shards: one, FromBackup: true}, nil, short, metadata.FromBackup, 0, "a gap"},
		"a backup may be unreachable": {RecoverRequest{All: true, FromBackup: true, Empty: true}, nil, unreachable, "", 0, "timeout"},
	} {
		p := deadShardPlanner(t, c.request, c.survivors)
		p.Archives[1] = c.archive
		plan, op, err := p.Plan(0)
		if err != nil || len(plan.Shards) != 1 {
			t.Fatalf("%s: got %+v and %v, want a plan for one shard", name, plan, err)
		}
		got := plan.Shards[0]
		if got.Source != c.source || c.survivor != 0 && got.Node != clustertest.ID(c.survivor) || !strings.Contains(strings.Join(got.Notes, ";"), c.note) {
			t.Errorf("%s: got %+v, want the source %q, the survivor %d and the note %q", name, got, c.source, c.survivor, c.note)
		}
		if refused := plan.CheckSources() != nil; refused != (c.source == "") {
			t.Errorf("%s: refused: %t", name, refused)
		} else if !refused {
			clustertest.MustApply(t, *p.Metadata, op)
		}
	}
}

func TestRecoveryIsRefusedWhileTheShardMayLive(t *testing.T) {
	q, r := RecoverRequest{Shards: []uint32{1}}, ReplicaRemains{ShardState: ShardState{Index: 1, Term: 1}}
	if _, _, err := deadShardPlanner(t, q, map[int]ReplicaRemains{1: r, 2: r, 3: r}).Plan(0); !errors.Is(err, metadata.ErrRefused) {
		t.Errorf("all voters answer: got %v, want a refusal", err)
	}
	p := deadShardPlanner(t, q, map[int]ReplicaRemains{1: r})
	p.Remains[clustertest.ID(4)] = NodeRemains{Reached: []metadata.NodeID{clustertest.ID(2)}}
	if _, _, err := p.Plan(0); err == nil || !strings.Contains(err.Error(), "still answers") {
		t.Errorf("another node reaches a lost one: got %v, want a refusal", err)
	}
}

func TestRecoveryIncludesALeaderThatHasNotSteppedDown(t *testing.T) {
	r := ReplicaRemains{ShardState: ShardState{Index: 1, Term: 1}}
	for want, survivors := range []map[int]ReplicaRemains{{1: r, 2: r}, {1: r}} {
		p := deadShardPlanner(t, RecoverRequest{All: true}, survivors)
		p.Report.Groups[1].Leader = clustertest.ID(1)
		if plan, _, err := p.Plan(0); err != nil || len(plan.Shards) != want {
			t.Errorf("with %d of 3 voters: got %+v and %v, want %d shards", len(survivors), plan.Shards, err, want)
		}
	}
}

// A damaged leader cannot send a snapshot, so its learner stays empty.
func TestDamagedOnlyCopyHasAnExit(t *testing.T) {
	for applied, hasExit := range []bool{true, false} {
		p := deadShardPlanner(t, RecoverRequest{Shards: []uint32{1}, FromBackup: true}, map[int]ReplicaRemains{1: {}, 2: {}})
		g := &p.Report.Groups[1]
		g.Leader, g.Voters, p.Report.Backups = clustertest.ID(1), 1, &BackupStatus{}
		g.Replicas = []ReplicaReport{{Node: clustertest.ID(1), Role: "leader", Answers: true, Damage: "bad"}, {Node: clustertest.ID(2), Role: "learner", Answers: true, Applied: uint64(applied)}}
		if err := p.CheckDead(g); (err == nil) != hasExit {
			t.Errorf("with a learner at entry %d: got %v", applied, err)
		}
		if text := p.Report.damageWarning(); strings.Contains(text, "larder repair") != hasExit || strings.Contains(text, "--from-backup") != hasExit {
			t.Errorf("with a learner at entry %d, the status is %q", applied, text)
		}
	}
}

func TestMetadataFencesTheOldGroup(t *testing.T) {
	p := deadShardPlanner(t, RecoverRequest{All: true}, map[int]ReplicaRemains{3: {ShardState: ShardState{Index: 5, Term: 7}}})
	_, op, err := p.Plan(0)
	if err != nil {
		t.Fatal(err)
	}
	before := *p.Metadata
	d := clustertest.MustApply(t, before, op, metadata.SetLeader{Shard: 1, Node: clustertest.ID(1), Term: 1000}) // the old group has held further elections
	s := d.Shard(1)
	if s.Leader != "" || !metadata.WasRecoveredBetween(7, s.Term) || metadata.LinkNumber(1, s.Fence) <= metadata.MaxShardID+metadata.MaxShards || d.MayDrop(1, clustertest.ID(2)) || d.Node(clustertest.ID(1)).State != metadata.NodeGone {
		t.Errorf("the recovery has left %+v", d)
	}
	for name, c := range map[string]struct {
		d  metadata.Cluster
		op metadata.Op
	}{
		"a second operator": {d, op},
		"an election":       {clustertest.MustApply(t, before, metadata.SetLeader{Shard: 1, Node: clustertest.ID(1), Term: 8}), op},
		"a late bootstrap":  {d, metadata.SetBorn{Shard: 1, Node: clustertest.ID(3)}},
		"another fence":     {d, metadata.EndRecovery{Shard: 1, Fence: s.Fence + 1}},
	} {
		if _, err := c.op.Apply(c.d); !errors.Is(err, metadata.ErrRefused) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	if ended := clustertest.MustApply(t, d, metadata.EndRecovery{Shard: 1, Fence: s.Fence}, metadata.EndRecovery{Shard: 1, Fence: s.Fence}); !ended.Shard(1).Born || !ended.MayDrop(1, clustertest.ID(2)) {
		t.Errorf("the end of the recovery has left %+v", ended.Shard(1))
	}
}
