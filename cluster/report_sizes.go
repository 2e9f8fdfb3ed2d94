package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// NodeSpace is the size of a node's data, and the size at which the node evicts keys or refuses writes.
type NodeSpace struct {
	Used     Size `json:"used" doc:"Includes replicas and slots that are on their way to the node"`
	Capacity Size `json:"capacity" doc:"A part without a limit is absent"`
}

// ShardLoad is the size of a shard, and its request rate.
type ShardLoad struct {
	Keys     int64 `json:"keys"`
	Bytes    int64 `json:"bytes" doc:"Estimated size of the live data on the disk of one replica"`
	Requests int64 `json:"requests" doc:"Commands per second, on all replicas"`
}

// ReshardReport is the status of a reshard in progress.
type ReshardReport struct {
	Shards    int         `json:"shards" doc:"The number of shards at the end"`
	Databases DatabaseSet `json:"databases,omitzero" doc:"Present for a move or a spread of databases; shards then counts only theirs"`
	Goal      string      `json:"goal" doc:"For operators: the change that is in progress"`
	Automatic bool        `json:"automatic,omitempty" doc:"The reshard is a step of auto-balance"`
	State     string      `json:"state" enum:"running,waiting,paused,canceled"`
	Slots     int         `json:"slots" doc:"Number of slots that the reshard moves"`
	Moved     int         `json:"moved" doc:"Number of slots that it has moved"`
	BytesLeft int64       `json:"bytes_left" doc:"Estimated size of the other slots"`
	Estimate  *Estimate   `json:"estimate"`
	Evict     bool        `json:"evict,omitempty" doc:"Keys may be evicted to make room"`
	Begun     int64       `json:"begun,omitempty" doc:"Unix milliseconds"`
	Trouble   string      `json:"trouble,omitempty" doc:"Why the reshard is waiting"`
}

// statusRequest returns the request for the sizes that a Report needs.
func (d *Document) statusRequest() SizesRequest {
	if d.Reshard != nil {
		return SizesRequest{SlotWeights: true, SlotLoads: 1, Databases: d.Reshard.Databases}
	}
	databases, _ := d.spreadDatabases()
	return SizesRequest{SlotLoads: 1, Databases: databases}
}

// addSizes completes a report with the sizes of nodes and shards, the progress of the reshard, and warnings about room.
func (r *Report) addSizes(d *Document, sizes *sizeTable, p *Planner, now time.Time) {
	room := newRoom(d, sizes, false)
	for i := range r.Nodes {
		if n := sizes.nodes[r.Nodes[i].ID]; n != nil {
			r.Nodes[i].Space = &NodeSpace{room.used[n.Node], room.usable(n, forRepair)}
		}
	}
	for i := range r.Groups {
		if s := sizes.shards[r.Groups[i].Group]; s.measured {
			r.Groups[i].Load = &ShardLoad{s.Keys, s.Disk, s.Requests}
		}
	}
	if d.Reshard != nil {
		r.Reshard = r.reportReshard(d, sizes, now)
	}
	if db := sizes.lastDatabase(); db > 0 && len(d.Shards) > 1 && !slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.OneShard }) {
		r.Warnings = append(r.Warnings, fmt.Sprintf("Database %d has keys that no client can reach in cluster mode: "+
			"restart the nodes with cluster-enabled no.", db))
	}
	for _, warning := range []string{d.fullNodesWarning(sizes), d.roomWarning(sizes, p), d.backupSettingWarning()} {
		if warning != "" {
			r.Warnings = append(r.Warnings, warning)
		}
	}
}

// lastDatabase returns the highest database that has keys in some shard.
func (t *sizeTable) lastDatabase() (db int) {
	for _, s := range t.shards {
		db = max(db, s.LastDatabase)
	}
	return db
}

