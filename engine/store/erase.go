package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// ErrViewKeepsData is returned by Erase if an open view still needs deleted records.
var ErrViewKeepsData = errors.New("a backup, a snapshot or a long read still uses the deleted data")

const viewPollInterval = 20 * time.Millisecond

// Erase removes from all files the records that were deleted or overwritten before the call. Unlike Reclaim it relies on
// no estimate. It waits up to viewTimeout for the views that can still read such records. If they stay open, it frees
// what it can and returns ErrViewKeepsData.
func (s *Store) Erase(ctx context.Context, viewTimeout time.Duration) error {
	if err := s.usable(); err != nil {
		return err
	}
	if err := s.awaitOlderViews(ctx, viewTimeout); err != nil {
		return errors.Join(err, s.Reclaim(ctx))
	}
	// A pass over value files leaves tables that point to the new files, so the tables come second.
	if err := s.rewriteFilesWithGarbage(ctx, viewTimeout); errors.Is(err, ErrViewKeepsData) {
		return errors.Join(err, s.Reclaim(ctx))
	} else if err != nil {
		return err
	}
	if err := s.Reclaim(ctx); err != nil {
		return err
	}
	if err := s.rewriteBottomTables(ctx); err != nil {
		return err
	}
	return s.awaitRemovals(ctx, viewTimeout)
}

// pollUntil calls done until it returns true. After the timeout it returns ErrViewKeepsData.
func pollUntil(ctx context.Context, timeout time.Duration, done func() bool) error {
	expired := time.After(timeout)
	for !done() {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-expired:
			return ErrViewKeepsData
		case <-time.After(viewPollInterval):
		}
	}
	return nil
}

// tablesByLevel returns the tables by level.
func (s *Store) tablesByLevel(options ...pebble.SSTablesOption) (levels [][]pebble.SSTableInfo, err error) {
	defer s.recovered("list tables", &err)
	levels, err = s.db.SSTables(options...)
	return levels, s.explain("list tables", err)
}

// awaitOlderViews waits until no open view predates the current tables.
func (s *Store) awaitOlderViews(ctx context.Context, timeout time.Duration) error {
	levels, err := s.tablesByLevel()
	if err != nil {
		return err
	}
	newest := uint64(0)
	for _, t := range slices.Concat(levels...) {
		newest = max(newest, uint64(t.LargestSeqNum))
	}
	return pollUntil(ctx, timeout, func() bool {
		oldest := s.Metrics().OldestView
		return oldest == 0 || oldest > newest
	})
}

// awaitRemovals waits until no obsolete value file or table is left on disk.
func (s *Store) awaitRemovals(ctx context.Context, timeout time.Duration) error {
	var valuesGone, tablesGone bool // each at some point in time; later compactions leave new ones
	return pollUntil(ctx, timeout, func() bool {
		if s.usable() != nil || s.removeObsolete() != nil {
			return false
		}
		tables := s.db.Metrics().Table
		valuesGone = valuesGone || s.Metrics().ObsoleteBytes == 0
		tablesGone = tablesGone || tables.ObsoleteCount+tables.ZombieCount == 0
		return valuesGone && tablesGone
	})
}

// filesWithGarbage returns the value files that have more records than keys point to. It adds live values to
// the sample, unless that is nil.
func (s *Store) filesWithGarbage(ctx context.Context, sample *valueSample) (files []*valueFile, err error) {
	defer s.recovered("read", &err)
	r, err := s.newSweepReader(nil, All(), sweepOptions{})
	if err != nil {
		return nil, err
	}
	defer r.close(&err)
	live := map[uint64]uint64{}
	var buffers readBuffers
	for n, more := 0, r.it.First(); more; n, more = n+1, r.it.Next() {
		head, err := r.head()
		if err != nil {
			return nil, err
		}
		live[head.File]++
		if head.File != 0 && sample.wants(uint64(head.Size)) {
			if value, err := r.value(&buffers); err == nil { // a pass reports the error, if the file must be rewritten
				sample.add(r.it.Key(), value)
			}
		}
		if n%(8*lookupsPerYield) == 0 {
			if s.options.Steps.Collection(0, false); ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
		}
	}
	for _, f := range r.files.files {
		if live[f.number] < f.records {
			files = append(files, f)
		}
	}
	return files, nil
}

// rewriteFilesWithGarbage collects every value file that has a dead record, or a shared dictionary that may have a part of one.
// It trains a new dictionary on the live values first.
func (s *Store) rewriteFilesWithGarbage(ctx context.Context, timeout time.Duration) error {
	epoch := s.dictionaries.beginEpoch()
	// A pass in progress may have copied records that have been deleted since.
	s.InterruptCollection()
	if err := s.lockPasses(ctx); err != nil {
		return err
	}
	s.unlockPasses()
	var sample *valueSample
	if s.mayShareDictionaries() {
		sample = s.newValueSample()
	}
	files, err := s.filesWithGarbage(ctx, sample)
	if err != nil {
		return err
	}
	s.renewDictionary(sample, epoch)
	if err := s.rewriteWithStaleFiles(ctx, files, epoch, timeout); err != nil {
		return err
	}
	// This includes the values that have just lost a dictionary which suited them better than the new one.
	return s.recompress(ctx, timeout)
}

// rewriteBottomTables rewrites the tables of the lowest level that hold deleted records, which happens if a view was
// open when they were written. Pebble compacts such a table only together with one above it.
func (s *Store) rewriteBottomTables(ctx context.Context) error {
	levels, err := s.tablesByLevel(pebble.WithProperties())
	if err != nil {
		return err
	}
	for _, t := range levels[len(levels)-1] {
		if !t.Virtual && t.Properties.SnapshotPinnedKeys == 0 && t.Properties.NumDeletions == 0 {
			continue
		}
		if err := s.rewriteRecord(ctx, t.Smallest.UserKey); err != nil {
			return err
		}
		end := t.Largest.UserKey
		if bytes.Equal(end, t.Smallest.UserKey) {
			end = []byte{0xff}
		}
		if err := s.await("compact", func() error { return s.db.Compact(ctx, t.Smallest.UserKey, end, false) }); err != nil {
			return err
		}
	}
	return nil
}

// rewriteRecord ingests a table that repeats the current record of a stored key, or its absence.
func (s *Store) rewriteRecord(ctx context.Context, stored []byte) (err error) {
	if err := s.lockCommits(ctx, false); err != nil {
		return err
	}
	defer s.unlockCommits()
	if err := s.refuseIfShut(); err != nil {
		return err
	}
	dir := s.options.FS.PathJoin(s.options.Dir, collectFolder)
	if err := s.fs.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	raw, found, err := s.rawRecord(stored)
	if err != nil {
		return err
	}
	c := s.newChange(dir)
	defer func() { err = errors.Join(err, c.discard()) }()
	if found {
		err = c.tables.set(stored, raw)
	} else {
		err = c.tables.remove(stored)
	}
	if err = errors.Join(err, c.tables.finish()); err != nil {
		return err
	}
	return s.ingest(c.tables.paths)
}

// rawRecord returns the inline value or the pointer of a stored key.
func (s *Store) rawRecord(stored []byte) (raw []byte, found bool, err error) {
	defer s.recovered("read", &err)
	r, err := s.newReader(nil, nil)
	if err != nil {
		return nil, false, err
	}
	defer r.close(&err)
	if !r.it.SeekGE(stored) || !bytes.Equal(r.it.Key(), stored) {
		return nil, false, nil
	}
	raw, err = r.rawValue()
	return bytes.Clone(raw), true, err
}
