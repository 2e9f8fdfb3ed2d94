package plan

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

// WhyNotAtRestorePoint returns the reason why some shard is not at the current restore point, or "" if all are. shards holds
// their leaders' reports.
func WhyNotAtRestorePoint(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) string {
	for _, s := range d.Shards {
		switch at, known := shards[s.ID]; {
		case d.RestorePoint.Lacks(s.ID):
		case !known:
			return fmt.Sprintf("shard %d has no reachable leader", s.ID)
		case at.Ended:
			return fmt.Sprintf("shard %d has not started following yet", s.ID)
		case at.Beyond || at.Moment < d.RestorePoint.Moment():
			return fmt.Sprintf("shard %d is between two restore points", s.ID)
		}
	}
	return ""
}

// NextRestorePoint returns the timestamp of the restore point that should become current now, or 0 if there is none. shards
// holds the leaders' reports.
func NextRestorePoint(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) int64 {
	next, isEarlier := int64(math.MaxInt64), true
	for _, s := range d.Shards {
		next, isEarlier = min(next, shards[s.ID].Next), isEarlier && shards[s.ID].NextIsEarlier
	}
	isNew := next > d.RestorePoint.Moment() || isEarlier
	if d.Promoted != nil || !isNew || WhyNotAtRestorePoint(d, shards) != "" || ShardsToFollow(d, shards) != nil {
		return 0
	}
	return next
}

// ShardsToFollow returns the Op that the standby's metadata needs, or nil if it needs none or the shards are not ready.
// shards holds the leaders' reports.
func ShardsToFollow(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) *metadata.FollowShards {
	promoted := d.Promoted != nil
	if promoted && slices.ContainsFunc(d.Shards, func(s metadata.Shard) bool { return !shards[s.ID].Ended }) || !promoted && WhyNotAtRestorePoint(d, shards) != "" {
		return nil
	}
	o := &metadata.FollowShards{Slots: map[uint32][]metadata.Range{}}
	var placements []metadata.Placement
	for _, class := range classesOf(d, shards) {
		p := metadata.Placement{Databases: class, Slots: map[uint32][]metadata.Range{}}
		for _, s := range d.Shards {
			// The log of a removed shard may end before it gave up its slots, but other shards own them by now.
			if at := shards[s.ID]; promoted || !d.RestorePoint.Lacks(s.ID) {
				p.Slots[s.ID] = metadata.OwnedIn(class.First(), at.Slots, at.OtherSlots)
			}
		}
		if promoted {
			o.Orphans = append(o.Orphans, resolveOwners(p, d, shards)...)
		}
		placements = append(placements, p)
	}
	next := d.Clone()
	next.SetPlacements(placements)
	for i, s := range d.Shards {
		if shards[s.ID].OmitsKeys && !s.OmitsKeys {
			o.OmitKeys = append(o.OmitKeys, s.ID)
		}
		switch owned := next.Shards[i].Slots; {
		case !promoted && d.RestorePoint.Lacks(s.ID):
			o.Slots[s.ID], o.Remove = nil, append(o.Remove, s.ID)
		case !slices.Equal(owned, s.Slots):
			o.Slots[s.ID] = owned
		}
	}
	if o.Placements = next.Placements; len(o.Orphans) > 0 {
		return o
	}
	if promoted {
		o.EndPromotion(shards)
	}
	if len(o.Slots)+len(o.Remove)+len(o.OmitKeys) == 0 && !o.End && metadata.EqualPlacements(o.Placements, d.Placements) {
		return nil
	}
	return o
}

// classesOf divides the databases into classes that are alike in the metadata and in the reports of all shards.
func classesOf(d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) []metadata.DatabaseSet {
	var sets []metadata.DatabaseSet
	for _, p := range d.Placements {
		sets = append(sets, p.Databases)
	}
	for _, at := range shards {
		for _, s := range at.OtherSlots {
			sets = append(sets, s.Databases)
		}
	}
	return keyspace.Partition(sets)
}

// resolveOwners resolves slot ownership after a promotion. After a forced one, a slot that was migrating may have two
// owners or none. Of two owners, the one in the metadata is kept. For slots without an owner, resolveOwners returns the
// candidates in order of preference.
func resolveOwners(p metadata.Placement, d *metadata.Cluster, shards map[uint32]metadata.StandbyShard) (orphans []metadata.Orphan) {
	var before, owner [metadata.Slots]uint32
	for _, s := range d.Shards {
		for slot := range metadata.SlotsIn(d.SlotsIn(p.Databases.First(), &s)) {
			before[slot] = s.ID
		}
	}
	for _, id := range p.Shards() {
		for slot := range metadata.SlotsIn(p.Slots[id]) {
			if slot < metadata.Slots && (owner[slot] == 0 || before[slot] == id) {
				owner[slot] = id
			}
		}
	}
	for id := range p.Slots {
		p.Slots[id] = keyspace.SlotsWhere(func(slot uint16) bool { return owner[slot] == id })
	}
	named := p.Databases
	if named == keyspace.AllDatabases() {
		named = metadata.DatabaseSet{}
	}
	owned := keyspace.SlotsWhere(func(slot uint16) bool { return owner[slot] != 0 })
	for _, id := range slices.Sorted(maps.Keys(shards)) { // prefer a complete imported copy to starting the slots empty
		for _, m := range shards[id].Imports {
			if left := metadata.SubtractRanges(m.Slots, owned); len(left) > 0 && m.Databases.OrAll().Overlaps(p.Databases) {
				orphans = append(orphans, metadata.Orphan{Shard: id, StandbyImport: metadata.StandbyImport{Migration: m.Migration, Attempt: m.Attempt, Slots: left, Databases: named}})
			}
		}
	}
	for _, s := range d.Shards {
		if left := keyspace.SlotsWhere(func(slot uint16) bool { return owner[slot] == 0 && before[slot] == s.ID }); len(left) > 0 {
			orphans = append(orphans, metadata.Orphan{Shard: s.ID, StandbyImport: metadata.StandbyImport{Slots: left, Databases: named}})
		}
	}
	return orphans
}
