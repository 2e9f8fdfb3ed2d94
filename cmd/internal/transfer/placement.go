package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
)

// A Larder cluster without cluster mode looks like one server, even if it has several shards. That matters only to exports,
// which read one shard at a time, and to imports that store their progress in the same transaction as the keys.

// placement describes the shards of such a cluster. It is empty for any other server.
type placement struct {
	shards    []snapshotPart
	migrating bool
	changes   string // differs once a migration has begun
}

// snapshotPart is the part of a cluster's data that one RDB snapshot has.
type snapshotPart struct {
	address   string
	databases keyspace.DatabaseSet // of a shard
	shard     string               // "" for all data that the node serves
}

// placement reads the target's shards from INFO.
func (t *Target) placement() (p placement, err error) {
	if t.isCluster() {
		return p, nil
	}
	r, err := t.callNode(t.nodeAt(t.seed), 0, []byte("INFO"), []byte("larder"))
	if _, refused := errors.AsType[ServerError](err); refused {
		return p, nil // the user may not run INFO; a cluster with several shards refuses the later commands
	} else if err != nil {
		return p, err
	}
	info := string(r.text)
	p.migrating, p.changes = cmp.Or(infoField(info, "placement_migrations"), "0") != "0", infoField(info, "placement_changes")
	for line := range strings.SplitSeq(info, "\r\n") {
		name, fields, _ := strings.Cut(line, ":leader=")
		address, databases, _ := strings.Cut(fields, ",databases=")
		if shard, ok := strings.CutPrefix(name, "placement_shard"); ok && databases != "" {
			set, err := keyspace.ParseDatabaseSet(strings.ReplaceAll(databases, ";", ","))
			if err != nil {
				return p, err
			}
			p.shards = append(p.shards, snapshotPart{address, set, shard})
		}
	}
	return p, nil
}

// shardsOf returns the number of shards that have some of the databases. It is 0 if there is only one shard.
func (p *placement) shardsOf(databases keyspace.DatabaseSet) (n int) {
	for _, s := range p.shards {
		if s.databases.Overlaps(databases) {
			n++
		}
	}
	return n
}

func (p *placement) isSpread(db int) bool { return p.shardsOf(keyspace.DatabasesOf(db)) > 1 }

// checkTogether returns an error unless one transaction can use all the databases.
func (p *placement) checkTogether(databases keyspace.DatabaseSet) error {
	if p.shardsOf(databases) <= 1 {
		return nil
	}
	return fmt.Errorf("the target has several shards for %s, so it cannot follow a replication stream: "+
		"import a file, use --by scan, or run larder cluster move-database %s", describeDatabases(databases), databases)
}

// checkPlacement returns an error if the databases of the import are not all in one shard of a target without cluster mode.
func (f *follower) checkPlacement() error {
	p, err := f.target.placement()
	if err != nil {
		return err
	}
	if f.claims == nil {
		return p.checkTogether(keyspace.AllDatabases())
	}
	return p.checkTogether(f.wanted.Union(f.claims.databases()))
}

var errMovedDuringExport = errors.New("slots moved between nodes during the export, so keys may be missing: export again")

// snapshotParts returns the snapshots that together have the target's data. After they have been read, verify fails if keys may
// have moved between them.
func (t *Target) snapshotParts() (parts []snapshotPart, verify func() error, err error) {
	p, err := t.placement()
	switch {
	case err != nil:
		return nil, nil, err
	case p.migrating:
		return nil, nil, errors.New("a database is moving between shards: export again when larder cluster status shows no migration")
	case len(p.shards) > 0:
		return p.shards, func() error {
			after, err := t.placement()
			if err == nil && after.changes != p.changes {
				err = errMovedDuringExport
			}
			return err
		}, nil
	}
	for _, address := range t.masterAddresses() {
		parts = append(parts, snapshotPart{address: address})
	}
	before := t.slots()
	return parts, func() error {
		err := t.refreshSlots()
		if err == nil && !slices.Equal(before, t.slots()) {
			err = errMovedDuringExport
		}
		return err
	}, nil
}
