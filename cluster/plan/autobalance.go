package plan

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
)

// A run of automatic balancing proceeds in steps that are pure functions of the metadata and of fresh reports, as a reshard does.
// Package autobalance chooses each step. A reshard then moves its slots, and the planner its replicas.

// BalanceObstacle returns why the metadata allows no step now, or "".
func BalanceObstacle(d *metadata.Cluster) string {
	if d.Source != "" {
		return "a standby follows the shards of its source"
	}
	if d.Reshard != nil {
		return fmt.Sprintf("%v is in progress", d.Reshard)
	}
	if len(d.Migrations) > 0 {
		return fmt.Sprintf("migration %d is in progress", d.Migrations[0].ID)
	}
	if len(d.Merging) > 0 {
		return "shards are being merged"
	}
	if hasMixedReleases(d) {
		return "the nodes run different releases"
	}
	if wait := pendingRepair(d); wait != "" {
		return wait
	}
	retires := len(d.RetiringShards()) > 0 // the other replicas of draining nodes move concurrently
	if len(d.Moves) > 0 && !retires {
		return "replicas are moving"
	}
	for _, s := range d.Shards {
		if !s.Born {
			return fmt.Sprintf("shard %d is not ready", s.ID)
		}
		for _, id := range s.Replicas {
			if n := d.Node(id); n.State == metadata.NodeDraining && !retires {
				return fmt.Sprintf("node %s is draining, and still has a replica of shard %d", n.Client, s.ID)
			}
		}
	}
	return ""
}

// hasMixedReleases reports whether the nodes that are up run different releases.
func hasMixedReleases(d *metadata.Cluster) bool {
	nodes := d.UpNodes()
	return slices.ContainsFunc(nodes, func(n metadata.Node) bool { return n.Release != nodes[0].Release })
}

// AwaitsBalance reports whether a run keeps the cluster from being settled. One that waits for the end of an upgrade does not,
// unless it delays a drain, because the operator waits for a settled cluster before each node.
func AwaitsBalance(d *metadata.Cluster) bool {
	return d.IsBalancing() && (!hasMixedReleases(d) || len(d.RetiringShards()) > 0)
}

// pendingRepair describes a shard that is being recovered or has lost a replica, or returns "". That also holds up a step that has begun.
func pendingRepair(d *metadata.Cluster) string {
	for _, s := range d.Shards {
		if s.Recovery != nil {
			return fmt.Sprintf("shard %d is being recovered", s.ID)
		}
		for _, id := range s.Replicas {
			if n := d.Node(id); n.State == metadata.NodeGone {
				return fmt.Sprintf("node %s is gone, and still has a replica of shard %d", n.Client, s.ID)
			}
		}
	}
	return ""
}

// SizesObstacle returns why the reports allow no step now, or "".
func SizesObstacle(d *metadata.Cluster, sizes *SizeTable) string {
	for _, n := range d.UpNodes() {
		switch report := sizes.Nodes[n.ID]; {
		case report == nil:
			return fmt.Sprintf("node %s does not report its sizes", n.Client)
		case report.Unfit:
			return fmt.Sprintf("node %s is stopping, or has a slow disk", n.Client)
		}
	}
	for _, s := range d.Shards {
		if !sizes.Shards[s.ID].Leads {
			return fmt.Sprintf("shard %d has no leader", s.ID)
		}
	}
	if len(d.RetiringShards()) > 0 {
		return ""
	}
	if next := (&Planner{MaxMoves: 1}).PlanWithSizes(*d, nil, sizes, 0); len(next.Moves) > 0 { // repairs go first
		return "replicas are moving"
	}
	return ""
}

// Accepts returns the function that checks a step against the ledger of the nodes' room.
func (in *BalanceInput) Accepts(d *metadata.Cluster) func(*autobalance.Step) bool {
	return func(step *autobalance.Step) bool {
		next, err := in.apply(*d, step, 0)
		if err == nil {
			_, err = RehearseReshard(next, in.sizes)
		}
		return err == nil
	}
}

// StepBalance returns the metadata after the next step of its run, and that step. The step is nil if the run has ended, or
// must wait: for its retiring shards' replicas to move, or for the loads to settle after a change.
func StepBalance(d metadata.Cluster, in *BalanceInput, loadsSettled bool, now int64) (metadata.Cluster, *autobalance.Step) {
	run := d.AutoBalance
	goals := autobalance.Goals(run.Goals)
	step := autobalance.Next(in.Cluster, goals, run.Stage, in.Accepts(&d))
	switch {
	case len(d.RetiringShards()) > 0 && (step == nil || len(step.Remove) == 0):
		return d.WithAutoBalance(func(b *metadata.AutoBalance) { b.Retiring = nil }), nil
	case step != nil && step.Stage < autobalance.FirstLoadStage:
	case goals&autobalance.ForLoad != 0 && !loadsSettled && !in.IsIdle():
		return d, nil
	case step == nil:
		return d.EndBalancing(), nil
	}
	next, _ := in.apply(d, step, now) // accepts has tried it
	return next, step
}

