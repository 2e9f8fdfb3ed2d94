package store

import (
	"bytes"
	"context"
	"fmt"
)

// reclaimTables is how many tables of the lowest level Reclaim rewrites at a time: so much room it needs on the disk.
const reclaimTables = 4

// Reclaim rewrites what deletions have left behind in value files and tables, so that the space of records that are gone comes back, part by part.
// It takes as long as reading and writing the whole store, shares the turn with the other compactions, and ends early with
// ctx.
func (s *Store) Reclaim(ctx context.Context) error { return s.ReclaimTo(ctx, 0) }

// ReclaimTo is Reclaim, but leaves up to the given share of garbage in value files. The last garbage costs the most copying.
func (s *Store) ReclaimTo(ctx context.Context, garbageShare float64) error {
	if err := s.usable(); err != nil {
		return err
	}
	if err := s.CollectGarbage(ctx, garbageShare); err != nil {
		return err
	}
	cuts, err := s.cuts()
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

// cuts are stored keys, ascending, between which the lowest level has reclaimTables tables each.
func (s *Store) cuts() (keys [][]byte, err error) {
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
