package plan

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// misplacedDatabases returns the databases that have slots on the wrong kind of shard.
func misplacedDatabases(d *metadata.Cluster) metadata.DatabaseSet {
	noBackup := d.NoBackupDatabases()
	misplaced := d.OmittedDatabases().Minus(noBackup)
	if noBackup.IsZero() {
		return misplaced
	}
	for i := range d.Shards {
		if s := &d.Shards[i]; !s.OmitsKeys {
			misplaced = misplaced.Union(d.DatabasesOn(s).Intersect(noBackup))
		}
	}
	return misplaced
}

// IsBackupSettingPending reports whether a database has yet to finish a move that its setting NoBackup requires, or to cancel one
// that it forbids.
func IsBackupSettingPending(d *metadata.Cluster, db int) bool {
	if misplacedDatabases(d).Has(db) {
		return true
	}
	omits := func(id uint32) bool { s := d.Shard(id); return s != nil && s.OmitsKeys }
	crosses := func(from, to uint32) bool { return omits(from) != omits(to) }
	for _, m := range d.Migrations {
		if m.Databases.OrAll().Has(db) && crosses(m.From, m.To) {
			return true
		}
	}
	r := d.Reshard
	return r != nil && r.Databases.OrAll().Has(db) &&
		slices.ContainsFunc(r.Transfers, func(t metadata.Transfer) bool { return d.Shard(t.To) != nil && crosses(t.From, t.To) })
}

// forbidsMigration reports whether a migration is forbidden, and can still be canceled.
func forbidsMigration(d *metadata.Cluster, m metadata.Migration) bool {
	return m.State == metadata.MigrationCopying && d.Forbids(m.To, m.Databases)
}

// forbidsReshard reports whether the rest of the reshard has a forbidden transfer.
func forbidsReshard(d *metadata.Cluster) bool {
	r := d.Reshard
	return r != nil && !r.Canceled &&
		slices.ContainsFunc(r.Transfers, func(t metadata.Transfer) bool { return d.Forbids(t.To, r.Databases) && len(d.SlotsLeft(t)) > 0 })
}

// HasForbiddenMoves reports whether CancelForbiddenMoves would change d.
func HasForbiddenMoves(d *metadata.Cluster) bool {
	return forbidsReshard(d) || slices.ContainsFunc(d.Migrations, func(m metadata.Migration) bool { return forbidsMigration(d, m) })
}

// CancelForbiddenMoves cancels the reshard and the migrations that are forbidden.
func CancelForbiddenMoves(d metadata.Cluster) metadata.Cluster {
	if forbidsReshard(&d) {
		d = d.CancelReshard()
	}
	for _, m := range d.Migrations {
		if forbidsMigration(&d, m) {
			d, _ = metadata.CancelMigration{Migration: m.ID}.Apply(d) // it is not refused in this state
		}
	}
	return d
}

// MisplacedGroups returns the misplaced databases, in groups that can move together. Those that backups lack come first.
func MisplacedGroups(d *metadata.Cluster) (groups []metadata.DatabaseSet) {
	misplaced, noBackup := misplacedDatabases(d), d.NoBackupDatabases()
	if misplaced.IsZero() {
		return nil
	}
	for _, databases := range []metadata.DatabaseSet{misplaced.Minus(noBackup), misplaced.Intersect(noBackup)} {
		for _, p := range d.AllPlacements() {
			if group := p.Databases.Intersect(databases); !group.IsZero() {
				groups = append(groups, group)
			}
		}
	}
	return groups
}

// BeginBackupMove starts the reshard that puts one of the MisplacedGroups on the right kind of shards, if it fits. It prefers
// existing shards on the same nodes, so that changing the setting back restores the earlier placement.
func BeginBackupMove(d metadata.Cluster, databases metadata.DatabaseSet, sizes *SizeTable, now int64) (_ metadata.Cluster, err error) {
	if err := d.CheckMayReshard(); err != nil {
		return d, err
	}
	for _, reusesShards := range []bool{true, false} {
		r := d.NewReshard(len(d.PlacementOf(databases.First()).Slots), databases, false, now)
		if added := planBackupMove(&d, r, reusesShards); len(d.Shards)+added > metadata.MaxShards {
			return d, metadata.Refuse("cannot add a shard: the maximum is %d", metadata.MaxShards)
		}
		next := d.BeginReshard(r)
		if _, err = RehearseReshard(next, sizes); err == nil {
			return next, nil
		}
	}
	return d, err
}

// planBackupMove replaces each unsuited shard of the reshard's databases with another one, and returns how many of those are new.
func planBackupMove(d *metadata.Cluster, r *metadata.Reshard, reusesShards bool) (added int) {
	p := d.PlacementOf(r.Databases.First())
	used := p.Shards()
	for _, id := range p.Shards() {
		from := d.Shard(id)
		if d.Suits(from, r.Databases) {
			continue
		}
		twin := metadata.Find(d.Shards, func(s *metadata.Shard) bool {
			return d.Suits(s, r.Databases) && !slices.Contains(used, s.ID) && haveSameNodes(s, from)
		})
		to := r.FirstNew + uint32(added)
		if twin != nil && reusesShards {
			to = twin.ID
		} else {
			added++
		}
		used = append(used, to)
		r.Transfers, r.Remove = append(r.Transfers, metadata.Transfer{From: id, To: to, Slots: p.Slots[id]}), append(r.Remove, id)
	}
	return added
}

func haveSameNodes(a, b *metadata.Shard) bool {
	return slices.Equal(slices.Sorted(slices.Values(a.Replicas)), slices.Sorted(slices.Values(b.Replicas)))
}
