package metadata

import "github.com/larder-db/larder/engine/keyspace"

// Backups omit the keys of a shard with OmitsKeys, which it has from its creation. The setting NoBackup of a database only
// decides where the database is placed, so no backup depends on a copy of that setting:
//
//   - A reshard creates such shards if all its databases have the setting.
//   - A migration to such a shard starts only with the setting, and is canceled if that is reset. Its driver also checks the
//     settings in the source's log, which may be newer than the metadata after a recovery.
//   - The meta group's leader moves the databases that are on the wrong kind of shard. A move back writes all their keys to the
//     log of the target, which is archived in full.

// NoBackupDatabases returns the databases that have the setting NoBackup.
func (d *Cluster) NoBackupDatabases() (databases DatabaseSet) {
	for _, c := range d.Databases {
		if c.NoBackup {
			databases = databases.Union(keyspace.DatabasesOf(c.DB))
		}
	}
	return databases
}

// MayOmit reports whether all of some databases have the setting NoBackup. The empty set stands for all databases.
func (d *Cluster) MayOmit(databases DatabaseSet) bool {
	return databases.OrAll().Minus(d.NoBackupDatabases()).IsZero()
}

// Suits reports whether a shard is of the kind on which some databases belong.
func (d *Cluster) Suits(s *Shard, databases DatabaseSet) bool {
	return s.OmitsKeys == d.MayOmit(databases)
}

// refuseUnsuited returns the refusal to put databases on a shard of the other kind.
func refuseUnsuited(s *Shard) error {
	if s.OmitsKeys {
		return Refuse("backups omit the keys of shard %d, so it takes only databases with BACKUP no: choose another shard", s.ID)
	}
	return Refuse("backups include the keys of shard %d, so it takes no database with BACKUP no: choose another shard", s.ID)
}

// OmittedDatabases returns the databases of which backups omit all keys, or those of some slots.
func (d *Cluster) OmittedDatabases() (databases DatabaseSet) {
	for i := range d.Shards {
		if s := &d.Shards[i]; s.OmitsKeys {
			databases = databases.Union(d.DatabasesOn(s))
		}
	}
	return databases
}

// Forbids reports whether a move to a shard would take some databases out of the backups against their setting.
func (d *Cluster) Forbids(to uint32, databases DatabaseSet) bool {
	s := d.Shard(to)
	return s != nil && s.OmitsKeys && !d.MayOmit(databases)
}
