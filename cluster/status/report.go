package status

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/raftfsm/condition"
)

// Report is the status of the cluster for operators: the desired state, and the actual state that the nodes report.
type Report struct {
	ClusterID         string               `json:"cluster_id"`
	Version           uint64               `json:"version" doc:"Version of the cluster metadata; grows with each change"`
	Epoch             uint64               `json:"epoch" doc:"Epoch of the slot map; grows with each change that clients see"`
	ReplicationFactor int                  `json:"replication_factor"`
	ReadReplicas      int                  `json:"read_replicas,omitempty" doc:"Additional non-voting replicas per shard"`
	Settled           bool                 `json:"settled" doc:"Every group has its desired members, and no move, migration or reshard is in progress or about to begin"`
	Verdict           string               `json:"verdict,omitempty" doc:"For operators: how many more failures the cluster tolerates"`
	Problems          []string             `json:"problems,omitempty" doc:"The parts of the verdict that need attention"`
	Tolerance         string               `json:"tolerance,omitempty" doc:"The rest of the verdict; absent while a shard cannot serve commands"`
	Imbalance         plan.Imbalance       `json:"imbalance" doc:"Load of the fullest node, relative to a fair share"`
	Nodes             []NodeReport         `json:"nodes"`
	Groups            []GroupReport        `json:"groups" doc:"The meta group, which has number 0, and the shards"`
	Databases         []DatabaseReport     `json:"databases,omitempty" doc:"The databases that have keys, settings or traffic"`
	Moves             []MoveReport         `json:"moves"`
	Migrations        []MigrationReport    `json:"migrations"`
	Placements        []metadata.Placement `json:"placements,omitempty" doc:"The slot maps of all databases; absent if they have the same, which the groups show"`
	Reshard           *ReshardReport       `json:"reshard,omitempty" doc:"Present while a reshard is in progress"`
	Merging           []uint32             `json:"merging,omitempty" doc:"The shards that are being merged into others, because nodes are being removed"`
	Balance           *BalanceReport       `json:"balance,omitempty" doc:"The status of automatic balancing"`
	Warnings          []string             `json:"warnings,omitempty" doc:"Sentences about missing room and unreachable databases; the verdict includes them"`
	Refusals          []RefusedRequests    `json:"refusals,omitempty" doc:"Requests that have failed because databases were moved or spread, if the latest did so within a day"`

	Directives []metadata.DirectiveReport `json:"directives,omitempty" doc:"The directives that all nodes should share"`

	BackupsReport
	Standby  []metadata.StandbyShard `json:"standby,omitempty" doc:"The shards of a standby cluster"`
	Promoted *metadata.Promotion     `json:"promoted,omitempty" doc:"Present if the cluster is a promoted standby"`
	Upgrade  *UpgradeReport          `json:"upgrade,omitempty" doc:"Present until an upgrade is finalized"`
}

// NodeReport is the status of a node.
type NodeReport struct {
	metadata.Node
	Answers  bool `json:"answers" doc:"The node answered this status request"`
	OneShard bool `json:"one_shard,omitempty" doc:"The node has cluster-enabled no"`
	Replicas int  `json:"replicas" doc:"Number of shards that the node should hold"`
	Leads    int  `json:"leads" doc:"Number of shards that the node leads"`

	Machine string `json:"machine,omitempty" doc:"Equal for nodes that run on the same machine; absent if unknown"`

	Space *NodeSpace `json:"space,omitempty" doc:"Absent if the node does not answer"`

	Share *NodeShare `json:"share,omitempty" doc:"Absent if space is"`

	Scrub *ScrubStatus `json:"scrub,omitempty" doc:"Absent if the node does not answer, or its release cannot scrub"`

	Clock *ClockStatus `json:"clock,omitempty" doc:"Absent if the node does not answer"`

	Health *plan.Health `json:"health,omitempty" doc:"Absent if the node is unreachable. A node with a stalled disk may report nothing else"`
}

