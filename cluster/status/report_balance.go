package status

import (
	"fmt"
	"math"
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/plural"
)

// NodeShare is a node's part of the cluster's data and load.
type NodeShare struct {
	Data float64 `json:"data" doc:"Fraction of the data on all nodes"`
	Load float64 `json:"load" doc:"Fraction of the load on all nodes. A read counts on its node, and a write on every replica and again on the leader"`
}

// BalanceReport is the status of automatic balancing.
type BalanceReport struct {
	On          bool                   `json:"on"`
	Running     bool                   `json:"running" doc:"A run is in progress"`
	Databases   bool                   `json:"databases,omitempty" doc:"Whole databases may move to new shards"`
	Together    []metadata.DatabaseSet `json:"together,omitempty" doc:"The groups of databases that then stay on one shard"`
	Trouble     string                 `json:"trouble,omitempty" doc:"Why balancing is waiting"`
	PinnedSlots []metadata.Range       `json:"pinned_slots,omitempty" doc:"Slots that were placed manually, and that balancing does not move"`
	Advice      []string               `json:"advice,omitempty" doc:"Sentences about imbalances that balancing cannot remove"`
}

// BalanceStep describes a step of automatic balancing.
type BalanceStep struct {
	Reason     string   `json:"reason"`
	Changes    []string `json:"changes" doc:"For operators: the shards, slots, replicas and leaderships that change"`
	Bytes      int64    `json:"bytes" doc:"Estimated size of the copies on all replicas"`
	DataBefore float64  `json:"data_before" doc:"Data of the fullest node, divided by its share of the capacity"`
	DataAfter  float64  `json:"data_after"`
	LoadBefore float64  `json:"load_before" doc:"Load of the busiest node, divided by the average; 1 if the cluster is nearly idle"`
	LoadAfter  float64  `json:"load_after"`
}

// AddBalance completes a report with the nodes' shares, and the status of automatic balancing.
func (r *Report) AddBalance(d *metadata.Cluster, sizes *plan.SizeTable) {
	room, loads := plan.NewRoom(d, sizes, false), sizes.NodeLoads(d)
	var data, load float64
	for _, n := range r.Nodes {
		if n.Space != nil {
			data += float64(room.Used[n.ID].Disk)
			load += loads[n.ID]
		}
	}
	for i, n := range r.Nodes {
		if n.Space != nil {
			r.Nodes[i].Share = &NodeShare{rounded(float64(room.Used[n.ID].Disk) / max(data, 1)), rounded(loads[n.ID] / max(load, 1))}
		}
	}
	r.Balance = &BalanceReport{On: d.AutoBalances(), Running: d.IsBalancing(), PinnedSlots: d.PinnedSlots}
	if d.MovesDatabases() && d.Source == "" {
		r.Balance.Databases, r.Balance.Together = true, d.Together
	}
	switch {
	case len(d.UpNodes()) < 2:
	case !plan.SplitsHelp(d, sizes):
		r.Balance.Advice = indivisibleLoads(d, sizes, load/float64(len(d.UpNodes())))
	case !d.MovesDatabases():
		r.Balance.Advice = []string{"Moving whole databases to new shards would even out the nodes: run larder cluster auto-balance on --databases."}
	}
	if !r.Balance.On && !r.Balance.Running {
		return
	}
	if d.Reshard == nil || !d.Reshard.Automatic {
		if r.Balance.Trouble = plan.BalanceObstacle(d); r.Balance.Trouble == "" {
			r.Balance.Trouble = plan.SizesObstacle(d, sizes)
		}
	}
	if r.Balance.Running {
		return
	}
	if _, spread := d.SpreadDatabases(); spread > 1 && len(d.Shards) < len(d.LeaderNodes()) && r.Balance.Trouble == "" {
		r.Balance.Advice = append(r.Balance.Advice, "There are fewer shards than nodes. If that lasts, the old nodes lack the room for another: add more nodes.")
	}
	if names := plan.NodesShortOfRoom(d, sizes); len(names) > 0 {
		r.Warnings = append(r.Warnings, SentenceFor(names, "is", "are")+" nearly full: unless auto-balance finds room on other nodes, the cluster needs another node.")
	}
}

func rounded(x float64) float64 { return math.Round(x*1000) / 1000 }

// indivisibleLoads returns a sentence for each slot, and for each shard's whole databases, that alone is far above a node's
// fair share of the load.
func indivisibleLoads(d *metadata.Cluster, sizes *plan.SizeTable, fair float64) (advice []string) {
	overloads := func(rate plan.RequestRate) bool {
		load := autobalance.Usage{Reads: float64(rate.Reads), Writes: float64(rate.Writes)}.LoadOn(true)
		return rate.Total() >= autobalance.MinRequests && load > autobalance.TriggerRatio*fair
	}
	_, spread := d.SpreadDatabases()
	for _, s := range d.Shards {
		leader := sizes.Shards[s.ID]
		whole := leader.Loads.OtherDatabases
		slots := leader.Loads.Busiest
		if spread == 1 && sizes.HasPlainClients() {
			whole, slots = leader.Loads.Total(), nil
		}
		if at := slices.IndexFunc(slots, func(l plan.SlotLoad) bool { return overloads(l.RequestRate) }); at >= 0 {
			advice = append(advice, fmt.Sprintf("Slot %d alone overloads the leader of shard %d: divide its keys among several hash tags, "+
				"or read them from replicas or a client-side cache.", slots[at].Slot, s.ID))
		} else if overloads(whole) && len(d.UpNodes()) > len(s.Replicas) {
			advice = append(advice, fmt.Sprintf("Whole databases overload the leader of shard %d: use larder cluster move-database or spread-database.", s.ID))
		}
	}
	return advice
}

// maxDescribedChanges limits BalanceStep.Changes.
const maxDescribedChanges = 24

// DescribeBalance returns a step in the terms of operators.
func DescribeBalance(in *plan.BalanceInput, d *metadata.Cluster, step *autobalance.Step) BalanceStep {
	var changes []string
	add := func(format string, args ...any) { changes = append(changes, fmt.Sprintf(format, args...)) }
	name := func(node int) string { return d.Node(in.NodeIDs[node]).Client }
	for _, s := range step.Add {
		var names []string
		for _, node := range s.Nodes {
			names = append(names, name(node))
		}
		add("add shard %d on %s", s.ID, joinWords(names))
	}
	if len(step.Databases) > 0 {
		add("move %s to shard %d", metadata.NameDatabases(in.DatabasesOf(step)), step.Add[0].ID)
	}
	for _, leader := range step.Leaders {
		add("let %s lead shard %d", name(leader.Node), leader.Shard)
	}
	for _, t := range step.Transfers {
		add("migrate %s from shard %d to shard %d", plural.Of(len(t.Slots), "slot"), t.From, t.To)
	}
	for _, id := range step.Remove {
		add("remove shard %d", id)
	}
	for _, m := range step.Moves {
		add("move a replica of shard %d from %s to %s", m.Shard, name(m.From), name(m.To))
	}
	if more := len(changes) - maxDescribedChanges; more > 1 {
		changes = append(changes[:maxDescribedChanges], fmt.Sprintf("and %d more", more))
	}
	return BalanceStep{
		Reason: step.Reason, Changes: changes, Bytes: int64(step.Bytes * in.DiskPerByte),
		DataBefore: rounded(step.Before.Data), DataAfter: rounded(step.After.Data), LoadBefore: rounded(step.Before.Load), LoadAfter: rounded(step.After.Load),
	}
}
