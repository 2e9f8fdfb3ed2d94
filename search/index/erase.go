package index

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// Erase rewrites all tables that hold records of removed documents. Records that an open view can read stay. It may run
// concurrently with the writer, and ends early if the Store closes.
func (s *Store) Erase(ctx context.Context) error {
	v, err := s.View()
	if err != nil {
		return err
	}
	err = v.Enter()
	v.Release()
	if err != nil {
		return err
	}
	defer v.Leave()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-s.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	// Compacting one table's range at a time bounds the disk space that is needed.
	from := []byte{0}
	if err := s.eachBottomTable(func(t *pebble.SSTableInfo) error {
		to := append(slices.Clip(t.Largest.UserKey), 0)
		defer func() { from = t.Largest.UserKey }()
		return s.db.Compact(ctx, from, to, false)
	}); err != nil {
		return err
	}
	if err := s.db.Compact(ctx, from, []byte{0xff, 0xff, 0xff, 0xff, 0xff}, false); err != nil {
		return err
	}
	return s.eachBottomTable(func(t *pebble.SSTableInfo) error {
		if t.Properties.SnapshotPinnedKeys == 0 && t.Properties.NumDeletions == 0 {
			return nil
		}
		return s.rewriteTable(ctx, t)
	})
}

// eachBottomTable calls visit for the current tables of the lowest level, in key order.
func (s *Store) eachBottomTable(visit func(*pebble.SSTableInfo) error) error {
	levels, err := s.db.SSTables(pebble.WithProperties())
	if err != nil {
		return err
	}
	for _, t := range levels[len(levels)-1] {
		if err := visit(&t); err != nil {
			return err
		}
	}
	return nil
}

// rewriteTable rewrites a table of the lowest level. Pebble compacts such a table only together with one above it, so a
// key within its bounds is deleted first. Its random suffix ensures that the key does not exist.
func (s *Store) rewriteTable(ctx context.Context, t *pebble.SSTableInfo) error {
	from, to := t.Smallest.UserKey, t.Largest.UserKey
	common := 0
	for common < min(len(from), len(to)) && from[common] == to[common] {
		common++
	}
	// The shortest prefix of the upper bound that sorts after the lower bound, decreased and made unique.
	key := slices.Clone(to[:min(common+1, len(to))])
	if last := len(key) - 1; common < len(from) && key[last] > 0 {
		key[last]--
		key = append(key, strings.Repeat("\xff", 16)...)
	} else {
		key = append(slices.Clone(from), strings.Repeat("\x00", 16)...)
	}
	if err := s.db.Delete(append(key, rand.Text()...), pebble.NoSync); err != nil {
		return err
	}
	return s.db.Compact(ctx, from, append(slices.Clip(to), 0), false)
}

// RemoveOldManifests deletes all but the current MANIFEST. Pebble keeps the previous one, which names the first and the
// last key of earlier tables. The caller has just opened the Store.
func (s *Store) RemoveOldManifests() error {
	fs, dir := s.options.FS, s.options.Dir
	current, err := pebble.Peek(dir, fs)
	if err != nil {
		return err
	}
	names, err := fs.List(dir)
	newest := fs.PathBase(current.ManifestFilename)
	for _, name := range names {
		if strings.HasPrefix(name, "MANIFEST-") && (len(name) < len(newest) || len(name) == len(newest) && name < newest) {
			err = errors.Join(err, fs.Remove(fs.PathJoin(dir, name)))
		}
	}
	return err
}
