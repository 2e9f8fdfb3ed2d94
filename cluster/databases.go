package cluster

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
)

// DatabaseConfig holds the settings of a database.
type DatabaseConfig struct {
	DB int `json:"db"`
	// MaxBytes limits the size of the database in all shards together; 0 means no limit.
	MaxBytes int64 `json:"max_bytes,omitempty"`
	// Policy is a value of maxmemory-policy, or "" for that of each node.
	Policy string `json:"policy,omitempty"`
	// Redeliver keeps popped elements until their delivery is confirmed.
	Redeliver bool `json:"redeliver,omitempty"`
}

// isDefault reports whether c has no effect. The metadata omits such entries.
func (c DatabaseConfig) isDefault() bool { return c == DatabaseConfig{DB: c.DB} }

// databaseConfigLevel is the feature level of the first release that supports Document.Databases.
const databaseConfigLevel = 5

// redeliveryLevel is the feature level of DatabaseConfig.Redeliver.
const redeliveryLevel = 10

// CheckRedeliverySupport returns a refusal if the cluster's feature level lacks DatabaseConfig.Redeliver.
func (d *Document) CheckRedeliverySupport() error {
	return d.RequireLevel(redeliveryLevel, "REDELIVER")
}

// maxPolicyLength limits DatabaseConfig.Policy. The server interprets the name.
const maxPolicyLength = 32

// FindDatabase returns the entry for a database in a list, or else the default entry and false.
func FindDatabase(list []DatabaseConfig, db int) (DatabaseConfig, bool) {
	if i := slices.IndexFunc(list, func(c DatabaseConfig) bool { return c.DB == db }); i >= 0 {
		return list[i], true
	}
	return DatabaseConfig{DB: db}, false
}

// ReplaceDatabase returns a copy of a list, sorted by database, in which c is the entry for its database.
func ReplaceDatabase(list []DatabaseConfig, c DatabaseConfig) []DatabaseConfig {
	list = slices.DeleteFunc(slices.Clone(list), func(old DatabaseConfig) bool { return old.DB == c.DB })
	if !c.isDefault() {
		list = append(list, c)
	}
	if len(list) == 0 {
		return nil
	}
	slices.SortFunc(list, func(a, b DatabaseConfig) int { return cmp.Compare(a.DB, b.DB) })
	return list
}

// validateDatabases checks the order and the values of the databases' settings.
func (d *Document) validateDatabases(f *problems) {
	for i, c := range d.Databases {
		f.check(c.DB >= 0 && c.DB < keyspace.Databases, "database %d does not exist", c.DB)
		f.check(i == 0 || d.Databases[i-1].DB < c.DB, "database %d is out of order", c.DB)
		f.check(c.MaxBytes >= 0 && len(c.Policy) <= maxPolicyLength && !c.isDefault(), "database %d has an invalid limit or policy", c.DB)
	}
	d.validateDatabaseRevisions(f)
}

// CheckDatabaseSupport returns a refusal if a node's release has no settings per database.
func (d *Document) CheckDatabaseSupport() error {
	if old := find(d.Nodes, func(n *Node) bool { return n.FeatureLevel < databaseConfigLevel }); old != nil {
		return refuse("limits and policies per database need version 0.5.0 or later on all nodes: upgrade node %s first", old.Client)
	}
	return nil
}

// WithDatabases returns d with exactly the given settings of databases.
func (d Document) WithDatabases(list []DatabaseConfig) (Document, error) {
	if slices.Equal(d.Databases, list) {
		return d, nil
	}
	if err := d.CheckDatabaseSupport(); err != nil {
		return d, err
	}
	if slices.ContainsFunc(list, func(c DatabaseConfig) bool { return c.Redeliver }) {
		if err := d.CheckRedeliverySupport(); err != nil {
			return d, err
		}
	}
	next := d
	next.Databases = append([]DatabaseConfig(nil), list...)
	var f problems
	if next.validateDatabases(&f); len(f) > 0 {
		return d, refuse("%v", f[0])
	}
	return next, nil
}

// isStandby reports whether the cluster still follows a source.
func (d *Document) isStandby() bool { return d.Source != "" && d.Promoted == nil }

// ConfigureDatabase changes the settings of a database. A nil field keeps its value. It is refused on a standby.
type ConfigureDatabase struct {
	DB        int     `json:"db"`
	MaxBytes  *int64  `json:"max_bytes,omitempty"`
	Policy    *string `json:"policy,omitempty"`
	Redeliver *bool   `json:"redeliver,omitempty"`
}

// Apply implements Op.
func (o ConfigureDatabase) Apply(d Document) (Document, error) {
	if d.isStandby() {
		return d, refuse("a standby cluster follows the limits and policies of its source: change them there")
	}
	c := d.databaseSetting(o.DB)
	if o.MaxBytes != nil {
		c.MaxBytes = *o.MaxBytes
	}
	if o.Policy != nil {
		c.Policy = *o.Policy
	}
	if o.Redeliver != nil {
		c.Redeliver = *o.Redeliver
	}
	if c != d.databaseSetting(o.DB) {
		c.Revision++
	}
	return d.withDatabaseSetting(c)
}

// SeedDatabases applies the settings in a starting node's configuration to the databases that have none. It has no
// effect on a standby, or once the cluster supports OfferDirectives.
type SeedDatabases struct {
	Node      NodeID           `json:"node"`
	Databases []DatabaseConfig `json:"databases"`
}

// Result returns the settings that d has after the operation.
func (o SeedDatabases) Result(d *Document) []DatabaseConfig {
	list := d.Databases
	for _, c := range o.Databases {
		if _, found := FindDatabase(d.Databases, c.DB); !found && !d.isStandby() && !d.ShardsLogDatabases() {
			list = ReplaceDatabase(list, c)
		}
	}
	return list
}

// Apply implements Op.
func (o SeedDatabases) Apply(d Document) (Document, error) { return d.WithDatabases(o.Result(&d)) }

// FollowDatabases gives a standby cluster the settings of its source's databases.
type FollowDatabases struct {
	Databases            []DatabaseConfig `json:"databases"`
	SplitTransactions    DatabaseSet      `json:"split_transactions,omitzero"`
	SplitAllTransactions DatabaseSet      `json:"split_all_transactions,omitzero"`
}

// Apply implements Op.
func (o FollowDatabases) Apply(d Document) (Document, error) {
	if !d.isStandby() {
		return d, errNoStandby
	}
	if d.nodeWithoutSizes() == nil {
		d.SplitTransactions = o.SplitTransactions
	}
	if d.Level() >= splitAllLevel {
		d.SplitAllTransactions = o.SplitAllTransactions
	}
	return d.WithDatabases(o.Databases)
}
