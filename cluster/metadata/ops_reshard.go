package metadata

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/larder-db/larder/internal/plural"
)

// Reshard records a change of the number of shards, or of the shards of some databases, that is in progress.
// The meta group's leader executes it as a series of
// migrations, one piece at a time (plan/reshard.go). The slot map shows how far it has come.
type Reshard struct {
	Shards int `json:"shards"`
	// Databases is empty if the reshard concerns all. Otherwise Shards is the number of their shards.
	Databases DatabaseSet `json:"databases,omitzero"`
	// Transfers is the plan. A target is added when its turn comes, so those from FirstNew on may not exist yet.
	Transfers []Transfer `json:"transfers,omitempty"`
	FirstNew  uint32     `json:"first_new"`
	// Remove lists the shards that give up all slots of the databases. They are removed at the end, unless they hold others.
	Remove []uint32 `json:"remove,omitempty"`
	// Evict allows pieces that do not fit, if eviction can make room for them.
	Evict    bool `json:"evict,omitempty"`
	Paused   bool `json:"paused,omitempty"`
	Canceled bool `json:"canceled,omitempty"`

	// Automatic is set if the reshard is a step of automatic balancing. Planned then has the replicas of the shards from FirstNew on.
	Automatic bool       `json:"automatic,omitempty"`
	Planned   [][]NodeID `json:"planned,omitempty"`

	// Nodes are the replicas that were chosen for the shard that was added last.
	Nodes []NodeID `json:"nodes,omitempty"`
	// Piece is the ID of the latest migration.
	Piece uint64 `json:"piece,omitempty"`
	// Caution rises when a piece turns out not to fit, and falls with each later one. Estimates are doubled that many times.
	Caution int `json:"caution,omitempty"`

	// Begun and Resumed are in Unix milliseconds. ResumedAt is the number of slots that had been moved by then.
	Begun     int64 `json:"begun,omitempty"`
	Resumed   int64 `json:"resumed,omitempty"`
	ResumedAt int   `json:"resumed_at,omitempty"`
}

// Transfer is the part of a reshard that moves slots from one shard to another.
type Transfer struct {
	From  uint32  `json:"from"`
	To    uint32  `json:"to"`
	Slots []Range `json:"slots"`
}

// IsWhole reports whether the transfer moves whole databases. It then has a single piece.
func (t Transfer) IsWhole() bool { return CountSlots(t.Slots) == Slots }

// String describes the reshard, with an article.
func (r *Reshard) String() string {
	switch {
	case r.Automatic:
		return "a step of auto-balance"
	case r.Databases.IsZero():
		return "a reshard to " + plural.Of(r.Shards, "shard")
	case r.Shards == 1:
		return fmt.Sprintf("a move of %s to shard %d", NameDatabases(r.Databases), r.Transfers[0].To)
	}
	return fmt.Sprintf("a spread of %s over %d shards", NameDatabases(r.Databases), r.Shards)
}

// Command returns the command line that resumes the reshard.
func (r *Reshard) Command() string {
	switch {
	case r.Databases.IsZero():
		return fmt.Sprintf("larder cluster reshard %d", r.Shards)
	case r.Shards == 1:
		return fmt.Sprintf("larder cluster move-database %v --to %d", r.Databases, r.Transfers[0].To)
	}
	return fmt.Sprintf("larder cluster spread-database %v --shards %d", r.Databases, r.Shards)
}

// continues reports whether the reshard, which may be nil, has a goal and is not canceled.
func (r *Reshard) continues(shards int, databases DatabaseSet) bool {
	return r != nil && !r.Automatic && r.Shards == shards && r.Databases == databases && !r.Canceled
}

// SlotsLeft returns the slots of a transfer that its target does not own yet.
func (d *Cluster) SlotsLeft(t Transfer) []Range {
	if to := d.Shard(t.To); to != nil {
		return SubtractRanges(t.Slots, d.SlotsIn(d.Reshard.Databases.First(), to))
	}
	return t.Slots
}

// ReshardProgress returns how many slots the reshard has moved, and how many it moves in total.
func (d *Cluster) ReshardProgress() (moved, total int) {
	for _, t := range d.Reshard.Transfers {
		total += CountSlots(t.Slots)
		moved += CountSlots(t.Slots) - CountSlots(d.SlotsLeft(t))
	}
	return moved, total
}

