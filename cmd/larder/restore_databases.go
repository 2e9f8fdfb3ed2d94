package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/plural"
	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/recovery"
)

// restoreDatabases implements larder restore --into.
func (c *restoreCmd) restoreDatabases(ctx context.Context) (err error) {
	dialer, err := c.dialer()
	if err != nil {
		return err
	}
	load := transfer.Import{To: c.Into, Dialer: dialer, Databases: c.DB, Existing: transfer.Refuse, Progress: new(progress).printStep}
	if err := load.CheckRestorable(); err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}
	if load.Scratch, err = os.MkdirTemp(cmp.Or(c.Scratch, psync.ScratchFolder()), "larder-restore-"); err != nil {
		return fmt.Errorf("cannot create a temporary directory: %w; choose another location with --scratch", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(load.Scratch)) }()
	conf, history, plan, err := c.plan(ctx, filepath.Join(load.Scratch, "data"))
	if err != nil {
		return err
	}
	databases := keyspace.DatabasesOf(slices.Collect(maps.Keys(c.DB))...)
	if c.DryRun {
		if omitted, _ := plan.OmittedDatabases(ctx); omitted.Overlaps(databases) { // the restore does not need the settings
			return errors.New(backup.DescribeOmitted(omitted.Intersect(databases)))
		}
		fmt.Printf("It can be restored into %s. Nothing has been changed.\n", c.Into)
		return nil
	}

	begun := time.Now()
	load.Path = filepath.Join(load.Scratch, "databases.rdb")
	extraction, err := extractToFile(ctx, conf, plan, databases, load.Path)
	if err == nil {
		err = os.RemoveAll(conf.Load().Dir) // the import may need the space
	}
	if err == nil {
		err = load.CheckRestorable() // the replay may have taken hours
	}
	if err == nil {
		err = load.MarkQueues(extraction.Queues)
	}
	if err != nil {
		return fmt.Errorf("nothing was restored: %w%s", err, alternativeHint(err, plan, history))
	}
	done, err := load.RunContext(ctx)
	if partial, ok := errors.AsType[*transfer.PartialError](err); ok {
		return fmt.Errorf("%w; the restore is incomplete: fix the cause, flush the databases that it has filled, and run it again", partial.Cause)
	}
	if err != nil {
		return err
	}
	fmt.Printf("Restored %s into %s in %s.\n", plural.Of(done.Keys, "key"), c.Into, time.Since(begun).Round(time.Millisecond))
	for _, f := range extraction.Feeds {
		fmt.Printf("the streams of feed %q are ordinary keys in database %d: FEED.CREATE with ADOPT continues them\n", f.Name, c.DB[f.DB])
	}
	return reportSkipped(done)
}

// extractToFile calls recovery.ExtractDatabases for a new file.
func extractToFile(ctx context.Context, conf *config.Config, plan *backup.Plan, databases keyspace.DatabaseSet, path string) (*recovery.Extraction, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	out := bufio.NewWriter(file)
	extraction, err := recovery.ExtractDatabases(ctx, conf, plan, databases, out, errorLogger())
	if err == nil {
		err = out.Flush()
	}
	return extraction, errors.Join(err, file.Close())
}
