package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// NodeSpace is the size of a node's data, and the size at which the node evicts keys or refuses writes.
type NodeSpace struct {
	Used     plan.Size `json:"used" doc:"Includes replicas and slots that are on their way to the node"`
	Capacity plan.Size `json:"capacity" doc:"A part without a limit is absent"`
}

// ShardLoad is the size of a shard, and its request rate.
type ShardLoad struct {
	Keys     int64 `json:"keys"`
	Bytes    int64 `json:"bytes" doc:"Estimated size of the live data on the disk of one replica"`
	Requests int64 `json:"requests" doc:"Commands per second, on all replicas"`
}

// ReshardReport is the status of a reshard in progress.
type ReshardReport struct {
	Shards    int                  `json:"shards" doc:"The number of shards at the end"`
	Databases metadata.DatabaseSet `json:"databases,omitzero" doc:"Present for a move or a spread of databases; shards then counts only theirs"`
	Goal      string               `json:"goal" doc:"For operators: the change that is in progress"`
	Automatic bool                 `json:"automatic,omitempty" doc:"The reshard is a step of auto-balance"`
	State     string               `json:"state" enum:"running,waiting,paused,canceled"`
	Slots     int                  `json:"slots" doc:"Number of slots that the reshard moves"`
	Moved     int                  `json:"moved" doc:"Number of slots that it has moved"`
	BytesLeft int64                `json:"bytes_left" doc:"Estimated size of the other slots"`
	Estimate  *Estimate            `json:"estimate"`
	Evict     bool                 `json:"evict,omitempty" doc:"Keys may be evicted to make room"`
	Begun     int64                `json:"begun,omitempty" doc:"Unix milliseconds"`
	Trouble   string               `json:"trouble,omitempty" doc:"Why the reshard is waiting"`
}

// SizesRequestFor returns the request for the sizes that a Report needs.
func SizesRequestFor(d *metadata.Cluster) plan.SizesRequest {
	if d.Reshard != nil {
		return plan.SizesRequest{SlotWeights: true, SlotLoads: 1, Databases: d.Reshard.Databases, DatabaseStats: true}
	}
	databases, _ := d.SpreadDatabases()
	return plan.SizesRequest{SlotLoads: 1, Databases: databases, DatabaseStats: true}
}

// AddSizes completes a report with the sizes of nodes, shards and databases, the progress of the reshard, and warnings about room.
func (r *Report) AddSizes(d *metadata.Cluster, sizes *plan.SizeTable, p *plan.Planner, now time.Time) {
	room := plan.NewRoom(d, sizes, false)
	for i := range r.Nodes {
		if n := sizes.Nodes[r.Nodes[i].ID]; n != nil {
			r.Nodes[i].Space = &NodeSpace{room.Used[n.Node], room.Usable(n, plan.ForRepair)}
		}
	}
	for i := range r.Groups {
		if s := sizes.Shards[r.Groups[i].Group]; s.Measured {
			r.Groups[i].Load = &ShardLoad{s.Keys, s.Disk, s.Requests}
		}
	}
	r.Databases = reportDatabases(d, sizes)
	if d.Reshard != nil {
		r.Reshard = r.reportReshard(d, sizes, now)
	}
	if db := sizes.LastDatabase(); db > 0 && len(d.Shards) > 1 && !slices.ContainsFunc(r.Nodes, func(n NodeReport) bool { return n.OneShard }) {
		r.Warnings = append(r.Warnings, fmt.Sprintf("Database %d has keys that no client can reach in cluster mode: "+
			"restart the nodes with cluster-enabled no.", db))
	}
	for _, warning := range []string{FullNodesWarning(d, sizes), RoomWarning(d, sizes, p), BackupSettingWarning(d)} {
		if warning != "" {
			r.Warnings = append(r.Warnings, warning)
		}
	}
}

func (r *Report) reportReshard(d *metadata.Cluster, sizes *plan.SizeTable, now time.Time) *ReshardReport {
	record := d.Reshard
	out := &ReshardReport{Shards: record.Shards, Databases: record.Databases, Goal: record.String(), State: "running", Evict: record.Evict, Begun: record.Begun}
	out.Automatic = record.Automatic
	out.Moved, out.Slots = d.ReshardProgress()
	slots := sizes.SlotSizes(d, record.Databases)
	for _, t := range record.Transfers {
		left, _ := slots.Of(d.SlotsLeft(t))
		out.BytesLeft += left.Disk
	}
	_, out.Trouble = plan.StepReshard(*d, plan.ReshardInputs{Sizes: sizes, BackupPending: r.Backups != nil && r.Backups.Running != nil})
	if m := metadata.Find(r.Migrations, func(m *MigrationReport) bool { return m.ID == record.Piece }); m != nil {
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

// ReplicaEvictOption is how an operator allows evictions for the replicas that shards lack.
const ReplicaEvictOption = "evict-for-replicas yes"

// maxRehearsedLosses is the number of nodes whose loss RoomWarning considers. They are the fullest ones.
const maxRehearsedLosses = 16

// RoomWarning returns a sentence about shards that lack a replica for want of room, or else about nodes that could not be
// replaced, or "".
func RoomWarning(d *metadata.Cluster, sizes *plan.SizeTable, p *plan.Planner) string {
	if short := plan.UnplacedReplicas(d, sizes, p); len(short) > 0 {
		var shards []string
		for _, s := range short {
			shards = append(shards, fmt.Sprintf("shard %d", s.Shard))
		}
		return SentenceFor(shards, "needs a new replica, but ", "need new replicas, but ") + short[0].Explain(d, ReplicaEvictOption) + "."
	}
	room, nodes := plan.NewRoom(d, sizes, false), d.UpNodes()
	slices.SortStableFunc(nodes, func(a, b metadata.Node) int { return cmp.Compare(room.Used[b.ID].Disk, room.Used[a.ID].Disk) })
	var names []string
	var first *plan.Shortage
	for _, n := range nodes[:min(len(nodes), maxRehearsedLosses)] {
		if short := plan.UnplacedReplicas(plan.WithNodeState(*d, n.ID, metadata.NodeGone), sizes, p); len(short) > 0 {
			names, first = append(names, "node "+n.Client), cmp.Or(first, short[0])
		}
	}
	if first == nil {
		return ""
	}
	return SentenceFor(names, "could not be replaced if it were lost, because ", "could not be replaced if one were lost, because ") +
		first.Explain(d, ReplicaEvictOption) + "."
}

// BackupSettingWarning returns a sentence about the databases whose setting NoBackup is not in force, or "".
func BackupSettingWarning(d *metadata.Cluster) string {
	groups := plan.MisplacedGroups(d)
	if len(groups) == 0 || d.Source != "" {
		return ""
	}
	databases, state := groups[0], "omit"
	if d.MayOmit(databases) {
		state = "include"
	}
	text := fmt.Sprintf("Backups still %s %s, until a move to other shards has ended.", state, metadata.NameDatabases(databases))
	if d.Reshard != nil {
		return text
	}
	command := fmt.Sprintf("move-database %v --to new", databases)
	if shards := len(d.PlacementOf(databases.First()).Slots); shards > 1 {
		command = fmt.Sprintf("spread-database %v --shards %d", databases, shards)
	}
	return fmt.Sprintf("%s If none begins, larder cluster %s shows why.", text, command)
}
