package store

import (
	"bytes"
	"context"
	"fmt"
	"slices"
)

// reclaimTables is the number of tables of the lowest level that Reclaim rewrites at a time. It determines the free disk space
// that Reclaim needs.
const reclaimTables = 4

// Reclaim frees the disk space of deleted records by rewriting value files and tables, one range at a time. It takes as long as
// reading and writing the whole store, shares the concurrency limit with other compactions, and returns early when ctx is done.
// It rewrites only a few of the value files that an open view needs.
func (s *Store) Reclaim(ctx context.Context) error { return s.ReclaimTo(ctx, 0) }

// ReclaimTo is Reclaim, but leaves up to the given share of garbage in value files. The last garbage costs the most copying.
func (s *Store) ReclaimTo(ctx context.Context, garbageShare float64) error {
	if err := s.usable(); err != nil {
		return err
	}
	if err := s.collectGarbage(ctx, garbageShare, s.withoutPinned); err != nil {
		return err
	}
	cuts, err := s.reclaimBounds()
	if err != nil {
		return err
	}
	from := []byte{0}
	for _, to := range append(cuts, []byte{0xff}) {
		if err := s.compactRange(ctx, Range{from, to}); err != nil {
			return err
		}
		from = to
	}
	return nil
}

// withoutPinned drops the victims that a view would keep on disk beside their copies, once it keeps many such files.
func (s *Store) withoutPinned(victims []*valueFile) []*valueFile {
	if !s.keepsManyObsolete() || s.Metrics().OldestView == 0 {
		return victims
	}
	return slices.DeleteFunc(victims, func(f *valueFile) bool { return f.sets.Load() > 1 })
}

// reclaimBounds returns ascending stored keys that divide the lowest level into ranges of reclaimTables tables.
func (s *Store) reclaimBounds() (keys [][]byte, err error) {
	levels, err := s.db.SSTables()
	if err != nil {
		return nil, fmt.Errorf("store: list tables: %w", s.explain("list tables", err))
	}
	lowest := levels[len(levels)-1]
	for i := reclaimTables; i < len(lowest); i += reclaimTables {
		keys = append(keys, bytes.Clone(lowest[i].Smallest.UserKey))
	}
	return keys, nil
}
