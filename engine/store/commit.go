package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/varint"
)

// change is the new tables and value files of a checkpoint, a replacement or a garbage collection.
type change struct {
	store  *Store
	tables tables
	values valueWriter
}

// newChange returns a change whose tables are built in dir.
func (s *Store) newChange(dir string) change {
	return change{
		store:  s,
		tables: tables{fs: s.fs, dir: dir, size: uint64(s.options.TableSize), newWriter: s.newTableWriter, filterBits: filterBits},
		values: valueWriter{store: s, yield: s.options.Steps.Install, base: s.values.current.Load().bytes, sharing: s.newWriterSharing()},
	}
}

// finishValues syncs the value files and their directory entries.
func (c *change) finishValues() error {
	s := c.store
	if err := c.values.finish(); err != nil || len(c.values.files) == 0 {
		return err
	}
	return s.await("sync", func() error { return s.fs.syncDir(s.options.Dir) })
}

// finishTables writes the meta record and makes the tables durable. The record lists the change's value files, and those in kept.
func (c *change) finishTables(m Meta, kept []*valueFile) error {
	files := joinFiles(kept, c.values.files)
	prefix := appendDictionaryIDs(nil, files)
	switch s := c.store; {
	case s.hasStamps.Load():
		prefix = varint.Append(append(prefix, metaVersionStamps), s.values.lastNumber.Load())
	case s.hasReplacedHeads.Load():
		prefix = append(prefix, metaVersionReplacedHeads)
	default:
		prefix = append(prefix, metaVersionFinalized)
	}
	if err := c.tables.set(metaKey, appendMeta(prefix, m, files...)); err != nil {
		return err
	}
	return c.tables.finish()
}

// apply makes a finished change the state of the store, by one call of ingest. Value files that are neither the change's nor in kept
// become obsolete. The caller holds the commit lock.
func (c *change) apply(kept []*valueFile, ingest func(paths []string) error) error {
	s := c.store
	invariants.Check(len(s.commitLock) == 1, "a change is applied without the commit lock")
	before, added := s.values.current.Load().files, c.values.disown()
	s.publishSet(&fileSet{files: joinFiles(before, added), uncommitted: true})
	if err := ingest(c.tables.paths); err != nil {
		if s.failure() == nil {
			s.publish(before)
		}
		return err
	}
	c.tables.paths = nil // Pebble owns the tables now
	s.publish(joinFiles(kept, added))
	return nil
}

// discard removes the files that were not applied.
func (c *change) discard() error { return errors.Join(c.tables.discard(), c.values.discard()) }

func joinFiles(a, b []*valueFile) []*valueFile {
	files := slices.Concat(a, b)
	slices.SortFunc(files, func(f, g *valueFile) int { return cmp.Compare(f.number, g.number) })
	return files
}

// lockCommits takes the commit lock, which serializes changes of the tables and of the set of value files. Waiters get it in order of
// arrival. An urgent waiter makes a garbage collection that holds the lock run unthrottled.
func (s *Store) lockCommits(ctx context.Context, urgent bool) error {
	if urgent {
		s.collector.urgentWaiters.Add(1)
		defer s.collector.urgentWaiters.Add(-1)
	}
	select {
	case s.commitLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-s.failing:
		return fmt.Errorf("store: %w", s.failure())
	}
}

func (s *Store) unlockCommits() { <-s.commitLock }

// ingest ingests the tables, which include the meta record, atomically in one version edit.
func (s *Store) ingest(paths []string) error {
	return s.await("ingest", func() error { return s.db.Ingest(context.Background(), paths) })
}
