package backup

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

// The nodes remove the keys of a shard with metadata.Shard.OmitsKeys from its snapshots and entries (engine.WithoutKeys). The
// objects have the usual names and formats, so plans, standbys and pruning treat that shard like any other.

// DescribeOmitted returns a line for users about databases whose keys are omitted.
func DescribeOmitted(databases metadata.DatabaseSet) string {
	if databases.Len() == 1 {
		return fmt.Sprintf("the keys of database %v are omitted (BACKUP no)", databases)
	}
	return fmt.Sprintf("the keys of databases %v are omitted (BACKUP no)", databases)
}

// OmittedDatabases returns the databases that the plan restores without their keys, as far as the settings at its target show that.
// Only the restore itself finds a database that was still moving because of a changed setting.
func (p *Plan) OmittedDatabases(ctx context.Context) (databases metadata.DatabaseSet, err error) {
	list, found, err := p.Databases(ctx)
	if !found {
		return p.Backup.Manifest.Metadata.OmittedDatabases(), err
	}
	for _, c := range list {
		if c.NoBackup {
			databases = databases.Union(keyspace.DatabasesOf(c.DB))
		}
	}
	return databases, nil
}