// WithReshard returns a copy of d in which change has modified the reshard's record.
func (d Cluster) WithReshard(change func(r *Reshard)) Cluster {
	r := *d.Reshard
	change(&r)
	d.Reshard = &r
	return d
}

// checkNoReshard refuses the manual changes that would interfere with a reshard.
func (d *Cluster) checkNoReshard() error {
	if d.Reshard != nil {
		return Refuse("%v is in progress: wait for its end, or run larder cluster cancel --reshard", d.Reshard)
	}
	return nil
}

// ErrNoReshard refuses an operation on a reshard while there is none.
var ErrNoReshard = Refuse("there is no reshard in progress")

// StartReshard starts to divide the slots equally among a number of shards. It has no effect if they are so divided. If that
// reshard is in progress, it is resumed with the new value of Evict. The Op does not check that the data fits.
type StartReshard struct {
	Shards int   `json:"shards"`
	Evict  bool  `json:"evict,omitempty"`
	Now    int64 `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o StartReshard) Apply(d Cluster) (Cluster, error) {
	if d.Reshard.continues(o.Shards, DatabaseSet{}) {
		return d.resumeReshard(o.Evict, o.Now)
	}
	if o.Shards < 1 || o.Shards > MaxShards {
		return d, Refuse("invalid number of shards %d: must be from 1 to %d", o.Shards, MaxShards)
	}
	if err := d.CheckMayReshard(); err != nil {
		return d, err
	}
	if len(d.Placements) > 0 {
		return d, Refuse("databases 0 and %d are not on the same shards, so a reshard cannot cover both: "+
			"use larder cluster move-database or spread-database for each", d.Placements[0].Databases.First())
	}
	r := d.NewReshard(o.Shards, DatabaseSet{}, o.Evict, o.Now)
	r.Remove = d.shardsToVacate(r)
	r.Transfers = d.planTransfers(r)
	if len(r.Transfers)+len(r.Remove) == 0 {
		return d, nil
	}
	return d.BeginReshard(r), nil
}

// BeginReshard returns a copy of d in which an operator's reshard has begun.
func (d Cluster) BeginReshard(r *Reshard) Cluster {
	if slices.ContainsFunc(r.Transfers, func(t Transfer) bool { return t.To >= r.FirstNew }) {
		d = d.reverseBalancingMoves()
	}
	if r.Databases.OrAll().Has(0) {
		d.PinnedSlots = nil
	}
	if d.IsBalancing() {
		d = d.AbandonStep()
	}
	d.Reshard, d.BalanceBytes = r, true
	return d.Rebalanced()
}

// reverseBalancingMoves reverses the moves in progress that only even out the nodes. After nodes have joined, new shards can fill
// them with less copying.
func (d Cluster) reverseBalancingMoves() Cluster {
	d = d.Clone()
	for i := range d.Moves {
		m := &d.Moves[i]
		from, to := d.Node(m.From), d.Node(m.To)
		if from == nil || to == nil || from.State != NodeUp || m.Asked || m.Canceled || m.Paused || from.ReadsOnly != to.ReadsOnly {
			continue
		}
		inZoneOf := func(n *Node) (count int) {
			for _, id := range d.Shard(m.Shard).Replicas {
				if id != m.To && d.Node(id).Zone == n.Zone {
					count++
				}
			}
			return count
		}
		if inZoneOf(from) <= inZoneOf(to) {
			d.ReverseMove(m)
		}
	}
	return d
}

// NewReshard returns the record of a reshard that has no plan yet.
func (d *Cluster) NewReshard(shards int, databases DatabaseSet, evict bool, now int64) *Reshard {
	return &Reshard{Shards: shards, Databases: databases, FirstNew: d.LastShard + 1, Evict: evict, Begun: now, Resumed: now}
}

// resumeReshard resumes the reshard with a new value of Evict.
func (d Cluster) resumeReshard(evict bool, now int64) (Cluster, error) {
	return ResumeReshard{now}.Apply(d.WithReshard(func(r *Reshard) { r.Evict, r.Caution = evict, 0 }))
}

// CheckMayReshard returns a refusal if no reshard can start now.
func (d *Cluster) CheckMayReshard() error {
	switch {
	case d.Source != "":
		return errStandbyShards
	case d.Reshard != nil:
		return d.checkNoReshard()
	case len(d.Migrations) > 0:
		return Refuse("migration %d is in progress: wait for its end, or cancel it", d.Migrations[0].ID)
	case d.LastShard > MaxShardID:
		return Refuse("shard IDs are exhausted")
	}
	return nil
}

// shardsToVacate chooses the shards that a reshard does not need: those that do not suit its databases, and then those with few of
// their slots. Among those of equal size it takes the ones on the nodes with the most replicas, so that the others end up spread
// over the nodes.
func (d *Cluster) shardsToVacate(r *Reshard) (remove []uint32) {
	type candidate struct {
		*Shard
		slots int
	}
	var left []candidate
	replicas := map[NodeID]int{}
	for i := range d.Shards {
		if !d.Suits(&d.Shards[i], r.Databases) {
			remove = append(remove, d.Shards[i].ID)
			continue
		}
		left = append(left, candidate{&d.Shards[i], CountSlots(d.SlotsIn(r.Databases.First(), &d.Shards[i]))})
		for _, id := range d.Shards[i].Replicas {
			replicas[id]++
		}
	}
	for i := range left {
		if slices.Contains(d.Merging, left[i].ID) {
			left[i].slots = -Slots // they go first
		}
	}
	for len(left) > r.Shards {
		fewest := slices.MinFunc(left, func(a, b candidate) int { return cmp.Compare(a.slots, b.slots) }).slots
		best, bestCrowding := 0, -1
		for i, c := range left {
			crowding := 0
			for _, id := range c.Replicas {
				crowding += replicas[id]
			}
			if c.slots <= fewest+1 && crowding >= bestCrowding {
				best, bestCrowding = i, crowding
			}
		}
		for _, id := range left[best].Replicas {
			replicas[id]--
		}
		remove, left = append(remove, left[best].ID), slices.Delete(left, best, best+1)
	}
	slices.Sort(remove)
	return remove
}

// planTransfers returns the fewest slots to move so that the shards' numbers of slots differ by at most one, ordered by target.
func (d *Cluster) planTransfers(r *Reshard) (transfers []Transfer) {
	type share struct {
		id         uint32
		have, want int
	}
	var kept []share
	for i := range d.Shards {
		if s := &d.Shards[i]; !slices.Contains(r.Remove, s.ID) {
			kept = append(kept, share{id: s.ID, have: CountSlots(d.SlotsIn(r.Databases.First(), s))})
		}
	}
	for id := r.FirstNew; len(kept) < r.Shards; id++ {
		kept = append(kept, share{id: id})
	}
	slices.SortStableFunc(kept, func(a, b share) int { return cmp.Compare(b.have, a.have) })
	want := map[uint32]int{}
	for i := range kept {
		if kept[i].want = Slots / r.Shards; i < Slots%r.Shards {
			kept[i].want++
		}
		want[kept[i].id] = kept[i].want
	}
	var offers []Transfer
	for i := range d.Shards {
		if _, surplus := SplitRanges(d.SlotsIn(r.Databases.First(), &d.Shards[i]), want[d.Shards[i].ID]); len(surplus) > 0 {
			offers = append(offers, Transfer{From: d.Shards[i].ID, Slots: surplus})
		}
	}
	slices.SortFunc(kept, func(a, b share) int { return cmp.Compare(a.id, b.id) })
	for _, to := range kept {
		for to.have < to.want {
			t := Transfer{From: offers[0].From, To: to.id}
			if t.Slots, offers[0].Slots = SplitRanges(offers[0].Slots, to.want-to.have); len(offers[0].Slots) == 0 {
				offers = offers[1:]
			}
			transfers, to.have = append(transfers, t), to.have+CountSlots(t.Slots)
		}
	}
	return transfers
}

// CancelPiece cancels the reshard's migration if it is still copying. Otherwise that ends by itself.
func (d Cluster) CancelPiece() Cluster {
	if next, err := (CancelMigration{d.Reshard.Piece}).Apply(d); err == nil {
		return next
	}
	return d
}

// PauseReshard pauses the reshard. The piece that is being copied is canceled, because a paused migration would prevent
// backups, and would start again anyway.
type PauseReshard struct{}

// Apply implements Op.
func (PauseReshard) Apply(d Cluster) (Cluster, error) {
	if d.Reshard == nil {
		return d, ErrNoReshard
	}
	return d.WithReshard(func(r *Reshard) { r.Paused = !r.Canceled }).CancelPiece(), nil
}

// ResumeReshard resumes a paused reshard.
type ResumeReshard struct {
	Now int64 `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o ResumeReshard) Apply(d Cluster) (Cluster, error) {
	if d.Reshard == nil {
		return d, ErrNoReshard
	}
	if !d.Reshard.Paused {
		return d, nil
	}
	moved, _ := d.ReshardProgress()
	return d.WithReshard(func(r *Reshard) { r.Paused, r.Resumed, r.ResumedAt = false, o.Now, moved }), nil
}

