package shardrecovery

import (
	"context"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/local"
)

// A shard that starts empty gets its functions, search indexes and feeds as the target of a migration would: it imports an export of
// no slots, from this node's replica of another shard. The metadata has the indexes and feeds of the databases that this donor lacks.

// definitionsPartBytes is the size of the parts of that export.
const definitionsPartBytes = 64 << 10

// restoreDefinitions gives an empty shard its definitions. Only a shard without slots accepts them, so it first gives up all of those.
func (s *Service) restoreDefinitions(ctx context.Context, a *alignment, sh *local.Shard) error {
	for _, g := range a.keys.Ownership().Groups(keyspace.AllDatabases()) {
		vacant := &tableAlignment{alignment: a, databases: g.Databases}
		if err := vacant.run(ctx); err != nil {
			return err
		}
	}
	var imported keyspace.DatabaseSet
	if donor := s.chooseDonor(a.md); donor != nil {
		parts, err := s.exportDefinitions(donor)
		if err == nil {
			err = a.importDefinitions(ctx, parts)
		}
		if err != nil {
			return err
		}
		imported = a.md.DatabasesOn(donor)
	}
	return createCopiedDefinitions(ctx, a.md, sh, imported)
}

// chooseDonor returns another shard of which the node has a replica, or nil.
func (s *Service) chooseDonor(d *metadata.Cluster) (donor *metadata.Shard) {
	for _, sh := range s.node.Replicas() {
		other := d.Shard(sh.ID)
		if other == nil || !other.Born || other.Recovery != nil || sh.Group.IsDamaged() || sh.Engine.AppliedIndex() == 0 {
			continue
		}
		if donor == nil || len(donor.Slots) == 0 { // only the shards of database 0 are sure to have the indexes
			donor = other
		}
	}
	return donor
}

// exportDefinitions returns the records with the definitions of a shard.
func (s *Service) exportDefinitions(donor *metadata.Shard) (parts [][]byte, err error) {
	sh := s.replica(donor.ID)
	if sh == nil {
		return nil, errNotYet
	}
	defer sh.Unuse()
	x := sh.Engine.SlotExportIn(keyspace.AllDatabases(), nil)
	defer x.Close()
	for more := true; more; {
		var some [][]byte
		if some, more, err = x.Next(definitionsPartBytes); err != nil {
			return nil, err
		}
		parts = append(parts, some...)
	}
	feeds, err := x.Changes(1, definitionsPartBytes)
	return slices.Concat(parts, feeds), err
}

// importDefinitions imports the result of exportDefinitions.
func (a *alignment) importDefinitions(ctx context.Context, parts [][]byte) error {
	if len(parts) == 0 {
		return nil
	}
	t, id := &tableAlignment{alignment: a, databases: keyspace.AllDatabases()}, a.shard.Fence
	borrowed := []metadata.Range{{From: 0, To: 0}} // an import needs a slot
	if err := t.steps(ctx, id, borrowed, command.SlotsBeginImport); err != nil {
		return err
	}
	for i, part := range parts {
		head := keyspace.ImportHead{Migration: id, Attempt: a.keys.Attempt(id), Entry: uint64(i + 1), Seed: a.keys.Seed()}
		if _, err := a.propose(ctx, command.ImportArgs(head, part)); err != nil {
			return err
		}
	}
	return t.steps(ctx, id, borrowed, command.SlotsDisown)
}
