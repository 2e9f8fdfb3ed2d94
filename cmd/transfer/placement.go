package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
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
	address string
	shard   string // "" for all data that the node serves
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
			p.shards = append(p.shards, snapshotPart{address, shard})
		}
	}
	return p, nil
}

// checkOneShard returns an error if the target has several shards without cluster mode.
func (t *Target) checkOneShard() error {
	p, err := t.placement()
	if err == nil && len(p.shards) > 0 {
		err = fmt.Errorf("%s has several shards without cluster mode, so it cannot follow a replication stream: "+
			"import a file, use --by scan, or put all databases on one shard with larder cluster move-database", t.seed)
	}
	return err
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
