package cluster

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"
)

// Report is the status of the cluster for operators: the desired state, and the actual state that the nodes report.
type Report struct {
	ClusterID         string            `json:"cluster_id"`
	Version           uint64            `json:"version" doc:"Of the cluster's document: grows with each change"`
	Epoch             uint64            `json:"epoch" doc:"Of the slot map: grows with each change that clients see"`
	ReplicationFactor int               `json:"replication_factor"`
	ReadReplicas      int               `json:"read_replicas,omitempty" doc:"Replicas of each shard that never vote, beside the others"`
	Settled           bool              `json:"settled" doc:"Every group is as it should be, and nothing is under way"`
	Imbalance         Imbalance         `json:"imbalance" doc:"How many times its share the fullest node has"`
	Nodes             []NodeReport      `json:"nodes"`
	Groups            []GroupReport     `json:"groups" doc:"The meta group, which has number 0, and the shards"`
	Moves             []MoveReport      `json:"moves"`
	Migrations        []MigrationReport `json:"migrations"`
	BackupsReport
	Standby  []StandbyShard `json:"standby,omitempty" doc:"The shards of a standby cluster"`
	Promoted *Promotion     `json:"promoted,omitempty" doc:"Of what was a standby cluster"`
}

// NodeReport is the status of a node.
type NodeReport struct {
	Node
	Answers  bool `json:"answers" doc:"It answered just now"`
	OneShard bool `json:"one_shard,omitempty" doc:"It has cluster-enabled no, and so serves clients only while there is one shard"`
	Replicas int  `json:"replicas" doc:"How many shards it is to hold"`
	Leads    int  `json:"leads" doc:"How many shards it leads"`
}

// GroupReport is the status of a Raft group.
type GroupReport struct {
	Group    uint32          `json:"group"`
	Slots    []Range         `json:"slots"`
	Leader   NodeID          `json:"leader,omitempty" doc:"Empty: nobody who answers leads it"`
	Term     uint64          `json:"term"`
	Voters   int             `json:"voters" doc:"In the group's configuration, as its leader says, or else who knows most"`
	Settled  bool            `json:"settled" doc:"The configuration is what it should be"`
	Pinned   bool            `json:"pinned" doc:"Placed by hand"`
	Replicas []ReplicaReport `json:"replicas"`
}

// ReplicaReport is the status of a replica.
type ReplicaReport struct {
	Node    NodeID `json:"node"`
	Role    string `json:"role" enum:"leader,voter,learner,missing" doc:"In the group's configuration"`
	Wanted  bool   `json:"wanted" doc:"The node is to have a replica"`
	Reads   bool   `json:"reads,omitempty" doc:"It is a replica for reads"`
	Answers bool   `json:"answers"`
	Applied uint64 `json:"applied"`
	Behind  bool   `json:"behind" doc:"It applies its log, and could not take the leader's place yet"`
	Lag     uint64 `json:"lag" doc:"Log entries that the leader has committed and the replica does not know of"`
}

// Votes reports whether the replica is a voter of its group.
func (r *ReplicaReport) Votes() bool { return r.Role == "leader" || r.Role == "voter" }

// MoveReport is the status of a move in progress.
type MoveReport struct {
	Move
	Step string `json:"step" doc:"What it waits for"`
	Lag  uint64 `json:"lag" doc:"Log entries that the new replica is behind"`
}

// MigrationReport is the status of a migration in progress.
type MigrationReport struct {
	Migration
	Driven bool  `json:"driven" doc:"The node that leads the source is at it"`
	Sent   int64 `json:"sent" doc:"Bytes of records that it has sent in this attempt"`

	Trouble string `json:"trouble,omitempty" doc:"What it waits for, or what ended the last attempt"`
}