// GroupReport is the status of a Raft group.
type GroupReport struct {
	Group    uint32           `json:"group"`
	Slots    []metadata.Range `json:"slots"`
	Leader   metadata.NodeID  `json:"leader,omitempty" doc:"Empty if no responsive node leads the group"`
	Term     uint64           `json:"term"`
	Voters   int              `json:"voters" doc:"Number of voters, according to the leader or else the most up-to-date replica"`
	Settled  bool             `json:"settled" doc:"The group has a leader and its desired members"`
	OneDisk  bool             `json:"one_disk,omitempty" doc:"The only voter acknowledges writes alone, because no other replica keeps up"`
	Pinned   bool             `json:"pinned" doc:"The replicas were placed manually"`
	Replicas []ReplicaReport  `json:"replicas"`
	Load     *ShardLoad       `json:"load,omitempty" doc:"Absent for the meta group, and if no replica reports it"`
	Recovery *RecoveryReport  `json:"recovery,omitempty" doc:"Present while recover-shard is preparing the shard"`
}

// AwaitsElection reports whether the group has no leader, although enough of its voters answer to elect one.
func (g GroupReport) AwaitsElection() bool {
	var voters, trusted int
	for _, v := range g.Replicas {
		if !v.Votes() {
			continue
		}
		voters++
		if v.Answers && v.condition().MayVoteInMajority() {
			trusted++
		}
	}
	return g.Leader == "" && g.Recovery == nil && 2*trusted > voters
}

// ReplicaReport is the status of a replica.
type ReplicaReport struct {
	Node    metadata.NodeID `json:"node"`
	Role    string          `json:"role" enum:"leader,voter,learner,missing" doc:"Role in the group's configuration"`
	Wanted  bool            `json:"wanted" doc:"The node should have a replica"`
	Reads   bool            `json:"reads,omitempty" doc:"The replica is a read replica"`
	Answers bool            `json:"answers"`
	Applied uint64          `json:"applied"`
	Behind  bool            `json:"behind" doc:"The replica is still applying its log, and could not take over yet"`
	Lag     uint64          `json:"lag" doc:"Log entries that the leader has committed and the replica does not know of"`

	Condition string `json:"condition,omitempty" doc:"Comma-separated flags, the most serious first, such as cut-off or suspect; absent if there are none"`
	Reason    string `json:"reason,omitempty" doc:"For operators: why the replica could not stand in for a lost one"`

	Damage        string `json:"damage,omitempty" doc:"The error by which damage was found; empty once it is repaired"`
	RepairFailure string `json:"repair_failure,omitempty" doc:"Why the latest attempt to repair the damage failed"`
	Repairs       int64  `json:"repairs,omitempty" doc:"Repairs since the replica's node started"`

	Copy *Estimate `json:"copy,omitempty" doc:"Present while the replica receives a copy of the shard, to catch up or to repair damage"`
}

// Votes reports whether the replica is a voter of its group.
func (r *ReplicaReport) Votes() bool { return r.Role == "leader" || r.Role == "voter" }

// condition returns the replica's condition.
func (r *ReplicaReport) condition() condition.Set {
	return condition.Parse(r.Condition) | condition.Unresponsive.When(!r.Answers) | condition.Behind.When(r.Behind) |
		condition.Repairing.When(r.Damage != "") | condition.Lagging.When(r.Lag > MaxBehind)
}

// Available reports whether the replica can stand in for a lost one.
func (r *ReplicaReport) Available() bool { return r.condition().Available() }

// IsCatchingUp reports whether a replica that answers is being copied, or lacks recent writes.
func (r *ReplicaReport) IsCatchingUp() bool {
	return r.Answers && r.condition().Has(condition.Copying|condition.Lagging)
}

// WhyUnavailable returns the predicate of a sentence about the replica, or "" if it is Available.
func (r *ReplicaReport) WhyUnavailable() string { return r.condition().Reason() }

// MoveReport is the status of a move in progress.
type MoveReport struct {
	metadata.Move
	Step string `json:"step" doc:"The current step"`
	Lag  uint64 `json:"lag" doc:"Log entries by which the new replica lags"`
}

