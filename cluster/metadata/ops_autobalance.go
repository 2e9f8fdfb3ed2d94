package metadata

import (
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
)

// AutoBalance is the state of automatic balancing. While a Cluster has one, the planner moves a replica for balance only if
// Moves lists it. After a single run, or with On reset, it stays until a node joins or returns, or an operator reshards or
// rebalances. The planner would otherwise undo a placement by capacity or load at once.
type AutoBalance struct {
	// On lets runs start without an operator.
	On bool `json:"on,omitempty"`
	// Databases lets all runs move whole databases to new shards, and DatabasesOnce the run in progress.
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

// AutoBalances reports whether automatic balancing is on. The shards of a standby follow its source instead.
func (d *Cluster) AutoBalances() bool {
	return d.AutoBalance != nil && d.AutoBalance.On && d.Source == ""
}

// IsBalancing reports whether a run is in progress.
func (d *Cluster) IsBalancing() bool {
	return d.AutoBalance != nil && d.AutoBalance.Goals != 0 && d.Source == ""
}

// WithAutoBalance returns a copy of d in which change has modified the state of automatic balancing.
func (d Cluster) WithAutoBalance(change func(b *AutoBalance)) Cluster {
	var b AutoBalance
	if d.AutoBalance != nil {
		b = *d.AutoBalance
	}
	change(&b)
	d.AutoBalance = &b
	return d
}

// StartBalancing starts a run. One that is in progress returns to its first stage, and gains the goals.
func (d Cluster) StartBalancing(goals autobalance.Goals) Cluster {
	return d.WithAutoBalance(func(b *AutoBalance) { b.Goals, b.Stage, b.Moves = b.Goals|uint8(goals), 0, nil })
}

// EndBalancing ends the run, but not its moves and its reshard.
func (d Cluster) EndBalancing() Cluster {
	return d.WithAutoBalance(func(b *AutoBalance) { *b = AutoBalance{On: b.On, Databases: b.Databases} })
}

// cancelAutomaticReshard cancels the reshard if a run has started it.
func (d Cluster) cancelAutomaticReshard() Cluster {
	if d.Reshard == nil || !d.Reshard.Automatic {
		return d
	}
	return d.CancelReshard()
}

// Rebalanced returns the metadata after a change that calls for a new placement: a run starts, or else the planner's own
// balancing takes over again.
func (d Cluster) Rebalanced() Cluster {
	if d.AutoBalances() || d.IsBalancing() {
		return d.StartBalancing(autobalance.ForNodes)
	}
	if d.AutoBalance != nil && !d.AutoBalance.On {
		d.AutoBalance = nil
	}
	return d
}

// retireShardOf starts a run for a node that has begun to drain. The node's shard retires, if the others have one each without it,
// and no operator's reshard would delay that.
func (d Cluster) retireShardOf(node NodeID) Cluster {
	if !d.AutoBalances() {
		return d
	}
	d = d.cancelAutomaticReshard().StartBalancing(autobalance.ForNodes)
	retiring := d.AutoBalance.Retiring
	var led []*Shard
	for i := range d.Shards {
		if s := &d.Shards[i]; s.Replicas[0] == node && !slices.Contains(retiring, s.ID) {
			led = append(led, s)
		}
	}
	if len(led) != 1 || d.Reshard != nil && !d.Reshard.Automatic || !d.mayRetire(led[0]) || len(d.Shards)-len(retiring) <= len(d.LeaderNodes()) {
		return d
	}
	return d.WithAutoBalance(func(b *AutoBalance) { b.Retiring = append(slices.Clone(retiring), led[0].ID) })
}

// LeaderNodes returns the nodes that should lead a shard each.
func (d *Cluster) LeaderNodes() []Node {
	return slices.DeleteFunc(d.UpNodes(), func(n Node) bool { return n.ReadsOnly })
}

// mayRetire reports whether all data of a shard may go to others, without making a spread database whole.
func (d *Cluster) mayRetire(s *Shard) bool {
	databases, shards := d.SpreadDatabases()
	return shards-len(d.AutoBalance.Retiring) > 2 && !s.Pinned && d.DatabasesOn(s).Minus(databases.OrAll()).IsZero() &&
		!RangesOverlap(d.SlotsIn(databases.First(), s), d.PinnedSlotsIn(databases))
}

// keepShards is rebalanced for a node that no longer drains. Shards that have no other draining node do not retire.
func (d Cluster) keepShards() Cluster {
	if !d.AutoBalances() {
		return d.Rebalanced()
	}
	retiring := d.RetiringShards()
	return d.cancelAutomaticReshard().StartBalancing(autobalance.ForNodes).WithAutoBalance(func(b *AutoBalance) { b.Retiring = retiring })
}

// RetiringShards returns those of AutoBalance.Retiring that exist, and still have a replica on a draining node.
func (d *Cluster) RetiringShards() (shards []uint32) {
	if !d.IsBalancing() {
		return nil
	}
	for _, id := range d.AutoBalance.Retiring {
		if s := d.Shard(id); s != nil && slices.ContainsFunc(s.Replicas, func(n NodeID) bool { return d.Node(n).State == NodeDraining }) {
			shards = append(shards, id)
		}
	}
	return shards
}

// SpreadDatabases returns the databases that have the slot map with the most shards, and their number. The set is empty if all
// databases have one slot map.
func (d *Cluster) SpreadDatabases() (databases DatabaseSet, shards int) {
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

// PinnedSlotsIn returns the slots of some databases that an operator has placed.
func (d *Cluster) PinnedSlotsIn(databases DatabaseSet) []Range {
	if !databases.OrAll().Has(0) {
		return nil
	}
	return d.PinnedSlots
}

// The modes of SetAutoBalance.
const (
	BalanceOn   = "on"
	BalanceOff  = "off"
	BalanceOnce = "once"
)

// SetAutoBalance turns automatic balancing on or off, or starts a single run. Turning it off cancels the run in progress, and
// the slots that have moved stay where they are.
type SetAutoBalance struct {
	Mode string `json:"mode"` // on, off or once
	// Databases is the consent to move whole databases: with once for that run, and with on until it is set without this field.
	Databases bool `json:"databases,omitempty"`
}

// Apply implements Op.
func (o SetAutoBalance) Apply(d Cluster) (Cluster, error) {
	switch {
	case o.Mode != BalanceOn && o.Mode != BalanceOff && o.Mode != BalanceOnce:
		return d, Refuse("invalid mode %.20q: must be on, off or once", o.Mode)
	case o.Mode == BalanceOff && o.Databases:
		return d, Refuse("--databases needs the mode on or once")
	case o.Mode == BalanceOff && d.AutoBalance == nil, o.Mode == BalanceOn && d.AutoBalances() && d.AutoBalance.Databases == o.Databases:
		return d, nil
	case o.Mode == BalanceOff:
		d = d.cancelAutomaticReshard()
		d.AutoBalance = &AutoBalance{}
		return d, nil
	case d.Source != "":
		return d, errStandbyShards
	}
	if _, shards := d.SpreadDatabases(); d.AutoBalance == nil && shards > 1 && len(d.Shards) < len(d.UpNodes()) {
		d = d.reverseBalancingMoves()
	}
	d.BalanceBytes = true
	if o.Mode == BalanceOnce {
		return d.StartBalancing(autobalance.ForAll).WithAutoBalance(func(b *AutoBalance) { b.DatabasesOnce = b.DatabasesOnce || o.Databases }), nil
	}
	d = d.StartBalancing(autobalance.ForNodes).WithAutoBalance(func(b *AutoBalance) { b.On, b.Databases = true, o.Databases })
	if d.Reshard.SplitsShard() && !d.MovesDatabases() {
		d = d.CancelReshard()
	}
	return d, nil
}

// validateAutoBalance checks the limits of the lists. Their elements may name shards and nodes that no longer exist.
func (d *Cluster) validateAutoBalance(f *Problems) {
	validateRanges(f, "the pinned slots", d.PinnedSlots)
	f.Check(len(d.Merging) <= MaxShards, "%d shards are being merged", len(d.Merging))
	if b := d.AutoBalance; b != nil {
		f.Check(b.Stage >= 0 && len(b.Retiring) <= MaxShards && len(b.Moves) <= MaxMoves, "the state of auto-balance is invalid")
	}
}

// AbandonStep gives up what a run has been waiting for in vain. The run then continues with its next stage.
func (d Cluster) AbandonStep() Cluster {
	if d.Reshard.SplitsShard() && d.AutoBalance.Stage > 0 { // its stage would repeat, unless the run has started over
		d = d.WithAutoBalance(func(b *AutoBalance) { b.Stage++ })
	}
	return d.cancelAutomaticReshard().WithAutoBalance(func(b *AutoBalance) { b.Retiring, b.Moves = nil, nil })
}

// With the operator's consent, a step of automatic balancing may move whole databases to a new shard. It is the reshard that
// MoveDatabases would start, and passes the same check of the traffic.

// MovesDatabases reports whether automatic balancing has that consent.
func (d *Cluster) MovesDatabases() bool {
	return d.AutoBalance != nil && (d.AutoBalance.Databases || d.AutoBalance.DatabasesOnce)
}

// SplitsShard reports whether the reshard, which may be nil, is such a step, and is not canceled.
func (r *Reshard) SplitsShard() bool { return r != nil && r.Automatic && r.Shards == 1 && !r.Canceled }
