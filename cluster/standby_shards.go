package cluster

import (
	"fmt"
	"maps"
	"math"
	"slices"
)

// The shards of a standby cluster are those of its source, with the same numbers. The leader of the meta group takes them from mark to mark:
//
//	FollowMark     all shards are at the document's mark, and the logs of all are stored up to a newer one: the document gets that mark.
//	               Shards that are new in it are founded, and follow their log from its beginning
//	FollowShards   all shards have come to the mark: the slot map becomes what their logs say, and shards that the mark lacks are removed.
//	               After a promotion, the copies of slots that the source was moving are dropped as for a canceled migration
//
// So the shards are never more than one step apart, and a shard that cannot go on stops the others too.

// StandbyMark is a complete mark of the source. The first one has no shards: it stands for the backup that the standby began with.
type StandbyMark struct {
	Cut
	Before int64 `json:"before" doc:"The time of the mark before, which all shards have reached"`
}

// Moment is the mark's time, Unix milliseconds; 0 for nil.
func (m *StandbyMark) Moment() int64 {
	if m == nil {
		return 0
	}
	return m.Time
}

// Lacks says whether the source had removed a shard by the mark.
func (m *StandbyMark) Lacks(shard uint32) bool {
	if m == nil || len(m.Shards) == 0 {
		return false
	}
	_, has := m.Shards[shard]
	return !has
}

var (
	errNoStandby     = refusal{"the cluster follows no other one"}
	errOtherMark     = refusal{"the standby cluster has another mark by now"}
	errStandbyShards = refusal{"a standby cluster has the shards and slots of its source: change them there"}
)

// FollowMark is the Op that has the shards of a standby cluster go to the next mark.
type FollowMark struct{ StandbyMark }

// Apply implements Op.
func (o FollowMark) Apply(d Document) (_ Document, err error) {
	switch {
	case d.Source == "" || d.Promoted != nil:
		return d, errNoStandby
	case d.Mark.Moment() != o.Before || o.Time <= o.Before || len(o.Shards) == 0:
		return d, errOtherMark
	}
	source, known := d.Source, d.LastShard
	if last := slices.Max(slices.Collect(maps.Keys(o.Shards))); last > known {
		d.Source = "" // AddShards is refused otherwise
		if d, err = (AddShards{Count: int(last - known)}).Apply(d); err != nil {
			return d, err
		}
		// The source may have founded and removed a shard between the two marks.
		d.Shards = slices.DeleteFunc(d.Shards, func(s Shard) bool { return s.ID > known && o.Lacks(s.ID) })
	}
	d.Source, d.Mark = source, &o.StandbyMark
	return d, nil
}

// notAtMark says why not all shards are at the document's mark; "": they are. shards is what their leaders report.
func (d *Document) notAtMark(shards map[uint32]StandbyShard) string {
	for _, s := range d.Shards {
		switch at, known := shards[s.ID]; {
		case d.Mark.Lacks(s.ID):
		case !known:
			return fmt.Sprintf("shard %d has no leader that answers", s.ID)
		case at.Ended:
			return fmt.Sprintf("shard %d has yet to begin", s.ID)
		case at.Beyond || at.Moment < d.Mark.Moment():
			return fmt.Sprintf("shard %d is between two marks", s.ID)
		}
	}
	return ""
}

// NextMark is the time of the mark that the document is to get now; 0: none.
func (d *Document) NextMark(shards map[uint32]StandbyShard) int64 {
	next := int64(math.MaxInt64)
	for _, s := range d.Shards {
		next = min(next, shards[s.ID].Next)
	}
	if d.Promoted != nil || next <= d.Mark.Moment() || d.notAtMark(shards) != "" || d.FollowShards(shards) != nil {
		return 0
	}
	return next
}

// StandbyImport is an import of slots that had not ended.
type StandbyImport struct {
	Migration uint64  `json:"migration"`
	Attempt   uint64  `json:"attempt"`
	Slots     []Range `json:"slots"`
}

// FollowShards is the Op that gives the document of a standby cluster the slots that its shards own.
type FollowShards struct {
	Slots  map[uint32][]Range `json:"slots,omitempty"`
	Remove []uint32           `json:"remove,omitempty"`
	// End says that no shard follows any more. Ended are imports whose copies have to be dropped.
	End    bool        `json:"end,omitempty"`
	Ended  []Migration `json:"ended,omitempty"`
	NextID uint64      `json:"next_id,omitempty"`
	// Orphans are slots that no shard owns, after a promotion by force. They get an owner before the document changes.
	Orphans []Orphan `json:"-"`
}

// Orphan is a step of a migration that has a shard own slots.
type Orphan struct {
	Shard uint32
	StandbyImport
}

