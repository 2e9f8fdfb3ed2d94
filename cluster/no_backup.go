package cluster

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// Backups omit the keys of a shard with OmitsKeys, which it has from its creation. The setting NoBackup of a database only
// decides where the database is placed, so no backup depends on a copy of that setting:
//
//   - A reshard creates such shards if all its databases have the setting.
//   - A migration to such a shard starts only with the setting, and is canceled if that is reset. Its driver also checks the
//     settings in the source's log, which may be newer than the metadata after a recovery.
//   - The meta group's leader moves the databases that are on the wrong kind of shard. A move back writes all their keys to the
//     log of the target, which is archived in full.

// RequireNoBackupLevel returns a refusal unless the cluster's feature level has DatabaseConfig.NoBackup.
func (d *Document) RequireNoBackupLevel() error {
	return d.RequireLevel(keyspace.NoBackupLevel, "BACKUP no")
}

// noBackupDatabases returns the databases that have the setting NoBackup.
func (d *Document) noBackupDatabases() (databases DatabaseSet) {
	for _, c := range d.Databases {
		if c.NoBackup {
			databases = databases.Union(keyspace.DatabasesOf(c.DB))
		}
	}
	return databases
}

// mayOmit reports whether all of some databases have the setting NoBackup. The empty set stands for all databases.
func (d *Document) mayOmit(databases DatabaseSet) bool {
	return databases.OrAll().Minus(d.noBackupDatabases()).IsZero()
}

// suits reports whether a shard is of the kind on which some databases belong.
func (d *Document) suits(s *Shard, databases DatabaseSet) bool {
	return s.OmitsKeys == d.mayOmit(databases)
}

// refuseUnsuited returns the refusal to put databases on a shard of the other kind.
func refuseUnsuited(s *Shard) error {
	if s.OmitsKeys {
		return refuse("backups omit the keys of shard %d, so it takes only databases with BACKUP no: choose another shard", s.ID)
	}
	return refuse("backups include the keys of shard %d, so it takes no database with BACKUP no: choose another shard", s.ID)
}

// OmittedDatabases returns the databases of which backups omit all keys, or those of some slots.
func (d *Document) OmittedDatabases() (databases DatabaseSet) {
	for i := range d.Shards {
		if s := &d.Shards[i]; s.OmitsKeys {
			databases = databases.Union(d.DatabasesOn(s))
		}
	}
	return databases
}

