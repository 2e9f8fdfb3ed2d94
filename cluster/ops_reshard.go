package cluster

import (
	"cmp"
	"slices"
)

// Reshard records a change of the number of shards that is in progress. The meta group's leader executes it as a series of
// migrations, one piece at a time (reshard.go). The slot map shows how far it has come.
type Reshard struct {
	Shards int `json:"shards"`
	// Transfers is the plan. A target is added when its turn comes, so those from FirstNew on may not exist yet.
	Transfers []Transfer `json:"transfers,omitempty"`
	FirstNew  uint32     `json:"first_new"`
	// Remove lists the shards that are removed at the end.
	Remove []uint32 `json:"remove,omitempty"`
	// Evict allows pieces that do not fit, if eviction can make room for them.
	Evict    bool `json:"evict,omitempty"`
	Paused   bool `json:"paused,omitempty"`
	Canceled bool `json:"canceled,omitempty"`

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

// slotsLeft returns the slots of a transfer that its target does not own yet.
func (d *Document) slotsLeft(t Transfer) []Range {
	if to := d.Shard(t.To); to != nil {
		return without(t.Slots, to.Slots)
	}
	return t.Slots
}

// reshardProgress returns how many slots the reshard has moved, and how many it moves in total.
func (d *Document) reshardProgress() (moved, total int) {
	for _, t := range d.Reshard.Transfers {
		total += CountSlots(t.Slots)
		moved += CountSlots(t.Slots) - CountSlots(d.slotsLeft(t))
	}
	return moved, total
}

// withReshard returns a copy of d in which change has modified the reshard's record.
func (d Document) withReshard(change func(r *Reshard)) Document {
	r := *d.Reshard
	change(&r)
	d.Reshard = &r
	return d
}

// checkNoReshard refuses the manual changes that would interfere with a reshard.
func (d *Document) checkNoReshard() error {
	if d.Reshard != nil {
		return refuse("a reshard to %s is in progress: wait for its end, or run larder cluster cancel --reshard", countOf(d.Reshard.Shards, "shard"))
	}
	return nil
}

var errNoReshard = refusal{"there is no reshard in progress"}

// StartReshard starts to divide the slots equally among a number of shards. It has no effect if they are so divided. If that
// reshard is in progress, it is resumed with the new value of Evict. The Op does not check that the data fits.
type StartReshard struct {
	Shards int   `json:"shards"`
	Evict  bool  `json:"evict,omitempty"`
	Now    int64 `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o StartReshard) Apply(d Document) (Document, error) {
	if r := d.Reshard; r != nil && r.Shards == o.Shards && !r.Canceled {
		return ResumeReshard{o.Now}.Apply(d.withReshard(func(r *Reshard) { r.Evict, r.Caution = o.Evict, 0 }))
	}
	old := d.nodeWithoutSizes()
	switch {
	case d.Source != "":
		return d, errStandbyShards
	case o.Shards < 1 || o.Shards > MaxShards:
		return d, refuse("invalid number of shards %d: must be from 1 to %d", o.Shards, MaxShards)
	case old != nil:
		return d, refuse("resharding needs version 0.8.0 or later on all nodes: upgrade or remove node %s first", old.Client)
	case d.Reshard != nil:
		return d, d.checkNoReshard()
	case len(d.Migrations) > 0:
		return d, refuse("migration %d is in progress: wait for its end, or cancel it", d.Migrations[0].ID)
	case d.LastShard > maxShardID:
		return d, refuse("shard IDs are exhausted")
	}
	r := &Reshard{Shards: o.Shards, FirstNew: d.LastShard + 1, Remove: d.shardsToRemove(len(d.Shards) - o.Shards), Evict: o.Evict, Begun: o.Now, Resumed: o.Now}
	r.Transfers = d.planTransfers(r)
	if len(r.Transfers)+len(r.Remove) > 0 {
		d.Reshard, d.BalanceBytes = r, true
	}
	return d, nil
}

// shardsToRemove chooses n shards with few slots. Among those of equal size it takes the ones on the nodes with the most replicas,
// so that the others end up spread over the nodes.
func (d *Document) shardsToRemove(n int) (remove []uint32) {
	type candidate struct {
		*Shard
		slots int
	}
	var left []candidate
	replicas := map[NodeID]int{}
	for i := range d.Shards {
		left = append(left, candidate{&d.Shards[i], CountSlots(d.Shards[i].Slots)})
		for _, id := range d.Shards[i].Replicas {
			replicas[id]++
		}
	}
	for len(remove) < n {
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
func (d *Document) planTransfers(r *Reshard) (transfers []Transfer) {
	type share struct {
		id         uint32
		have, want int
	}
	var kept []share
	for i := range d.Shards {
		if s := &d.Shards[i]; !slices.Contains(r.Remove, s.ID) {
			kept = append(kept, share{id: s.ID, have: CountSlots(s.Slots)})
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
		if _, surplus := splitRanges(d.Shards[i].Slots, want[d.Shards[i].ID]); len(surplus) > 0 {
			offers = append(offers, Transfer{From: d.Shards[i].ID, Slots: surplus})
		}
	}
	slices.SortFunc(kept, func(a, b share) int { return cmp.Compare(a.id, b.id) })
	for _, to := range kept {
		for to.have < to.want {
			t := Transfer{From: offers[0].From, To: to.id}
			if t.Slots, offers[0].Slots = splitRanges(offers[0].Slots, to.want-to.have); len(offers[0].Slots) == 0 {
				offers = offers[1:]
			}
			transfers, to.have = append(transfers, t), to.have+CountSlots(t.Slots)
		}
	}
	return transfers
}

// cancelPiece cancels the reshard's migration if it is still copying. Otherwise that ends by itself.
func (d Document) cancelPiece() Document {
	if next, err := (CancelMigration{d.Reshard.Piece}).Apply(d); err == nil {
		return next
	}
	return d
}

// PauseReshard pauses the reshard. The piece that is being copied is canceled, because a paused migration would prevent
// backups, and would start again anyway.
type PauseReshard struct{}

// Apply implements Op.
func (PauseReshard) Apply(d Document) (Document, error) {
	if d.Reshard == nil {
		return d, errNoReshard
	}
	return d.withReshard(func(r *Reshard) { r.Paused = !r.Canceled }).cancelPiece(), nil
}

// ResumeReshard resumes a paused reshard.
type ResumeReshard struct {
	Now int64 `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o ResumeReshard) Apply(d Document) (Document, error) {
	if d.Reshard == nil {
		return d, errNoReshard
	}
	if !d.Reshard.Paused {
		return d, nil
	}
	moved, _ := d.reshardProgress()
	return d.withReshard(func(r *Reshard) { r.Paused, r.Resumed, r.ResumedAt = false, o.Now, moved }), nil
}

// CancelReshard cancels the reshard. The slots that have moved stay where they are. The record remains until the current piece
// has ended, and a new shard without slots has been removed.
type CancelReshard struct{}

// Apply implements Op.
func (CancelReshard) Apply(d Document) (Document, error) {
	if d.Reshard == nil {
		return d, errNoReshard
	}
	return d.withReshard(func(r *Reshard) { r.Paused, r.Canceled = false, true }).cancelPiece(), nil
}

// addShardsOn is AddShards with a founder for each shard.
type addShardsOn struct {
	Founders []NodeID `json:"founders"`
}

// Apply implements Op.
func (o addShardsOn) Apply(d Document) (Document, error) {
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
func (d *Document) validateReshard(f *problems) {
	r := d.Reshard
	if r == nil {
		return
	}
	f.check(r.Shards >= 1 && r.Shards <= MaxShards && r.Caution >= 0 && r.Caution <= maxCaution, "the reshard has an invalid number of shards or caution")
	f.check(len(r.Transfers) <= 2*MaxShards && len(r.Remove) <= MaxShards && len(r.Nodes) <= MaxReplicas, "the reshard's plan is too long")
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