// CancelReshard cancels the reshard. The slots that have moved stay where they are. The record remains until the current piece
// has ended, and a new shard without slots has been removed. A run of automatic balancing ends with its reshard, and so do
// the merges of shards.
type CancelReshard struct {
	Begun int64 `json:"begun,omitempty"` // if set, a reshard with another Begun is not canceled; needs ConditionsLevel
}

// Apply implements Op.
func (o CancelReshard) Apply(d Cluster) (Cluster, error) {
	if d.Reshard == nil {
		return d, ErrNoReshard
	}
	if o.Begun != 0 && o.Begun != d.Reshard.Begun {
		return d, Refuse("that reshard has ended, and another one is in progress: see larder cluster status")
	}
	if d.Reshard.Automatic {
		d = d.EndBalancing()
	}
	d.Merging = nil
	return d.CancelReshard(), nil
}

func (d Cluster) CancelReshard() Cluster {
	return d.WithReshard(func(r *Reshard) { r.Paused, r.Canceled = false, true }).CancelPiece()
}

// AddShardsOn is AddShards with a founder for each shard.
type AddShardsOn struct {
	Founders []NodeID `json:"founders"`
}

// Apply implements Op.
func (o AddShardsOn) Apply(d Cluster) (Cluster, error) {
	next, err := AddShards{len(o.Founders)}.Apply(d)
	if err != nil {
		return d, err
	}
	for i, id := range o.Founders {
		if n := d.Node(id); n != nil && n.State == NodeUp {
			s := &next.Shards[len(d.Shards)+i]
			s.Founder, s.Replicas = id, []NodeID{id}
		}
	}
	return next, nil
}

