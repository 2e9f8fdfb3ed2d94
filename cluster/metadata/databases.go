package metadata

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
	// By default, the elements of a blocking pop return if its reply has certainly not been sent. At most one of these is set.
	Redeliver    bool `json:"redeliver,omitempty"`     // those of any pop return unless the client has them
	NoRedelivery bool `json:"no_redelivery,omitempty"` // they do not return
	// NoBackup moves the database to shards whose keys backups omit (no_backup.go).
	NoBackup bool `json:"no_backup,omitempty"`
}

// isDefault reports whether c has no effect. The metadata omits such entries.
func (c DatabaseConfig) isDefault() bool { return c == DatabaseConfig{DB: c.DB} }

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
func (d *Cluster) validateDatabases(f *Problems) {
	for i, c := range d.Databases {
		f.Check(c.DB >= 0 && c.DB < keyspace.Databases, "database %d does not exist", c.DB)
		f.Check(i == 0 || d.Databases[i-1].DB < c.DB, "database %d is out of order", c.DB)
		f.Check(c.MaxBytes >= 0 && len(c.Policy) <= maxPolicyLength && !c.isDefault(), "database %d has an invalid limit or policy", c.DB)
	}
	d.validateDatabaseRevisions(f)
}

// WithDatabases returns d with exactly the given settings of databases.
func (d Cluster) WithDatabases(list []DatabaseConfig) (Cluster, error) {
	if slices.Equal(d.Databases, list) {
		return d, nil
	}
	next := d
	next.Databases = append([]DatabaseConfig(nil), list...)
	var f Problems
	if next.validateDatabases(&f); len(f) > 0 {
		return d, Refuse("%v", f[0])
	}
	return next, nil
}

// isStandby reports whether the cluster still follows a source.
func (d *Cluster) isStandby() bool { return d.Source != "" && d.Promoted == nil }

// ConfigureDatabase changes the settings of a database. A nil field keeps its value. It is refused on a standby.
type ConfigureDatabase struct {
	DB           int     `json:"db"`
	MaxBytes     *int64  `json:"max_bytes,omitempty"`
	Policy       *string `json:"policy,omitempty"`
	Redeliver    *bool   `json:"redeliver,omitempty"`
	NoRedelivery *bool   `json:"no_redelivery,omitempty"` // only together with Redeliver
	NoBackup     *bool   `json:"no_backup,omitempty"`
	// Expected, if set, has the MaxBytes and the Policy without which the change is refused. It needs ConditionsLevel.
	Expected *DatabaseConfig `json:"expected,omitempty"`
}

// Apply implements Op.
func (o ConfigureDatabase) Apply(d Cluster) (Cluster, error) {
	if d.isStandby() {
		return d, Refuse("a standby cluster follows the limits and policies of its source: change them there")
	}
	c := d.databaseSetting(o.DB)
	if o.Expected != nil && (o.Expected.MaxBytes != c.MaxBytes || o.Expected.Policy != c.Policy) {
		return d, Refuse("the settings of database %d were changed by another client", o.DB)
	}
	if o.MaxBytes != nil {
		c.MaxBytes = *o.MaxBytes
	}
	if o.Policy != nil {
		c.Policy = *o.Policy
	}
	if o.Redeliver != nil {
		c.Redeliver, c.NoRedelivery = *o.Redeliver, o.NoRedelivery != nil && *o.NoRedelivery && !*o.Redeliver
	}
	if o.NoBackup != nil {
		c.NoBackup = *o.NoBackup
	}
	if c != d.databaseSetting(o.DB) {
		c.Revision++
	}
	return d.withDatabaseSetting(c)
}

// FollowDatabases gives a standby cluster the settings of its source's databases.
type FollowDatabases struct {
	Databases            []DatabaseConfig `json:"databases"`
	SplitTransactions    DatabaseSet      `json:"split_transactions,omitzero"`
	SplitAllTransactions DatabaseSet      `json:"split_all_transactions,omitzero"`
}

// Apply implements Op.
func (o FollowDatabases) Apply(d Cluster) (Cluster, error) {
	if !d.isStandby() {
		return d, ErrNoStandby
	}
	d.SplitTransactions, d.SplitAllTransactions = o.SplitTransactions, o.SplitAllTransactions
	return d.WithDatabases(o.Databases)
}