func (r *Report) reportReshard(d *Document, sizes *sizeTable, now time.Time) *ReshardReport {
	record := d.Reshard
	out := &ReshardReport{Shards: record.Shards, Databases: record.Databases, Goal: record.String(), State: "running", Evict: record.Evict, Begun: record.Begun}
	out.Automatic = record.Automatic
	out.Moved, out.Slots = d.reshardProgress()
	slots := sizes.slotSizes(d, record.Databases)
	for _, t := range record.Transfers {
		left, _ := slots.of(d.slotsLeft(t))
		out.BytesLeft += left.Disk
	}
	_, out.Trouble = d.stepReshard(reshardInputs{sizes: sizes, backupPending: r.Backups != nil && r.Backups.Running != nil})
	if m := find(r.Migrations, func(m *MigrationReport) bool { return m.ID == record.Piece }); m != nil {
		out.Trouble = m.Trouble
	}
	switch {
	case record.Canceled:
		out.State = "canceled"
	case record.Paused:
		out.State = "paused"
	case out.Trouble != "":
		out.State = "waiting"
	}
	out.Estimate = &Estimate{Percent: min(100*out.Moved/max(out.Slots, 1), 99)}
	if !record.Canceled && !record.Paused {
		sinceResume := float64(out.Moved-record.ResumedAt) / float64(max(out.Slots-record.ResumedAt, 1))
		out.Estimate.Remaining = NewEstimate(sinceResume, now.Sub(time.UnixMilli(record.Resumed))).Remaining
	}
	return out
}

// replicaEvictOption is how an operator allows evictions for the replicas that shards lack.
const replicaEvictOption = "evict-for-replicas yes"

// maxRehearsedLosses is the number of nodes whose loss roomWarning considers. They are the fullest ones.
const maxRehearsedLosses = 16

// roomWarning returns a sentence about shards that lack a replica for want of room, or else about nodes that could not be
// replaced, or "".
func (d *Document) roomWarning(sizes *sizeTable, p *Planner) string {
	if short := d.unplacedReplicas(sizes, p); len(short) > 0 {
		var shards []string
		for _, s := range short {
			shards = append(shards, fmt.Sprintf("shard %d", s.shard))
		}
		return sentenceFor(shards, "needs a new replica, but ", "need new replicas, but ") + short[0].explain(d, replicaEvictOption) + "."
	}
	room, nodes := newRoom(d, sizes, false), d.upNodes()
	slices.SortStableFunc(nodes, func(a, b Node) int { return cmp.Compare(room.used[b.ID].Disk, room.used[a.ID].Disk) })
	var names []string
	var first *shortage
	for _, n := range nodes[:min(len(nodes), maxRehearsedLosses)] {
		if short := d.withNodeState(n.ID, NodeGone).unplacedReplicas(sizes, p); len(short) > 0 {
			names, first = append(names, "node "+n.Client), cmp.Or(first, short[0])
		}
	}
	if first == nil {
		return ""
	}
	return sentenceFor(names, "could not be replaced if it were lost, because ", "could not be replaced if one were lost, because ") +
		first.explain(d, replicaEvictOption) + "."
}

// withNodeState returns a copy of d in which a node has another state.
func (d Document) withNodeState(id NodeID, state NodeState) *Document {
	d.Nodes = slices.Clone(d.Nodes)
	d.Node(id).State = state
	return &d
}

// unplacedReplicas returns a shortage for each shard that lacks a replica because no node has room for it, ordered by shard.
func (d *Document) unplacedReplicas(sizes *sizeTable, p *Planner) (list []*shortage) {
	allUp := !slices.ContainsFunc(d.Nodes, func(n Node) bool { return n.State != NodeUp })
	if allUp && !slices.ContainsFunc(d.Shards, func(s Shard) bool { return len(s.Replicas) < min(d.totalReplicas(), len(d.Nodes)) }) {
		return nil
	}
	w := newPlanning(p, *d, nil, sizes)
	w.onlyRepairs = true
	w.wantedReplicas(func(s *Shard) bool { return s.Born && w.urgency(s) < 2 })
	for _, shard := range slices.Sorted(maps.Keys(w.room.blocked)) {
		if short := w.room.blocked[shard]; short != nil {
			list = append(list, short)
		}
	}
	return list
}
