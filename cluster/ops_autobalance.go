package cluster

import (
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
)

// AutoBalance is the state of automatic balancing. While a Document has one, the planner moves a replica for balance only if
// Moves lists it. After a single run, or with On reset, it stays until a node joins or returns, or an operator reshards or
// rebalances. The planner would otherwise undo a placement by capacity or load at once.
type AutoBalance struct {
	// On lets runs start without an operator.
	On bool `json:"on,omitempty"`
	// Databases lets all runs move whole databases to new shards, and DatabasesOnce the run in progress. Both need DatabaseBalanceLevel.
	Databases     bool `json:"databases,omitempty"`
	DatabasesOnce bool `json:"databases_once,omitempty"`
	// Goals has the reasons for the run in progress, and is 0 if there is none. Stage is the first stage that it has not passed.
	// See package autobalance for both.
	Goals uint8 `json:"goals,omitempty"`
	Stage int   `json:"stage,omitempty"`
	// Retiring lists shards of draining nodes that the run is to remove. Their replicas stay where they are.
	Retiring []uint32 `json:"retiring,omitempty"`
	// Moves are those of the run's latest step. The planner starts each when its nodes are free.
	Moves []BalanceMove `json:"moves,omitempty"`
}

// BalanceMove is a move of a replica that automatic balancing has chosen.
type BalanceMove struct {
	Shard uint32 `json:"shard"`
	From  NodeID `json:"from"`
	To    NodeID `json:"to"`
}

// autoBalances reports whether automatic balancing is on. The shards of a standby follow its source instead.
func (d *Document) autoBalances() bool {
	return d.AutoBalance != nil && d.AutoBalance.On && d.Source == ""
}

// isBalancing reports whether a run is in progress.
func (d *Document) isBalancing() bool {
	return d.AutoBalance != nil && d.AutoBalance.Goals != 0 && d.Source == ""
}

// withAutoBalance returns a copy of d in which change has modified the state of automatic balancing.
func (d Document) withAutoBalance(change func(b *AutoBalance)) Document {
	var b AutoBalance
	if d.AutoBalance != nil {
		b = *d.AutoBalance
	}
	change(&b)
	d.AutoBalance = &b
	return d
}

// startBalancing starts a run. One that is in progress returns to its first stage, and gains the goals.
func (d Document) startBalancing(goals autobalance.Goals) Document {
	return d.withAutoBalance(func(b *AutoBalance) { b.Goals, b.Stage, b.Moves = b.Goals|uint8(goals), 0, nil })
}

// endBalancing ends the run, but not its moves and its reshard.
func (d Document) endBalancing() Document {
	return d.withAutoBalance(func(b *AutoBalance) { *b = AutoBalance{On: b.On, Databases: b.Databases} })
}

// cancelAutomaticReshard cancels the reshard if a run has started it.
func (d Document) cancelAutomaticReshard() Document {
	if d.Reshard == nil || !d.Reshard.Automatic {
		return d
	}
	return d.cancelReshard()
}

// rebalanced returns the metadata after a change that calls for a new placement: a run starts, or else the planner's own
// balancing takes over again.
func (d Document) rebalanced() Document {
	if d.autoBalances() || d.isBalancing() {
		return d.startBalancing(autobalance.ForNodes)
	}
	if d.AutoBalance != nil && !d.AutoBalance.On {
		d.AutoBalance = nil
	}
	return d
}

// retireShardOf starts a run for a node that has begun to drain. The node's shard retires, if the others have one each without it,
// and no operator's reshard would delay that.
func (d Document) retireShardOf(node NodeID) Document {
	if !d.autoBalances() {
		return d
	}
	d = d.cancelAutomaticReshard().startBalancing(autobalance.ForNodes)
	retiring := d.AutoBalance.Retiring
	var led []*Shard
	for i := range d.Shards {
		if s := &d.Shards[i]; s.Replicas[0] == node && !slices.Contains(retiring, s.ID) {
			led = append(led, s)
		}
	}
	if len(led) != 1 || d.Reshard != nil && !d.Reshard.Automatic || !d.mayRetire(led[0]) || len(d.Shards)-len(retiring) <= len(d.leaderNodes()) {
		return d
	}
	return d.withAutoBalance(func(b *AutoBalance) { b.Retiring = append(slices.Clone(retiring), led[0].ID) })
}

// leaderNodes returns the nodes that should lead a shard each.
func (d *Document) leaderNodes() []Node {
	return slices.DeleteFunc(d.upNodes(), func(n Node) bool { return n.ReadsOnly })
}

