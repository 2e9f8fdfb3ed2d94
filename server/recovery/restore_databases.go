package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/server/config"
)

// Single databases are restored into an RDB file, which larder restore then imports into a running cluster. That takes the first
// three steps of a restore, for all shards: scripts, MOVE and SWAPDB make a database depend on the others of its shard, and only
// the logs show where it was at the target.

// Extraction is the result of ExtractDatabases.
type Extraction struct {
	// Feeds has the change feeds of the databases. The file has their streams as ordinary keys, but not their definitions.
	Feeds []keyspace.FeedDefinition
	// Queues has the databases whose jobs eviction spares. The file does not show that.
	Queues keyspace.DatabaseSet
}

// ExtractDatabases writes the keys and the search indexes that some databases have at a plan's target to an RDB file. It fails if the
// backups omit one of them. The configured data directory must be empty, and is of no further use afterwards.
func ExtractDatabases(ctx context.Context, c *config.Config, p *backup.Plan, databases metadata.DatabaseSet, to io.Writer, log *slog.Logger) (*Extraction, error) {
	x := &extractJob{databases: databases, file: rdb.NewFileWriter(to, rdb.TimedVersion)}
	if err := Restore(ctx, c, RestoreOptions{Plan: p, Out: io.Discard, extract: x}, log); err != nil {
		return nil, err
	}
	return &x.result, x.file.Close()
}

// extractJob is the state of one call of ExtractDatabases.
type extractJob struct {
	databases metadata.DatabaseSet
	file      *rdb.FileWriter
	result    Extraction
}

// run writes the databases from the stores of a restore, whose slots have the owners that d names.
func (x *extractJob) run(ctx context.Context, r *restoreJob, d *metadata.Cluster) error {
	if omitted := d.OmittedDatabases().Intersect(x.databases); !omitted.IsZero() {
		return errors.New(backup.DescribeOmitted(omitted))
	}
	for i := range r.plan.Shards {
		s := &r.plan.Shards[i]
		shard := d.Shard(s.State.ID)
		held := d.DatabasesOn(shard).Intersect(x.databases)
		if held.IsZero() {
			continue
		}
		err := r.withEngine(s, func(e *engine.Engine) error {
			if _, err := r.clearSourcePosition(e); err != nil {
				return err
			}
			if err := redeliverPops(e, held); err != nil {
				return err
			}
			if err := r.postponeExpiries(ctx, e, shard.ID); err != nil {
				return err
			}
			return x.writeShard(ctx, e.Keys(), held)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// popsPerEntry limits the notes that one entry of redeliverPops returns.
const popsPerEntry = 256

// redeliverPops returns the elements of unconfirmed pops to their keys, newest first, as a restored cluster would. An RDB file has
// no place for them. Pops that must not be repeated stay in effect.
func redeliverPops(e *engine.Engine, databases metadata.DatabaseSet) error {
	notes := slices.DeleteFunc(e.Keys().ListUnconfirmed(), func(u keyspace.Unconfirmed) bool {
		return !databases.Has(u.DB) || u.Receipt.Ticket().AtMostOnce
	})
	slices.Reverse(notes)
	index, term, _, _, _ := e.Durable()
	for part := range slices.Chunk(notes, popsPerEntry) {
		b := &engine.Batch{}
		for _, u := range part {
			args := command.RedeliverArgs(u.Key, []keyspace.Receipt{u.Receipt})
			b.AddWrite(command.Lookup(args[0]), u.DB, args)
		}
		if err := e.Apply(index, term, b.Seal(engine.Header{Clock: e.Clock()}), nil); err != nil {
			return fmt.Errorf("return unconfirmed jobs: %w", err)
		}
	}
	return nil
}

// writeShard writes one shard's part of some databases. A database's definitions are taken from the owner of its first slot.
func (x *extractJob) writeShard(ctx context.Context, keys *keyspace.Keyspace, databases metadata.DatabaseSet) error {
	hasDefinitions := func(db int) bool { return databases.Has(db) && keys.SlotsOf(db).State(0) == keyspace.Owned }
	feeds := slices.Clone(keys.Feeds().Definitions())
	x.result.Feeds = append(x.result.Feeds, slices.DeleteFunc(feeds, func(f keyspace.FeedDefinition) bool { return !hasDefinitions(f.DB) })...)
	x.result.Queues = x.result.Queues.Union(keys.Queues().Intersect(databases))
	if hasDefinitions(keyspace.IndexedDB) {
		for _, index := range keys.Indexes() {
			if err := x.file.Index(index.Spec); err != nil {
				return fmt.Errorf("search index %q: %w", index.Name, err)
			}
		}
	}
	return command.SaveDatabases(keys, databases, x.file, ctx.Err)
}
