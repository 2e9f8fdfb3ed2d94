package shardrecovery

import (
	"context"
	"slices"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// All shards have the same functions, search indexes and feeds. A shard that starts empty gets them as the target of a migration
// would: it imports an export of no slots, from this node's replica of another shard.

// definitionsPartBytes is the size of the parts of that export.
const definitionsPartBytes = 64 << 10

// exportDefinitions returns the records with the definitions of another shard, or nil if the node has no such replica.
func (s *Service) exportDefinitions(d *cluster.Document) (parts [][]byte, err error) {
	var donor *cluster.Shard
	for _, sh := range s.node.Replicas() {
		other := d.Shard(sh.ID)
		if other == nil || !other.Born || sh.Group.IsDamaged() || sh.Engine.AppliedIndex() == 0 {
			continue
		}
		if donor == nil || len(donor.Slots) == 0 { // only the shards of database 0 are sure to have the indexes
			donor = other
		}
	}
	if donor == nil {
		return nil, nil
	}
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

// importDefinitions imports the result of exportDefinitions. Only a shard without slots accepts definitions, so it first gives up
// all of them.
func (a *alignment) importDefinitions(ctx context.Context, parts [][]byte) error {
	if len(parts) == 0 {
		return nil
	}
	for _, g := range a.keys.Ownership().Groups(keyspace.AllDatabases()) {
		vacant := &tableAlignment{alignment: a, databases: g.Databases}
		if err := vacant.run(ctx); err != nil {
			return err
		}
	}
	t, id := &tableAlignment{alignment: a, databases: keyspace.AllDatabases()}, a.shard.Fence
	borrowed := []cluster.Range{{From: 0, To: 0}} // an import needs a slot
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