// Survey queries all nodes concurrently and builds a Report. local supplies the status of the node self. Nodes that do
// not answer within the timeout are reported as unresponsive.
func Survey(ctx context.Context, v *View, self NodeID, local func() NodeStatus, c *Client, timeout time.Duration) Report {
	d := v.Document
	answers := make([]*NodeStatus, len(d.Nodes))
	var calls sync.WaitGroup
	for i, n := range d.Nodes {
		if n.ID == self {
			s := local()
			answers[i] = &s
			continue
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			if s, err := c.Status(ctx, n.Peer); err == nil && s.Node == n.ID {
				answers[i] = &s
			}
		})
	}
	calls.Wait()
	r := Report{
		ClusterID: d.ClusterID, Version: d.Version, Epoch: d.Epoch, ReplicationFactor: d.ReplicationFactor, ReadReplicas: d.ReadReplicas,
		Settled:       len(d.Moves)+len(d.Migrations) == 0,
		Promoted:      d.Promoted,
		Imbalance:     d.Imbalance(),
		BackupsReport: BackupsReport{Logs: []ArchivedLog{}},
		Nodes:         []NodeReport{}, Groups: []GroupReport{}, Moves: []MoveReport{}, Migrations: []MigrationReport{},
	}
	statuses := map[NodeID]*NodeStatus{}
	replicas := map[uint32]map[NodeID]*ReplicaStatus{} // by group
	for i, n := range d.Nodes {
		statuses[n.ID] = answers[i]
		r.Nodes = append(r.Nodes, NodeReport{Node: n, Answers: answers[i] != nil, OneShard: answers[i] != nil && answers[i].OneShard})
		if answers[i] != nil {
			r.Logs = append(r.Logs, answers[i].Logs...)
			r.Standby = append(r.Standby, answers[i].Standby...)
			for j, one := range answers[i].Replicas {
				if replicas[one.Group] == nil {
					replicas[one.Group] = map[NodeID]*ReplicaStatus{}
				}
				replicas[one.Group][n.ID] = &answers[i].Replicas[j]
			}
		}
	}
	r.Groups = append(r.Groups, d.reportGroup(MetaGroup, replicas[MetaGroup]))
	leads, holds := map[NodeID]int{}, map[NodeID]int{}
	for _, s := range d.Shards {
		g := d.reportGroup(s.ID, replicas[s.ID])
		r.Groups = append(r.Groups, g)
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
	return r
}

// reportGroup combines the nodes' reports on their replicas of a group.
func (d *Document) reportGroup(group uint32, replicas map[NodeID]*ReplicaStatus) GroupReport {
	r := GroupReport{Group: group, Slots: []Range{}, Replicas: []ReplicaReport{}}
	var readers []NodeID
	if s := d.Shard(group); s != nil {
		r.Slots, r.Pinned, readers = append(r.Slots, s.Slots...), s.Pinned, d.Readers(s)
	}
	var leader, best *ReplicaStatus // best is the most up-to-date replica that lists the members
	for id, one := range replicas {
		if one.Serves && (leader == nil || one.Term > leader.Term) {
			leader, r.Leader, r.Term = one, id, one.Term
		}
		if len(one.Members) > 0 && (best == nil || one.Committed > best.Committed) {
			best = one
		}
	}
	v := GroupView{Members: map[NodeID]bool{}}
	v.Voters, v.Learners = d.Desired(group)
	if leader != nil {
		best, r.Settled = leader, true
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
	slices.SortFunc(all[len(wanted):], func(a, b NodeID) int { return cmp.Compare(a, b) })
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
			if leader != nil && leader.Committed > s.Committed {
				one.Lag = leader.Committed - s.Committed
			}
		}
		r.Replicas = append(r.Replicas, one)
	}
	return r
}

// reportMove derives a move's current step from the group reports.
func (r *Report) reportMove(m Move) MoveReport {
	out := MoveReport{Move: m}
	g := find(r.Groups, func(g *GroupReport) bool { return g.Group == m.Shard })
	var to, from *ReplicaReport
	if g != nil {
		to = find(g.Replicas, func(r *ReplicaReport) bool { return r.Node == m.To })
		from = find(g.Replicas, func(r *ReplicaReport) bool { return r.Node == m.From })
	}
	if to != nil {
		out.Lag = to.Lag
	}
	switch {
	case m.Paused:
		out.Step = "paused"
	case m.Canceled:
		out.Step = "is taken back"
	case g == nil || g.Leader == "":
		out.Step = "waits for a leader of the shard"
	case m.To != "" && (to == nil || to.Role == "missing"):
		out.Step = "adds the new replica"
	case to != nil && to.Role == "learner" && !g.Settled:
		out.Step = "the new replica catches up"
	case from != nil && from.Role == "leader":
		out.Step = "hands the leadership on"
	case from != nil && from.Role != "missing":
		out.Step = "removes the old replica"
	default:
		out.Step = "ends"
	}
	return out
}

// FindNode returns the member that text names: by its ID, by an unambiguous ID prefix, or by one of its addresses.
func (d *Document) FindNode(text string) (NodeID, error) {
	var found []NodeID
	for _, n := range d.Nodes {
		if string(n.ID) == text {
			return n.ID, nil
		}
		if text != "" && (strings.HasPrefix(string(n.ID), text) || n.Client == text || n.Peer == text || n.Admin == text) {
			found = append(found, n.ID)
		}
	}
	switch len(found) {
	case 0:
		return "", refuse("node %.60q is no member: larder cluster status lists the members", text)
	case 1:
		return found[0], nil
	}
	return "", refuse("%.60q fits %d nodes: write more of the ID", text, len(found))
}