// MigrationReport is the status of a migration in progress.
type MigrationReport struct {
	metadata.Migration
	Driven bool  `json:"driven" doc:"The source's leader is working on the migration"`
	Sent   int64 `json:"sent" doc:"Bytes of records sent in this attempt"`

	Trouble string `json:"trouble,omitempty" doc:"Why the migration is waiting, or why the last attempt failed"`
}

// NewReport combines the answers of the nodes, which are in the order of d.Nodes, and nil for an unresponsive node.
func NewReport(d *metadata.Cluster, answers []*NodeStatus, healths []*plan.Health) Report {
	r := Report{
		ClusterID: d.ClusterID, Version: d.Version, Epoch: d.Epoch, ReplicationFactor: d.ReplicationFactor, ReadReplicas: d.ReadReplicas,
		Settled:       len(d.Moves)+len(d.Migrations)+len(d.Merging) == 0 && d.Reshard == nil && !plan.AwaitsBalance(d),
		Promoted:      d.Promoted,
		Imbalance:     plan.ImbalanceOf(d),
		BackupsReport: BackupsReport{Logs: []ArchivedLog{}},
		Nodes:         []NodeReport{}, Groups: []GroupReport{}, Moves: []MoveReport{}, Migrations: []MigrationReport{},
	}
	r.Directives = reportDirectives(d, answers)
	statuses := map[metadata.NodeID]*NodeStatus{}
	replicas := map[uint32]map[metadata.NodeID]*ReplicaStatus{} // by group
	for i, n := range d.Nodes {
		statuses[n.ID] = answers[i]
		r.Nodes = append(r.Nodes, NodeReport{Node: n, Answers: answers[i] != nil, OneShard: answers[i] != nil && answers[i].OneShard, Health: healths[i]})
		if answers[i] != nil {
			r.Nodes[i].Scrub, r.Nodes[i].Clock = answers[i].Scrub, answers[i].Clock
			r.Nodes[i].Machine = answers[i].Machine
			r.Logs = append(r.Logs, answers[i].Logs...)
			r.Standby = append(r.Standby, answers[i].Standby...)
			for j, one := range answers[i].Replicas {
				if replicas[one.Group] == nil {
					replicas[one.Group] = map[metadata.NodeID]*ReplicaStatus{}
				}
				replicas[one.Group][n.ID] = &answers[i].Replicas[j]
			}
		}
	}
	r.Groups = append(r.Groups, reportGroup(d, metadata.MetaGroup, replicas[metadata.MetaGroup]))
	leads, holds := map[metadata.NodeID]int{}, map[metadata.NodeID]int{}
	for _, s := range d.Shards {
		g := reportGroup(d, s.ID, replicas[s.ID])
		if s.Recovery != nil {
			g.Leader = "" // it serves no client yet
			g.Recovery = &RecoveryReport{Recovery: *s.Recovery, Node: s.Founder}
			if founder := statuses[s.Founder]; founder != nil {
				g.Recovery.Trouble = founder.Recoveries[s.ID]
			}
		}
		r.Groups = append(r.Groups, g)
		if slices.Contains(d.Merging, s.ID) {
			r.Merging = append(r.Merging, s.ID)
		}
		leads[g.Leader]++
		for _, id := range s.Replicas {
			holds[id]++
		}
	}
	r.Settled = r.Settled && !slices.ContainsFunc(r.Groups, func(g GroupReport) bool { return !g.Settled })
	for i := range r.Nodes {
		n := &r.Nodes[i]
		n.Leads, n.Replicas = leads[n.ID], holds[n.ID]
	}
	for _, m := range d.Moves {
		r.Moves = append(r.Moves, r.reportMove(m))
	}
	for _, m := range d.Migrations {
		one := MigrationReport{Migration: m}
		for _, s := range statuses {
			if s != nil {
				drive := s.Drives[m.ID]
				one.Driven, one.Sent = one.Driven || drive.Driven, one.Sent+drive.Sent
				one.Trouble = cmp.Or(one.Trouble, drive.Trouble)
			}
		}
		r.Migrations = append(r.Migrations, one)
	}
	if len(d.Placements) > 0 {
		r.Placements = d.AllPlacements()
	}
	return r
}