// apply returns the metadata in which a step has begun.
func (in *BalanceInput) apply(d metadata.Cluster, step *autobalance.Step, now int64) (_ metadata.Cluster, err error) {
	d = d.Clone().WithAutoBalance(func(b *metadata.AutoBalance) {
		b.Stage, b.Retiring, b.Moves = step.NextStage(), step.Remove, nil
		for _, m := range step.Moves {
			b.Moves = append(b.Moves, metadata.BalanceMove{Shard: m.Shard, From: in.NodeIDs[m.From], To: in.NodeIDs[m.To]})
		}
	})
	for _, leader := range step.Leaders {
		replicas := d.Shard(leader.Shard).Replicas
		at := slices.Index(replicas, in.NodeIDs[leader.Node])
		replicas[0], replicas[at] = replicas[at], replicas[0]
	}
	if len(step.Databases) > 0 {
		d.Reshard, err = in.splitReshard(d, step, now)
		return d, err
	}
	if len(step.Transfers)+len(step.Remove) == 0 {
		return d, nil
	}
	owners := map[int]bool{}
	for _, slot := range step.Result.Slots {
		owners[slot.Shard] = true
	}
	r := d.NewReshard(len(owners), in.databases, false, now)
	r.Automatic, r.Remove = true, step.Remove
	for _, s := range step.Add {
		r.Planned = append(r.Planned, in.nodeIDs(s.Nodes))
	}
	for _, t := range step.Transfers {
		r.Transfers = append(r.Transfers, metadata.Transfer{From: t.From, To: t.To, Slots: rangesOf(t.Slots)})
	}
	d.Reshard = r
	return d, nil
}

// IsBalanceStalled reports whether a run holds up a drain or manual changes, although its step copies nothing. BackupPending may be nil.
func IsBalanceStalled(d *metadata.Cluster, backupPending func() bool) bool {
	r, retires := d.Reshard, len(d.RetiringShards()) > 0
	if r == nil || !r.Automatic {
		return retires
	}
	copies := slices.ContainsFunc(d.Migrations, func(m metadata.Migration) bool { return !m.Paused }) ||
		slices.ContainsFunc(d.Moves, func(m metadata.Move) bool { return !m.Paused })
	if copies || r.Paused || r.Canceled {
		return false
	}
	return retires || backupPending == nil || !backupPending()
}

// plannedReplicas returns the nodes that a run has chosen for a new shard of the reshard, or nil if there are none or one is not up.
func plannedReplicas(d *metadata.Cluster, shard uint32) []metadata.NodeID {
	at := int(shard - d.Reshard.FirstNew)
	if at >= len(d.Reshard.Planned) {
		return nil
	}
	nodes := d.Reshard.Planned[at]
	if slices.ContainsFunc(nodes, func(id metadata.NodeID) bool { n := d.Node(id); return n == nil || n.State != metadata.NodeUp }) {
		return nil
	}
	return slices.Clone(nodes)
}

// awaitsRetirement reports whether a shard's replicas stay on draining nodes, because the shard is about to be removed. A failure
// of one of its nodes ends that.
func (w *planning) awaitsRetirement(s *metadata.Shard) bool {
	retires := w.d.IsBalancing() && slices.Contains(w.d.AutoBalance.Retiring, s.ID) || slices.Contains(w.d.Merging, s.ID)
	return retires && w.all(s.Replicas, func(id metadata.NodeID) bool { return w.byID[id].State != metadata.NodeGone && w.isAlive(id) })
}

// followPlan makes the moves that a run has chosen, as far as they are still possible.
func (b *balancer) followPlan(shards []*balanceShard) {
	for _, m := range b.plan.Moves {
		at := slices.IndexFunc(shards, func(p *balanceShard) bool { return p.id == m.Shard && !p.pinned })
		if at < 0 {
			continue
		}
		p, from, to := shards[at], b.byID[m.From], b.byID[m.To]
		if to != nil && to.alive && slices.Contains(p.nodes, from) && !slices.Contains(p.nodes, to) && b.room.welcomes(m.To, m.Shard, ForChoice) {
			b.dropReplica(p, from)
			b.placeReplica(p, to)
		}
	}
}

// NodesShortOfRoom returns the nodes whose data exceeds what balancing would put on them, and cannot be evicted.
func NodesShortOfRoom(d *metadata.Cluster, sizes *SizeTable) (names []string) {
	room := NewRoom(d, sizes, false)
	for _, n := range d.UpNodes() {
		if room.Lack(n.ID, Size{}, ForChoice) != (Size{}) && room.KeepsKeys(n.ID) {
			names = append(names, "node "+n.Client)
		}
	}
	return names
}

// IsSameForBalance reports whether a step that was chosen for other metadata applies to d too.
func IsSameForBalance(d *metadata.Cluster, seen *metadata.Cluster) bool {
	inputs := func(d *metadata.Cluster) []any {
		return []any{d.Nodes, d.Shards, d.Placements, d.PinnedSlots, d.AutoBalance, d.Reshard, d.Migrations, d.LastShard, d.TotalReplicas(), d.Source,
			d.Together, d.Merging, d.Databases}
	}
	return d.Version == seen.Version || reflect.DeepEqual(inputs(d), inputs(seen))
}