// validateReshard checks that the reshard's plan names valid slots, and sources that exist.
func (d *Cluster) validateReshard(f *Problems) {
	r := d.Reshard
	if r == nil {
		return
	}
	f.Check(r.Shards >= 1 && r.Shards <= MaxShards && r.Caution >= 0 && r.Caution <= MaxCaution, "the reshard has an invalid number of shards or caution")
	f.Check(r.Databases.IsZero() || len(r.Transfers) > 0, "the reshard moves nothing")
	f.Check(len(r.Transfers) <= 2*MaxShards && len(r.Remove) <= MaxShards && len(r.Planned) <= MaxShards && len(r.Nodes) <= MaxReplicas, "the reshard's plan is too long")
	exists := make(map[uint32]bool, len(d.Shards))
	for i := range d.Shards {
		exists[d.Shards[i].ID] = true
	}
	for _, t := range r.Transfers {
		if !exists[t.From] || t.From == t.To || !exists[t.To] && t.To <= d.LastShard {
			f.add("the reshard cannot move slots from shard %d to shard %d", t.From, t.To)
		}
		validateRanges(f, "the reshard", t.Slots)
	}
}

// A reshard proceeds in steps that are pure functions of the metadata and of fresh reports, so any leader of the meta group can
// take the next one. A step adds a shard, starts the migration of a piece, or removes the emptied shards and ends the reshard.
// Each new shard is filled before the next is placed, so the room that it frees on the old nodes is available to the later ones.

const (
	// A piece has at most MaxPieceBytes, and 1/PieceDivisor of the capacity of each node that receives it, unless it is one slot.
	// That bounds the work that an election wastes, the delay of a backup, and the room for the second copy.
	MaxPieceBytes = 512 << 20
	PieceDivisor  = 16

	MaxCaution = 30

	EvictFlag = "--evict"
)
