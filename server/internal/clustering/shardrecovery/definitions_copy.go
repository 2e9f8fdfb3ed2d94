package shardrecovery

import (
	"context"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/local"
)

// A migration brings only the indexes and feeds of its own databases, so a lost shard may have been the only one with those of its
// databases. The metadata therefore has a copy of them.

// copyInterval is how often the copy is compared with the shards. Each change of the metadata causes a comparison too, so the
// copy is made as soon as a move begins.
const copyInterval = time.Second

// CopyDefinitions keeps the metadata's copy of the indexes and feeds current for the shards that this node leads, until ctx ends.
func (s *Service) CopyDefinitions(ctx context.Context) {
	for v := range s.node.Meta().Views(ctx, copyInterval) {
		if v.Metadata.Source != "" { // a standby's shard is never recovered empty
			continue
		}
		for _, sh := range s.node.Replicas() {
			for _, op := range s.outdatedCopies(v, sh) {
				if _, err := s.applyOp(ctx, op); err != nil {
					s.log.Debug("cannot copy the indexes and feeds to the metadata; retrying", "shard", op.Shard, "error", err)
				}
			}
		}
	}
}

// outdatedCopies returns the changes that the copy needs for one replica.
func (s *Service) outdatedCopies(v *metadata.View, sh *local.Shard) (ops []metadata.CopyDefinitions) {
	d, shard := v.Metadata, v.Shard(sh.ID)
	if shard == nil || !sh.Use() {
		return nil
	}
	defer sh.Unuse()
	if _, leads := sh.Group.Leadership(); !leads {
		return nil
	}
	keys := sh.Engine.Keys()
	indexes, feeds := keys.Indexes(), keys.Feeds().Definitions()
	if len(indexes)+len(feeds)+len(d.Definitions) == 0 {
		return nil
	}
	for db := range keyspace.Databases {
		if !d.CopiesDefinitions(shard, db) || keys.SlotsOf(db).State(0) != keyspace.Owned {
			continue
		}
		if current := metadata.NewDefinitions(db, indexes, feeds); !current.Equal(d.DefinitionsOf(db)) {
			ops = append(ops, metadata.CopyDefinitions{Shard: sh.ID, Fence: shard.Fence, Definitions: current})
		}
	}
	if len(ops) == 0 {
		return nil
	}
	if fence, err := StoredFence(s.node.Stable(sh.ID)); err != nil || fence != shard.Fence { // the replica is about to be closed
		return nil
	}
	return ops
}

// createCopiedDefinitions gives a shard without slots the indexes and feeds of the copy, other than those of some databases. The
// shard refuses those that it has already.
func createCopiedDefinitions(ctx context.Context, d *metadata.Cluster, sh *local.Shard, except keyspace.DatabaseSet) error {
	for _, c := range d.Definitions {
		if except.Has(c.DB) || len(c.Indexes)+len(c.Feeds) == 0 {
			continue
		}
		b := &engine.Batch{Replies: new(local.RemovedKeyCounter)} // the counts do not matter
		add := func(args ...[]byte) { b.AddWrite(command.Lookup(args[0]), c.DB, args) }
		for _, x := range c.Indexes {
			add([]byte(command.CreateIndex), x.Name, x.Spec)
		}
		for _, feed := range c.Feeds {
			add([]byte(command.CreateFeed), feed)
		}
		if err := sh.ProposeAndWait(ctx, b); err != nil {
			return err
		}
	}
	return nil
}