// misplacedDatabases returns the databases that have slots on the wrong kind of shard.
func (d *Document) misplacedDatabases() DatabaseSet {
	noBackup := d.noBackupDatabases()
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
func (d *Document) IsBackupSettingPending(db int) bool {
	if d.misplacedDatabases().Has(db) {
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
		slices.ContainsFunc(r.Transfers, func(t Transfer) bool { return d.Shard(t.To) != nil && crosses(t.From, t.To) })
}

// forbids reports whether a move to a shard would take some databases out of the backups against their setting.
func (d *Document) forbids(to uint32, databases DatabaseSet) bool {
	s := d.Shard(to)
	return s != nil && s.OmitsKeys && !d.mayOmit(databases)
}

// forbidsMigration reports whether a migration is forbidden, and can still be canceled.
func (d *Document) forbidsMigration(m Migration) bool {
	return m.State == MigrationCopying && d.forbids(m.To, m.Databases)
}

// forbidsReshard reports whether the rest of the reshard has a forbidden transfer.
func (d *Document) forbidsReshard() bool {
	r := d.Reshard
	return r != nil && !r.Canceled &&
		slices.ContainsFunc(r.Transfers, func(t Transfer) bool { return d.forbids(t.To, r.Databases) && len(d.slotsLeft(t)) > 0 })
}

// hasForbiddenMoves reports whether cancelForbiddenMoves would change d.
func (d *Document) hasForbiddenMoves() bool {
	return d.forbidsReshard() || slices.ContainsFunc(d.Migrations, func(m Migration) bool { return d.forbidsMigration(m) })
}

// cancelForbiddenMoves cancels the reshard and the migrations that are forbidden.
func (d Document) cancelForbiddenMoves() Document {
	if d.forbidsReshard() {
		d = d.cancelReshard()
	}
	for _, m := range d.Migrations {
		if d.forbidsMigration(m) {
			d, _ = CancelMigration{m.ID}.Apply(d) // it is not refused in this state
		}
	}
	return d
}

// misplacedGroups returns the misplaced databases, in groups that can move together. Those that backups lack come first.
func (d *Document) misplacedGroups() (groups []DatabaseSet) {
	misplaced, noBackup := d.misplacedDatabases(), d.noBackupDatabases()
	if misplaced.IsZero() {
		return nil
	}
	for _, databases := range []DatabaseSet{misplaced.Minus(noBackup), misplaced.Intersect(noBackup)} {
		for _, p := range d.AllPlacements() {
			if group := p.Databases.Intersect(databases); !group.IsZero() {
				groups = append(groups, group)
			}
		}
	}
	return groups
}

// beginBackupMove starts the reshard that puts one of the misplacedGroups on the right kind of shards, if it fits. It prefers
// existing shards on the same nodes, so that changing the setting back restores the earlier placement.
func (d Document) beginBackupMove(databases DatabaseSet, sizes *sizeTable, now int64) (_ Document, err error) {
	if err := d.checkMayReshard(); err != nil {
		return d, err
	}
	for _, reusesShards := range []bool{true, false} {
		r := d.newReshard(len(d.PlacementOf(databases.First()).Slots), databases, false, now)
		if added := d.planBackupMove(r, reusesShards); len(d.Shards)+added > MaxShards {
			return d, refuse("cannot add a shard: the maximum is %d", MaxShards)
		}
		next := d.beginReshard(r)
		if _, err = next.rehearseReshard(sizes); err == nil {
			return next, nil
		}
	}
	return d, err
}

// planBackupMove replaces each unsuited shard of the reshard's databases with another one, and returns how many of those are new.
func (d *Document) planBackupMove(r *Reshard, reusesShards bool) (added int) {
	p := d.PlacementOf(r.Databases.First())
	used := p.Shards()
	for _, id := range p.Shards() {
		from := d.Shard(id)
		if d.suits(from, r.Databases) {
			continue
		}
		twin := find(d.Shards, func(s *Shard) bool {
			return d.suits(s, r.Databases) && !slices.Contains(used, s.ID) && haveSameNodes(s, from)
		})
		to := r.FirstNew + uint32(added)
		if twin != nil && reusesShards {
			to = twin.ID
		} else {
			added++
		}
		used = append(used, to)
		r.Transfers, r.Remove = append(r.Transfers, Transfer{id, to, p.Slots[id]}), append(r.Remove, id)
	}
	return added
}

func haveSameNodes(a, b *Shard) bool {
	return slices.Equal(slices.Sorted(slices.Values(a.Replicas)), slices.Sorted(slices.Values(b.Replicas)))
}

// backupSettingWarning returns a sentence about the databases whose setting NoBackup is not in force, or "".
func (d *Document) backupSettingWarning() string {
	groups := d.misplacedGroups()
	if len(groups) == 0 || d.Source != "" {
		return ""
	}
	databases, state := groups[0], "omit"
	if d.mayOmit(databases) {
		state = "include"
	}
	text := fmt.Sprintf("Backups still %s %s, until a move to other shards has ended.", state, nameDatabases(databases))
	if d.Reshard != nil {
		return text
	}
	command := fmt.Sprintf("move-database %v --to new", databases)
	if shards := len(d.PlacementOf(databases.First()).Slots); shards > 1 {
		command = fmt.Sprintf("spread-database %v --shards %d", databases, shards)
	}
	return fmt.Sprintf("%s If none begins, larder cluster %s shows why.", text, command)
}
