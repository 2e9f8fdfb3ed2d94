package node

import (
	"slices"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
)

// The cluster metadata orders the changes to the size limits and eviction policies of databases, and each shard logs a
// copy before a change is acknowledged (database_sync.go). A node acts on the newest revisions among its copy of the
// metadata and its shards. So the settings by which a leader evicts are never older than its data.

// databasePolicy is the effective configuration of a database.
type databasePolicy struct {
	maxBytes int64 // in all shards together; 0 for no limit
	evicts   bool
	rule     keyspace.EvictionRule
}

// database returns the effective configuration of a database. An unknown policy evicts nothing.
func (p *evictionPolicy) database(db int) databasePolicy {
	c, _ := cluster.FindDatabase(p.databases, db)
	if c.Policy == "" {
		return databasePolicy{c.MaxBytes, p.evictsByDefault && p.evicts, p.rule}
	}
	policy, known := config.ParsePolicy(c.Policy)
	rule, evicts := evictionRules[policy]
	rule.Samples = p.rule.Samples
	return databasePolicy{c.MaxBytes, known && evicts && p.evicts, rule}
}

// countsUses reports whether the policy of the node or of a database needs LFU access counters.
func (p *evictionPolicy) countsUses() bool {
	return p.rule.Prefer == keyspace.LeastFrequent || slices.ContainsFunc(p.databases, func(c cluster.DatabaseConfig) bool {
		return p.database(c.DB).rule.Prefer == keyspace.LeastFrequent
	})
}

// hasOwnEvictingPolicy reports whether a database has a policy of its own that evicts.
func hasOwnEvictingPolicy(c cluster.DatabaseConfig) bool {
	return c.Policy != "" && c.Policy != config.NoEviction.String()
}

// neverEvicts reports whether all databases have the policy noeviction.
func (n *Node) neverEvicts(v *config.Values) bool {
	p := n.policy.Load()
	return v.MaxMemoryPolicy == config.NoEviction && (p == nil || !slices.ContainsFunc(p.databases, hasOwnEvictingPolicy))
}

// databaseSettings returns the newest settings that the metadata d or a local shard has.
func (n *Node) databaseSettings(d *cluster.Document) (list []keyspace.DatabaseSetting) {
	for _, sh := range n.Local() {
		list = keyspace.MergeSettings(list, sh.Engine.Keys().DatabaseSettings().List)
	}
	return keyspace.MergeSettings(list, d.DatabaseSettings())
}

// document returns this node's copy of the cluster metadata, or nil.
func (n *Node) document() *cluster.Document {
	if n.Member != nil {
		if v := n.Member.View(); v != nil {
			return v.Document
		}
	}
	return nil
}

// Databases returns the databases that have a limit or a policy, as far as this node knows.
func (n *Node) Databases() (list []cluster.DatabaseConfig) {
	if d := n.document(); d != nil {
		for _, s := range n.databaseSettings(d) {
			if s.MaxBytes > 0 || s.Policy != "" {
				list = append(list, cluster.ConfigOf(s))
			}
		}
	}
	return list
}

// databasesInForce returns the settings that this node enforces. While a directive is waiting to replace a database's
// settings, no key is evicted that either would keep. current is false if the settings may be outdated.
func (n *Node) databasesInForce() (list []cluster.DatabaseConfig, current bool) {
	d := n.document()
	if d == nil {
		return nil, false
	}
	current, list = d.ShardsLogDatabases() || n.databaseSync.isConfirmed(d, n.uptime()), n.Databases()
	for _, next := range n.pendingDirectives(d) {
		c, _ := cluster.FindDatabase(list, next.DB)
		if c.MaxBytes = max(c.MaxBytes, next.MaxBytes) * min(c.MaxBytes, next.MaxBytes, 1); next.Policy != c.Policy && !evictsAllKeys(next.Policy) {
			c.Policy = config.NoEviction.String()
		}
		list = cluster.ReplaceDatabase(list, c)
	}
	return list, current
}

// evictsAllKeys reports whether the named policy may evict any key.
func evictsAllKeys(name string) bool {
	policy, known := config.ParsePolicy(name)
	rule, evicts := evictionRules[policy]
	return known && evicts && !rule.Timed
}

// hasOutdatedDatabases reports whether the settings of databases have changed since p was made.
func (n *Node) hasOutdatedDatabases(p *evictionPolicy) bool {
	list, current := n.databasesInForce()
	return current == p.inDoubt || !slices.Equal(p.databases, list)
}

// isOutdated reports whether p must no longer be used to evict keys.
func (n *Node) isOutdated(p *evictionPolicy) bool {
	return n.policy.Load() != p || n.hasOutdatedDatabases(p)
}

// refreshDatabasePolicies applies changed settings of databases to the node's eviction policy.
func (n *Node) refreshDatabasePolicies() {
	if n.hasOutdatedDatabases(n.policy.Load()) {
		n.config.Alone(func(func([]config.Pair, bool) error) { n.SetEviction(n.config.Load()) })
	}
}
