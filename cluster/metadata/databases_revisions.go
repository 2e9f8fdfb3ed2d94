package metadata

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/keyspace"
)

// The metadata orders the changes to the settings of databases, and every shard logs a copy (keyspace.DatabaseSettings).
// Revisions decide which is newer: a node's copy of the metadata may lag, and a restored or recovered cluster may have
// shards that are ahead of its metadata.

// DatabaseRevision describes the history of a database's settings. It remains after they return to the defaults.
type DatabaseRevision struct {
	DB        int    `json:"db"`
	Revision  uint64 `json:"revision,omitempty"`  // 0 for settings from before feature level 6
	Directive string `json:"directive,omitempty"` // the last db-config directive; see OfferDirectives
}

// DatabaseSettings returns the settings of all databases that have ever had any, sorted by database.
func (d *Cluster) DatabaseSettings() []keyspace.DatabaseSetting {
	var revised, all []keyspace.DatabaseSetting
	for _, r := range d.DatabaseRevisions {
		revised = append(revised, d.databaseSetting(r.DB))
	}
	for _, c := range d.Databases {
		all = append(all, d.databaseSetting(c.DB))
	}
	return keyspace.MergeSettings(revised, all)
}

func (d *Cluster) databaseSetting(db int) keyspace.DatabaseSetting {
	c, _ := FindDatabase(d.Databases, db)
	s := keyspace.DatabaseSetting{DB: db, MaxBytes: c.MaxBytes, Policy: c.Policy, Redeliver: c.Redeliver, NoRedelivery: c.NoRedelivery, NoBackup: c.NoBackup}
	if r := Find(d.DatabaseRevisions, func(r *DatabaseRevision) bool { return r.DB == db }); r != nil {
		s.Revision, s.Directive = r.Revision, r.Directive
	}
	return s
}

// ConfigOf returns s without its history.
func ConfigOf(s keyspace.DatabaseSetting) DatabaseConfig {
	return DatabaseConfig{DB: s.DB, MaxBytes: s.MaxBytes, Policy: s.Policy, Redeliver: s.Redeliver, NoRedelivery: s.NoRedelivery, NoBackup: s.NoBackup}
}

// withDatabaseSetting returns d with s as the settings of its database.
func (d Cluster) withDatabaseSetting(s keyspace.DatabaseSetting) (Cluster, error) {
	next, err := d.WithDatabases(ReplaceDatabase(d.Databases, ConfigOf(s)))
	if err != nil || s == d.databaseSetting(s.DB) {
		return next, err
	}
	list := slices.DeleteFunc(slices.Clone(d.DatabaseRevisions), func(r DatabaseRevision) bool { return r.DB == s.DB })
	next.DatabaseRevisions = append(list, DatabaseRevision{s.DB, s.Revision, s.Directive})
	slices.SortFunc(next.DatabaseRevisions, func(a, b DatabaseRevision) int { return cmp.Compare(a.DB, b.DB) })
	return next, nil
}

// validateDatabaseRevisions checks the order and the values of the revisions.
func (d *Cluster) validateDatabaseRevisions(f *Problems) {
	for i, r := range d.DatabaseRevisions {
		f.Check(r.DB >= 0 && r.DB < keyspace.Databases && (i == 0 || d.DatabaseRevisions[i-1].DB < r.DB) && len(r.Directive) <= keyspace.MaxSettingText,
			"database %d has an invalid revision", r.DB)
	}
	f.Check(len(d.DirectiveDigests) <= MaxNodes, "%d nodes have db-config directives", len(d.DirectiveDigests))
}

// AdoptDatabases updates the metadata with settings that a shard has logged, where those are newer. If the revisions are
// equal, the shard's settings are the ones that belong to the data. A standby ignores the operation.
type AdoptDatabases struct {
	Settings []keyspace.DatabaseSetting `json:"settings"`
}