// reportGroup combines the nodes' reports on their replicas of a group.
func reportGroup(d *metadata.Cluster, group uint32, replicas map[metadata.NodeID]*ReplicaStatus) GroupReport {
	r := GroupReport{Group: group, Slots: []metadata.Range{}, Replicas: []ReplicaReport{}}
	var readers []metadata.NodeID
	if s := d.Shard(group); s != nil {
		r.Slots, r.Pinned, readers = append(r.Slots, s.Slots...), s.Pinned, plan.Readers(d, s)
	}
	var leader, best *ReplicaStatus // best is the most up-to-date replica that lists the members
	for id, one := range replicas {
		if one.Serves && (leader == nil || one.Term > leader.Term) {
			leader, r.Leader, r.Term = one, id, one.Term
		}
		if len(one.Members) > 0 && (best == nil || cmp.Or(cmp.Compare(one.Committed, best.Committed), cmp.Compare(one.LastIndex, best.LastIndex)) > 0) {
			best = one
		}
	}
	v := plan.GroupView{Members: map[metadata.NodeID]bool{}}
	v.Voters, v.Learners = d.Desired(group)
	if leader != nil {
		best, r.Settled, r.OneDisk = leader, true, leader.OneDisk
	}
	if best != nil {
		for _, m := range best.Members {
			v.Members[m.Node] = m.Votes
		}
		r.Settled = r.Settled && v.Settled()
	}
	if s := d.Shard(group); s != nil && !s.Born {
		r.Settled = false
	}
	wanted := slices.Concat(v.Voters, v.Learners)
	all := slices.Clone(wanted)
	for id, votes := range v.Members {
		if votes {
			r.Voters++
		}
		if !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	slices.SortFunc(all[len(wanted):], func(a, b metadata.NodeID) int { return cmp.Compare(a, b) })
	for _, id := range all {
		one := ReplicaReport{Node: id, Role: "missing", Wanted: slices.Contains(wanted, id), Reads: slices.Contains(readers, id)}
		switch votes, in := v.Members[id]; {
		case leader != nil && id == r.Leader:
			one.Role = "leader"
		case votes:
			one.Role = "voter"
		case in:
			one.Role = "learner"
		}
		if s := replicas[id]; s != nil {
			one.Answers, one.Applied, one.Behind = true, s.Applied, s.Behind
			one.Damage, one.RepairFailure, one.Repairs = s.Damage, s.RepairFailure, s.Repairs
			one.Copy, one.Condition = s.Copy, s.Conditions().String()
			if leader != nil && leader.Committed > s.Committed {
				one.Lag = leader.Committed - s.Committed
			}
		}
		c := one.condition()
		if leader != nil {
			c |= condition.Stuck.When(slices.Contains(leader.Stuck, id))
			c |= condition.Lagging.When(slices.Contains(leader.Lagging, id))
		}
		one.Condition, one.Reason = c.String(), c.Reason()
		r.Replicas = append(r.Replicas, one)
	}
	return r
}

// reportMove derives a move's current step from the group reports.
func (r *Report) reportMove(m metadata.Move) MoveReport {
	out := MoveReport{Move: m}
	g := metadata.Find(r.Groups, func(g *GroupReport) bool { return g.Group == m.Shard })
	var to, from *ReplicaReport
	if g != nil {
		to = metadata.Find(g.Replicas, func(r *ReplicaReport) bool { return r.Node == m.To })
		from = metadata.Find(g.Replicas, func(r *ReplicaReport) bool { return r.Node == m.From })
	}
	if to != nil {
		out.Lag = to.Lag
	}
	switch {
	case m.Paused:
		out.Step = "paused"
	case m.Canceled:
		out.Step = "is being rolled back"
	case g == nil || g.Leader == "":
		out.Step = "waits for a leader of the shard"
	case m.To != "" && (to == nil || to.Role == "missing"):
		out.Step = "adds the new replica"
	case to != nil && to.Role == "learner" && !g.Settled:
		out.Step = "the new replica catches up"
	case from != nil && from.Role == "leader":
		out.Step = "transfers the leadership"
	case from != nil && from.Role != "missing":
		out.Step = "removes the old replica"
	default:
		out.Step = "ends"
	}
	return out
}
