package cluster

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
)

// A run of automatic balancing proceeds in steps that are pure functions of the metadata and of fresh reports, as a reshard does.
// Package autobalance chooses each step. A reshard then moves its slots, and the planner its replicas.

// balanceObstacle returns why the metadata allows no step now, or "".
func (d *Document) balanceObstacle() string {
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
	if d.hasMixedReleases() {
		return "the nodes run different releases"
	}
	if wait := d.pendingRepair(); wait != "" {
		return wait
	}
	retires := len(d.retiringShards()) > 0 // the other replicas of draining nodes move concurrently
	if len(d.Moves) > 0 && !retires {
		return "replicas are moving"
	}
	for _, s := range d.Shards {
		if !s.Born {
			return fmt.Sprintf("shard %d is not ready", s.ID)
		}
		for _, id := range s.Replicas {
			if n := d.Node(id); n.State == NodeDraining && !retires {
				return fmt.Sprintf("node %s is draining, and still has a replica of shard %d", n.Client, s.ID)
			}
		}
	}
	return ""
}

// hasMixedReleases reports whether the nodes that are up run different releases.
func (d *Document) hasMixedReleases() bool {
	nodes := d.upNodes()
	return slices.ContainsFunc(nodes, func(n Node) bool { return n.Release != nodes[0].Release })
}

// awaitsBalance reports whether a run keeps the cluster from being settled. One that waits for the end of an upgrade does not,
// unless it delays a drain, because the operator waits for a settled cluster before each node.
func (d *Document) awaitsBalance() bool {
	return d.isBalancing() && (!d.hasMixedReleases() || len(d.retiringShards()) > 0)
}

// pendingRepair describes a shard that is being recovered or has lost a replica, or returns "". That also holds up a step that has begun.
func (d *Document) pendingRepair() string {
	for _, s := range d.Shards {
		if s.Recovery != nil {
			return fmt.Sprintf("shard %d is being recovered", s.ID)
		}
		for _, id := range s.Replicas {
			if n := d.Node(id); n.State == NodeGone {
				return fmt.Sprintf("node %s is gone, and still has a replica of shard %d", n.Client, s.ID)
			}
		}
	}
	return ""
}

// sizesObstacle returns why the reports allow no step now, or "".
func (d *Document) sizesObstacle(sizes *sizeTable) string {
	for _, n := range d.upNodes() {
		switch report := sizes.nodes[n.ID]; {
		case report == nil:
			return fmt.Sprintf("node %s does not report its sizes", n.Client)
		case report.Unfit:
			return fmt.Sprintf("node %s is stopping, or has a slow disk", n.Client)
		}
	}
	for _, s := range d.Shards {
		if !sizes.shards[s.ID].Leads {
			return fmt.Sprintf("shard %d has no leader", s.ID)
		}
	}
	if len(d.retiringShards()) > 0 {
		return ""
	}
	if next := (&Planner{MaxMoves: 1}).plan(*d, nil, sizes, 0); len(next.Moves) > 0 { // repairs go first
		return "replicas are moving"
	}
	return ""
}

// accepts returns the function that checks a step against the ledger of the nodes' room.
func (in *balanceInput) accepts(d *Document) func(*autobalance.Step) bool {
	return func(step *autobalance.Step) bool {
		next, err := in.apply(*d, step, 0)
		if err == nil {
			_, err = next.rehearseReshard(in.sizes)
		}
		return err == nil
	}
}

// stepBalance returns the metadata after the next step of its run, and that step. The step is nil if the run has ended, or
// must wait: for its retiring shards' replicas to move, or for the loads to settle after a change.
func (d Document) stepBalance(in *balanceInput, loadsSettled bool, now int64) (Document, *autobalance.Step) {
	run := d.AutoBalance
	goals := autobalance.Goals(run.Goals)
	step := autobalance.Next(in.Cluster, goals, run.Stage, in.accepts(&d))
	switch {
	case len(d.retiringShards()) > 0 && (step == nil || len(step.Remove) == 0):
		return d.withAutoBalance(func(b *AutoBalance) { b.Retiring = nil }), nil
	case step != nil && step.Stage < autobalance.FirstLoadStage:
	case goals&autobalance.ForLoad != 0 && !loadsSettled && !in.IsIdle():
		return d, nil
	case step == nil:
		return d.endBalancing(), nil
	}
	next, _ := in.apply(d, step, now) // accepts has tried it
	return next, step
}