// Apply implements Op.
func (o AdoptDatabases) Apply(d Cluster) (_ Cluster, err error) {
	if d.isStandby() {
		return d, nil
	}
	for _, s := range o.Settings {
		switch own := d.databaseSetting(s.DB); {
		case s.Revision == own.Revision && ConfigOf(s) != ConfigOf(own):
			s.Revision++ // so that all shards agree again
		case s.Revision <= own.Revision:
			continue
		}
		if d, err = d.withDatabaseSetting(s); err != nil {
			return d, err
		}
	}
	return d, nil
}

// OfferDirectives submits a node's db-config directives. A directive replaces the settings of its database only if it is
// new or has changed: it differs from the one that the node offered last for the database, and from the last change
// that any node offered for it. A standby only records the directives.
type OfferDirectives struct {
	Node       NodeID           `json:"node"`
	Directives []DatabaseConfig `json:"directives"`
}

// digests identifies the directive for each database.
func (o OfferDirectives) digests() map[int]uint32 {
	digests := map[int]uint32{}
	for _, c := range o.Directives {
		digests[c.DB] = directiveDigest(c.directive())
	}
	return digests
}

func directiveDigest(directive string) uint32 { return uint32(xxh3.HashString(directive)) }

// directive returns the form in which DatabaseRevision records a directive.
func (c DatabaseConfig) directive() string {
	text := fmt.Sprintf("%d %s", c.MaxBytes, c.Policy)
	if c.Redeliver {
		text += " redeliver"
	} else if c.NoRedelivery {
		text += " never"
	}
	if c.NoBackup {
		text += " nobackup"
	}
	return text
}

// IsNew reports whether the operation would change d.
func (o OfferDirectives) IsNew(d *Cluster) bool {
	last, known := d.DirectiveDigests[o.Node]
	return (known || len(o.Directives)+len(d.Databases) > 0) && (!known || !maps.Equal(last, o.digests()))
}

// Apply implements Op.
func (o OfferDirectives) Apply(d Cluster) (_ Cluster, err error) {
	if !o.IsNew(&d) {
		return d, nil
	}
	last, known := d.DirectiveDigests[o.Node]
	offered, all := o.digests(), map[NodeID]map[int]uint32{}
	maps.Copy(all, d.DirectiveDigests)
	maps.DeleteFunc(all, func(id NodeID, _ map[int]uint32) bool { return d.Node(id) == nil })
	all[o.Node], d.DirectiveDigests = offered, all
	for _, r := range d.DatabaseRevisions {
		_, had := last[r.DB]
		if _, has := offered[r.DB]; had && !has && !d.hasDirective(r) { // it is new if it returns
			s := d.databaseSetting(r.DB)
			s.Directive = ""
			if d, err = d.withDatabaseSetting(s); err != nil {
				return d, err
			}
		}
	}
	for _, c := range o.Directives {
		if digest, had := last[c.DB]; had && digest == offered[c.DB] {
			continue
		}
		s := d.databaseSetting(c.DB)
		// Earlier releases kept no record, so DB.CONFIG may have replaced this very directive.
		inherited := !known && s.Revision == 0 && !ConfigOf(s).isDefault()
		if s.Directive != c.directive() && !inherited && !d.isStandby() {
			s.Revision++
			s.MaxBytes, s.Policy, s.Redeliver, s.NoRedelivery = c.MaxBytes, c.Policy, c.Redeliver, c.NoRedelivery
			s.NoBackup = c.NoBackup
		}
		s.Directive = c.directive()
		if d, err = d.withDatabaseSetting(s); err != nil {
			return d, err
		}
	}
	return d, nil
}

// hasDirective reports whether some node still has the directive that r records.
func (d *Cluster) hasDirective(r DatabaseRevision) bool {
	for _, digests := range d.DirectiveDigests {
		if digest, has := digests[r.DB]; has && digest == directiveDigest(r.Directive) {
			return true
		}
	}
	return false
}
