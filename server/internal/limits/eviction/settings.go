package eviction

import (
	"log/slog"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/local"
)

// Settings replicates the size limits and eviction policies of databases. Package eviction enforces them.
//
// The cluster metadata orders the changes to the size limits and eviction policies of databases, and each shard logs a
// copy before a change is acknowledged. A node acts on the newest revisions among its copy of the
// metadata and its shards. So the settings by which a leader evicts are never older than its data.
//
// The settings of databases flow from DB.CONFIG and the db-config directives into the cluster metadata, and from there
// into the log of every shard. After a restore, a recovery or a promotion, they may also flow back from the shards.

// SettingsNode is what a Settings needs of its node.
type SettingsNode interface {
	// ID returns the node's ID.
	ID() string
	// Metadata returns the node's copy of the cluster metadata, or nil.
	Metadata() *metadata.Cluster
	// Meta returns the meta group.
	Meta() *control.Meta
	// LocalLog returns the log of a local replica, or nil. LeaderLog proposes to a shard's leader on any node.
	LocalLog(shard uint32) control.ShardLog
	LeaderLog(shard uint32) control.ShardLog
	// RefreshPolicy applies the result of InForce, which may have changed.
	RefreshPolicy()
}

// Settings keeps the settings of databases on one node.
type Settings struct {
	Node   SettingsNode
	Config *config.Config
	Log    *slog.Logger
	Shards local.Set[*local.Shard]
}

// databaseSettings returns the newest settings that the metadata d or a local shard has.
func (svc *Settings) databaseSettings(d *metadata.Cluster) (list []keyspace.DatabaseSetting) {
	for _, sh := range svc.Shards.Local() {
		list = keyspace.MergeSettings(list, sh.Engine.Keys().DatabaseSettings().List)
	}
	return keyspace.MergeSettings(list, d.DatabaseSettings())
}

// Databases returns the databases that have settings, as far as this node knows.
func (svc *Settings) Databases() (list []metadata.DatabaseConfig) {
	if d := svc.Node.Metadata(); d != nil {
		for _, s := range svc.databaseSettings(d) {
			if c := metadata.ConfigOf(s); c != (metadata.DatabaseConfig{DB: s.DB}) {
				list = append(list, c)
			}
		}
	}
	return list
}

// InForce returns the settings that this node enforces. While a directive is waiting to replace a database's
// settings, no key is evicted that either would keep. current is false if the node has no metadata.
func (svc *Settings) InForce() (list []metadata.DatabaseConfig, current bool) {
	d := svc.Node.Metadata()
	if d == nil {
		return nil, false
	}
	list = svc.Databases()
	for _, next := range svc.pendingDirectives(d) {
		c, _ := metadata.FindDatabase(list, next.DB)
		if c.MaxBytes = max(c.MaxBytes, next.MaxBytes) * min(c.MaxBytes, next.MaxBytes, 1); next.Policy != c.Policy && !evictsAllKeys(next.Policy) {
			c.Policy = config.NoEviction.String()
		}
		list = metadata.ReplaceDatabase(list, c)
	}
	return list, true
}

// evictsAllKeys reports whether the named policy may evict any key.
func evictsAllKeys(name string) bool {
	policy, known := config.ParsePolicy(name)
	return known && (policy == config.AllKeysLRU || policy == config.AllKeysLFU || policy == config.AllKeysRandom)
}