// Apply implements Op.
func (o FollowShards) Apply(d Document) (_ Document, err error) {
	if d.Source == "" {
		return d, errNoStandby
	}
	source := d.Source
	d = d.Clone()
	d.Source = "" // RemoveShard is refused otherwise
	for i := range d.Shards {
		if slots, changes := o.Slots[d.Shards[i].ID]; changes {
			d.Shards[i].Slots = append([]Range{}, slots...)
		}
	}
	for _, id := range o.Remove {
		if d, err = (RemoveShard{Shard: id}).Apply(d); err != nil {
			return d, err
		}
	}
	if o.End {
		d.Migrations = append(d.Migrations, o.Ended...)
		d.NextID, d.Mark = max(d.NextID, o.NextID), nil
		return d, nil
	}
	d.Source = source
	return d, nil
}

// FollowShards finds the change that the document of a standby cluster needs; nil: none, or it cannot be known yet. shards is what the leaders
// report.
func (d *Document) FollowShards(shards map[uint32]StandbyShard) *FollowShards {
	promoted := d.Promoted != nil
	if promoted && slices.ContainsFunc(d.Shards, func(s Shard) bool { return !shards[s.ID].Ended }) || !promoted && d.notAtMark(shards) != "" {
		return nil
	}
	o := &FollowShards{Slots: map[uint32][]Range{}}
	for _, s := range d.Shards {
		switch owned := shards[s.ID].Slots; {
		case !promoted && d.Mark.Lacks(s.ID): // its log may end before it has given its slots away, but other shards own them at the mark
			o.Slots[s.ID], o.Remove = nil, append(o.Remove, s.ID)
		case !slices.Equal(owned, s.Slots):
			o.Slots[s.ID] = owned
		}
	}
	if promoted {
		if o.Orphans = o.settleOwners(d, shards); len(o.Orphans) > 0 {
			return o
		}
		o.end(d, shards)
	}
	if len(o.Slots)+len(o.Remove) == 0 && !o.End {
		return nil
	}
	return o
}

// settleOwners gives each slot one owner. The shards were at one mark, unless they were promoted by force: then a slot that was on its way may have two
// owners, of which the one in the document stays, or none. Those it returns.
func (o *FollowShards) settleOwners(d *Document, shards map[uint32]StandbyShard) (orphans []Orphan) {
	var before, owner [Slots]uint32
	disputed := false
	for _, s := range d.Shards {
		eachSlot(s.Slots, func(slot int) { before[slot] = s.ID })
	}
	for _, id := range slices.Sorted(maps.Keys(shards)) {
		eachSlot(shards[id].Slots, func(slot int) {
			disputed = disputed || owner[slot] != 0
			if owner[slot] == 0 || before[slot] == id {
				owner[slot] = id
			}
		})
	}
	if disputed {
		for _, s := range d.Shards {
			o.Slots[s.ID] = slotsWhere(func(slot int) bool { return owner[slot] == s.ID })
		}
	}
	owned := slotsWhere(func(slot int) bool { return owner[slot] != 0 })
	for _, id := range slices.Sorted(maps.Keys(shards)) { // the copy that was on its way is complete, or else the slots begin empty
		for _, m := range shards[id].Imports {
			if left := without(m.Slots, owned); len(left) > 0 {
				orphans = append(orphans, Orphan{id, StandbyImport{Migration: m.Migration, Attempt: m.Attempt, Slots: left}})
			}
		}
	}
	for _, s := range d.Shards {
		if left := slotsWhere(func(slot int) bool { return owner[slot] == 0 && before[slot] == s.ID }); len(left) > 0 {
			orphans = append(orphans, Orphan{s.ID, StandbyImport{Slots: left}})
		}
	}
	return orphans
}

func eachSlot(list []Range, do func(slot int)) {
	for _, r := range list {
		for slot := int(r.From); slot <= int(r.To) && slot < Slots; slot++ {
			do(slot)
		}
	}
}

func slotsWhere(is func(slot int) bool) []Range {
	list := []Range{}
	for slot := range Slots {
		switch n := len(list); {
		case !is(slot):
		case n > 0 && int(list[n-1].To) == slot-1:
			list[n-1].To++
		default:
			list = append(list, Range{From: uint16(slot), To: uint16(slot)})
		}
	}
	return list
}

// end adds the migrations that the source had not ended.
func (o *FollowShards) end(d *Document, shards map[uint32]StandbyShard) {
	o.End = true
	for _, to := range slices.Sorted(maps.Keys(shards)) {
		at := shards[to]
		o.NextID = max(o.NextID, at.LastID+1)
		for _, m := range at.Imports {
			for _, from := range slices.Sorted(maps.Keys(shards)) { // the slots of a migration have one owner before it ends
				if from != to && len(without(m.Slots, shards[from].Slots)) == 0 {
					o.Ended = append(o.Ended, Migration{ID: m.Migration, From: from, To: to, Slots: m.Slots, State: MigrationCanceled, Attempt: m.Attempt})
					break
				}
			}
		}
	}
}
