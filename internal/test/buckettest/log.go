package buckettest

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/larder-db/larder/backup"
)

type entryKey struct{ index, term uint64 }

type linkedEntry struct {
	entry  backup.Entry
	before uint64 // the term of the preceding entry
}

// Log returns the entries of a shard's archived log that a restore would find, oldest first. It follows the terms
// backward from the newest entry until the first gap. It fails if an entry is stored several times with different
// contents.
func Log(ctx context.Context, p *backup.Location, clusterID string, shard uint32) (log []backup.Entry, err error) {
	list, err := p.Log(ctx, clusterID, shard)
	if err != nil {
		return nil, err
	}
	all, pieces := map[entryKey]linkedEntry{}, map[entryKey][]backup.Entry{}
	newest := entryKey{}
	for i := range list {
		s := &list[i]
		entries, err := p.ReadLog(ctx, s)
		if err != nil {
			return nil, err
		}
		if s.Pieces > 0 {
			k := entryKey{s.First, s.Term}
			if len(pieces[k]) == s.Piece-1 {
				pieces[k] = append(pieces[k], entries[0])
			}
			if len(pieces[k]) < s.Pieces {
				continue
			}
			joined := backup.Entry{Index: s.First, Term: s.Term}
			for _, piece := range pieces[k] {
				joined.Data = append(joined.Data, piece.Data...)
			}
			entries = []backup.Entry{joined}
		}
		before := s.Before
		for _, e := range entries {
			k := entryKey{e.Index, e.Term}
			if old, ok := all[k]; ok && (!bytes.Equal(old.entry.Data, e.Data) || old.before != before) {
				return nil, fmt.Errorf("entry %d of term %d is stored twice with different contents", e.Index, e.Term)
			}
			all[k] = linkedEntry{e, before}
			if before = e.Term; k.term > newest.term || k.term == newest.term && k.index > newest.index {
				newest = k
			}
		}
	}
	for k := newest; ; {
		l, ok := all[k]
		if !ok {
			slices.Reverse(log)
			return log, nil
		}
		log = append(log, l.entry)
		k = entryKey{k.index - 1, l.before}
	}
}