// apply returns the metadata in which a step has begun.
func (in *balanceInput) apply(d Document, step *autobalance.Step, now int64) (_ Document, err error) {
	d = d.Clone().withAutoBalance(func(b *AutoBalance) {
		b.Stage, b.Retiring, b.Moves = step.NextStage(), step.Remove, nil
		for _, m := range step.Moves {
			b.Moves = append(b.Moves, BalanceMove{m.Shard, in.nodes[m.From], in.nodes[m.To]})
		}
	})
	for _, leader := range step.Leaders {
		replicas := d.Shard(leader.Shard).Replicas
		at := slices.Index(replicas, in.nodes[leader.Node])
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
	r := d.newReshard(len(owners), in.databases, false, now)
	r.Automatic, r.Remove = true, step.Remove
	for _, s := range step.Add {
		r.Planned = append(r.Planned, in.nodeIDs(s.Nodes))
	}
	for _, t := range step.Transfers {
		r.Transfers = append(r.Transfers, Transfer{t.From, t.To, rangesOf(t.Slots)})
	}
	d.Reshard = r
	return d, nil
}

// isBalanceStalled reports whether a run holds up a drain or manual changes, although its step copies nothing. backupPending may be nil.
func (d *Document) isBalanceStalled(backupPending func() bool) bool {
	r, retires := d.Reshard, len(d.retiringShards()) > 0
	if r == nil || !r.Automatic {
		return retires
	}
	copies := slices.ContainsFunc(d.Migrations, func(m Migration) bool { return !m.Paused }) ||
		slices.ContainsFunc(d.Moves, func(m Move) bool { return !m.Paused })
	if copies || r.Paused || r.Canceled {
		return false
	}
	return retires || backupPending == nil || !backupPending()
}

// abandonStep gives up what a run has been waiting for in vain. The run then continues with its next stage.
func (d Document) abandonStep() Document {
	if d.Reshard.splitsShard() && d.AutoBalance.Stage > 0 { // its stage would repeat, unless the run has started over
		d = d.withAutoBalance(func(b *AutoBalance) { b.Stage++ })
	}
	return d.cancelAutomaticReshard().withAutoBalance(func(b *AutoBalance) { b.Retiring, b.Moves = nil, nil })
}

// plannedReplicas returns the nodes that a run has chosen for a new shard of the reshard, or nil if there are none or one is not up.
func (d *Document) plannedReplicas(shard uint32) []NodeID {
	at := int(shard - d.Reshard.FirstNew)
	if at >= len(d.Reshard.Planned) {
		return nil
	}
	nodes := d.Reshard.Planned[at]
	if slices.ContainsFunc(nodes, func(id NodeID) bool { n := d.Node(id); return n == nil || n.State != NodeUp }) {
		return nil
	}
	return slices.Clone(nodes)
}

// awaitsRetirement reports whether a shard's replicas stay on draining nodes, because the shard is about to be removed. A failure
// of one of its nodes ends that.
func (w *planning) awaitsRetirement(s *Shard) bool {
	retires := w.d.isBalancing() && slices.Contains(w.d.AutoBalance.Retiring, s.ID) || slices.Contains(w.d.Merging, s.ID)
	return retires && w.all(s.Replicas, func(id NodeID) bool { return w.byID[id].State != NodeGone && w.isAlive(id) })
}

// followPlan makes the moves that a run has chosen, as far as they are still possible.
func (b *balancer) followPlan(shards []*balanceShard) {
	for _, m := range b.plan.Moves {
		at := slices.IndexFunc(shards, func(p *balanceShard) bool { return p.id == m.Shard && !p.pinned })
		if at < 0 {
			continue
		}
		p, from, to := shards[at], b.byID[m.From], b.byID[m.To]
		if to != nil && to.alive && slices.Contains(p.nodes, from) && !slices.Contains(p.nodes, to) && b.room.welcomes(m.To, m.Shard, forChoice) {
			b.dropReplica(p, from)
			b.placeReplica(p, to)
		}
	}
}

// nodesShortOfRoom returns the nodes whose data exceeds what balancing would put on them, and cannot be evicted.
func (d *Document) nodesShortOfRoom(sizes *sizeTable) (names []string) {
	room := newRoom(d, sizes, false)
	for _, n := range d.upNodes() {
		if room.lack(n.ID, Size{}, forChoice) != (Size{}) && room.keepsKeys(n.ID) {
			names = append(names, "node "+n.Client)
		}
	}
	return names
}
