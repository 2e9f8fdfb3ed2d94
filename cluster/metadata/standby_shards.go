package metadata

import (
	"maps"
	"slices"
)

// A standby cluster has the same shards as its source, with the same IDs. The meta group's leader advances them from
// one restore point to the next with two Ops:
//
//	FollowMark     When all shards are at the current restore point and all logs are archived up to a newer one, that
//	               one becomes current. Its new shards are created, and follow their logs from the start.
//	FollowShards   When all shards have reached the restore point, the slot map is updated from their states, and
//	               shards that the source has removed are removed. After a promotion, partial copies of slots that
//	               the source was migrating are dropped, as for a canceled migration.
//
// Shards are therefore never more than one step apart, and a shard that is stuck stops the others too.

// StandbyRestorePoint is a complete restore point of the source. The first one lists no shards; it stands for the backup that
// the standby started from.
type StandbyRestorePoint struct {
	Cut
	Before int64 `json:"before" doc:"Time of the previous restore point, which all shards have reached"`
}

// Moment returns the restore point's timestamp in Unix milliseconds, or 0 if m is nil.
func (m *StandbyRestorePoint) Moment() int64 {
	if m == nil {
		return 0
	}
	return m.Time
}

// Lacks reports whether the source had removed the shard by this restore point. m may be nil.
func (m *StandbyRestorePoint) Lacks(shard uint32) bool {
	if m == nil || len(m.Shards) == 0 {
		return false
	}
	_, has := m.Shards[shard]
	return !has
}

var (
	ErrNoStandby         = Refuse("the cluster is not a standby")
	errOtherRestorePoint = Refuse("the standby cluster has moved to another restore point")
	errStandbyShards     = Refuse("a standby cluster has the shards and slots of its source: change them there")
)

// FollowRestorePoint is the Op that sets the next restore point for the shards of a standby cluster, and adds the shards that
// are new in it. It is refused after a promotion, and unless Before is the time of the current restore point. The
// new restore point may have an earlier date if it is later in the logs.
type FollowRestorePoint struct{ StandbyRestorePoint }

// Apply implements Op.
func (o FollowRestorePoint) Apply(d Cluster) (_ Cluster, err error) {
	switch {
	case d.Source == "" || d.Promoted != nil:
		return d, ErrNoStandby
	case d.RestorePoint.Moment() != o.Before || len(o.Shards) == 0 || !o.follows(&d):
		return d, errOtherRestorePoint
	}
	source, known := d.Source, d.LastShard
	if last := slices.Max(slices.Collect(maps.Keys(o.Shards))); last > known {
		d.Source = "" // AddShards is refused otherwise
		if d, err = (AddShards{Count: int(last - known)}).Apply(d); err != nil {
			return d, err
		}
		// The source may have created and removed a shard between the two restore points.
		d.Shards = slices.DeleteFunc(d.Shards, func(s Shard) bool { return s.ID > known && o.Lacks(s.ID) })
	}
	d.Source, d.RestorePoint = source, &o.StandbyRestorePoint
	return d, nil
}

// follows reports whether the restore point is later than the current one of d.
func (o FollowRestorePoint) follows(d *Cluster) bool {
	if d.RestorePoint == nil {
		return o.Time > o.Before
	}
	isAhead := len(d.RestorePoint.Shards) == 0 || slices.Max(slices.Collect(maps.Keys(o.Shards))) > d.LastShard
	for shard, current := range d.RestorePoint.Shards {
		at, known := o.Shards[shard]
		if known && at.Index < current.Index && at.Term <= current.Term {
			return false
		}
		isAhead = isAhead || at.Index > current.Index
	}
	return o.Time > o.Before || o.Time < o.Before && isAhead
}

// StandbyImport describes an unfinished import of slots.
type StandbyImport struct {
	Migration uint64  `json:"migration"`
	Attempt   uint64  `json:"attempt"`
	Slots     []Range `json:"slots"`
	// Databases is empty if the import concerns all.
	Databases DatabaseSet `json:"databases,omitzero"`
}

// FollowShards is the Op that updates a standby's slot map and shard list to match the states of its shards.
type FollowShards struct {
	Slots  map[uint32][]Range `json:"slots,omitempty"`
	Remove []uint32           `json:"remove,omitempty"`
	// OmitKeys lists the shards that get Shard.OmitsKeys, because they have it in their state.
	OmitKeys []uint32 `json:"omit_keys,omitempty"`
	// Placements replaces Cluster.Placements.
	Placements []Placement `json:"placements,omitempty"`
	// End is set when all shards have stopped following, and completes the promotion. Ended lists unfinished imports as
	// canceled migrations, so that their copies are dropped.
	End    bool        `json:"end,omitempty"`
	Ended  []Migration `json:"ended,omitempty"`
	NextID uint64      `json:"next_id,omitempty"`
	// Orphans are slots that no shard owns after a forced promotion. They must get an owner before the Op is applied.
	Orphans []Orphan `json:"-"`
}

// Orphan names a shard that could take over unowned slots, with the arguments for the migration step that makes it
// their owner.
type Orphan struct {
	Shard uint32
	StandbyImport
}

// Apply implements Op.
func (o FollowShards) Apply(d Cluster) (_ Cluster, err error) {
	if d.Source == "" {
		return d, ErrNoStandby
	}
	source := d.Source
	d = d.Clone()
	d.Source = "" // RemoveShard is refused otherwise
	for i := range d.Shards {
		if slots, changes := o.Slots[d.Shards[i].ID]; changes {
			d.Shards[i].Slots = append([]Range{}, slots...)
		}
		if slices.Contains(o.OmitKeys, d.Shards[i].ID) {
			d.Shards[i].OmitsKeys = true
		}
	}
	d.Placements = o.Placements
	for _, id := range o.Remove {
		if d, err = (RemoveShard{Shard: id}).Apply(d); err != nil {
			return d, err
		}
	}
	if o.End {
		d.Migrations = append(d.Migrations, o.Ended...)
		d.NextID, d.RestorePoint = max(d.NextID, o.NextID), nil
		return d, nil
	}
	d.Source = source
	return d, nil
}

// EndPromotion sets End, and records the source's unfinished migrations as canceled.
func (o *FollowShards) EndPromotion(shards map[uint32]StandbyShard) {
	o.End = true
	for _, to := range slices.Sorted(maps.Keys(shards)) {
		at := shards[to]
		o.NextID = max(o.NextID, at.LastID+1)
		for _, m := range at.Imports {
			for _, from := range slices.Sorted(maps.Keys(shards)) { // an unfinished migration's slots have a single owner
				if from != to && len(SubtractRanges(m.Slots, OwnedIn(m.Databases.First(), shards[from].Slots, shards[from].OtherSlots))) == 0 {
					o.Ended = append(o.Ended, Migration{ID: m.Migration, From: from, To: to, Slots: m.Slots, State: MigrationCanceled, Attempt: m.Attempt, Databases: m.Databases})
					break
				}
			}
		}
	}
}