// mayRetire reports whether all data of a shard may go to others, without making a spread database whole.
func (d *Document) mayRetire(s *Shard) bool {
	databases, shards := d.spreadDatabases()
	return shards-len(d.AutoBalance.Retiring) > 2 && !s.Pinned && d.DatabasesOn(s).Minus(databases.OrAll()).IsZero() &&
		!overlap(d.SlotsIn(databases.First(), s), d.pinnedSlotsIn(databases))
}

// keepShards is rebalanced for a node that no longer drains. Shards that have no other draining node do not retire.
func (d Document) keepShards() Document {
	if !d.autoBalances() {
		return d.rebalanced()
	}
	retiring := d.retiringShards()
	return d.cancelAutomaticReshard().startBalancing(autobalance.ForNodes).withAutoBalance(func(b *AutoBalance) { b.Retiring = retiring })
}

// retiringShards returns those of AutoBalance.Retiring that exist, and still have a replica on a draining node.
func (d *Document) retiringShards() (shards []uint32) {
	if !d.isBalancing() {
		return nil
	}
	for _, id := range d.AutoBalance.Retiring {
		if s := d.Shard(id); s != nil && slices.ContainsFunc(s.Replicas, func(n NodeID) bool { return d.Node(n).State == NodeDraining }) {
			shards = append(shards, id)
		}
	}
	return shards
}

// spreadDatabases returns the databases that have the slot map with the most shards, and their number. The set is empty if all
// databases have one slot map.
func (d *Document) spreadDatabases() (databases DatabaseSet, shards int) {
	for _, p := range d.AllPlacements() {
		if len(p.Slots) > shards {
			databases, shards = p.Databases, len(p.Slots)
		}
	}
	if len(d.Placements) == 0 {
		return DatabaseSet{}, shards
	}
	return databases, shards
}

// pinnedSlotsIn returns the slots of some databases that an operator has placed.
func (d *Document) pinnedSlotsIn(databases DatabaseSet) []Range {
	if !databases.OrAll().Has(0) {
		return nil
	}
	return d.PinnedSlots
}

// The modes of SetAutoBalance.
const (
	balanceOn   = "on"
	balanceOff  = "off"
	balanceOnce = "once"
)

// SetAutoBalance turns automatic balancing on or off, or starts a single run. Turning it off cancels the run in progress, and
// the slots that have moved stay where they are.
type SetAutoBalance struct {
	Mode string `json:"mode"` // on, off or once
	// Databases is the consent to move whole databases: with once for that run, and with on until it is set without this field.
	Databases bool `json:"databases,omitempty"`
}

// Apply implements Op.
func (o SetAutoBalance) Apply(d Document) (Document, error) {
	if err := d.RequireLevel(DatabaseBalanceLevel, "auto-balance --databases"); err != nil && o.Databases {
		return d, err
	}
	switch {
	case o.Mode != balanceOn && o.Mode != balanceOff && o.Mode != balanceOnce:
		return d, refuse("invalid mode %.20q: must be on, off or once", o.Mode)
	case o.Mode == balanceOff && o.Databases:
		return d, refuse("--databases needs the mode on or once")
	case o.Mode == balanceOff && d.AutoBalance == nil, o.Mode == balanceOn && d.autoBalances() && d.AutoBalance.Databases == o.Databases:
		return d, nil
	case o.Mode == balanceOff:
		d = d.cancelAutomaticReshard()
		d.AutoBalance = &AutoBalance{}
		return d, nil
	case d.Source != "":
		return d, errStandbyShards
	}
	if _, shards := d.spreadDatabases(); d.AutoBalance == nil && shards > 1 && len(d.Shards) < len(d.upNodes()) {
		d = d.reverseBalancingMoves()
	}
	d.BalanceBytes = true
	if o.Mode == balanceOnce {
		return d.startBalancing(autobalance.ForAll).withAutoBalance(func(b *AutoBalance) { b.DatabasesOnce = b.DatabasesOnce || o.Databases }), nil
	}
	d = d.startBalancing(autobalance.ForNodes).withAutoBalance(func(b *AutoBalance) { b.On, b.Databases = true, o.Databases })
	if d.Reshard.splitsShard() && !d.movesDatabases() {
		d = d.cancelReshard()
	}
	return d, nil
}

// validateAutoBalance checks the limits of the lists. Their elements may name shards and nodes that no longer exist.
func (d *Document) validateAutoBalance(f *problems) {
	validateRanges(f, "the pinned slots", d.PinnedSlots)
	f.check(len(d.Merging) <= MaxShards, "%d shards are being merged", len(d.Merging))
	if b := d.AutoBalance; b != nil {
		f.check(b.Stage >= 0 && len(b.Retiring) <= MaxShards && len(b.Moves) <= MaxMoves, "the state of auto-balance is invalid")
	}
}
