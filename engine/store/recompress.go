package store

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Recompress rewrites the value files that were written without a shared dictionary, if the store has one. Metrics.RecompressibleBytes
// is their size. It returns early when ctx is done.
func (s *Store) Recompress(ctx context.Context) error {
	if err := s.usable(); err != nil {
		return err
	}
	return errors.Join(s.rewriteFiles(ctx, s.recompressibleFiles()), s.removeObsolete())
}

// recompressibleFiles returns the files that Recompress rewrites.
func (s *Store) recompressibleFiles() (files []*valueFile) {
	if s.dictionaries.current.Load() == nil || s.isHurried() {
		return nil
	}
	for _, f := range s.values.current.Load().files {
		if f.dictionaryID == notShared && !f.damaged.Load() {
			files = append(files, f)
		}
	}
	return files
}

// rewriteFiles collects some value files, the oldest first. A file may be named twice.
func (s *Store) rewriteFiles(ctx context.Context, files []*valueFile) (err error) {
	if len(files) > 0 && s.dictionaries.current.Load() != nil {
		s.hasStamps.Store(true) // or else the oldest values would seem to be the newest
	}
	files = slices.Compact(joinFiles(files, nil))
	for len(files) > 0 && err == nil {
		files, err = s.collectFirstOf(ctx, files)
	}
	return err
}

// renewDictionary replaces the current dictionary with one for a sample of the live values, or with none.
func (s *Store) renewDictionary(sample *valueSample, epoch uint64) {
	if sample.suffices() {
		s.finishTraining(s.train(sample, nil, s.yieldInCollection), epoch)
	}
	s.dictionaries.dropIfStale(epoch)
}

// rewriteWithStaleFiles rewrites the given files, and all that have a dictionary from before an epoch. It waits up to timeout
// for the changes that are still writing such files.
func (s *Store) rewriteWithStaleFiles(ctx context.Context, files []*valueFile, epoch uint64, timeout time.Duration) error {
	writersEnded := func() bool { return !s.dictionaries.hasStaleWriters(epoch) }
	for {
		isLast := writersEnded()
		if err := s.lockCommits(ctx, false); err != nil { // a writer releases its dictionary just before its files are published
			return err
		}
		for _, f := range s.values.current.Load().files {
			if s.dictionaries.isStale(f, epoch) {
				files = append(files, f)
			}
		}
		s.unlockCommits()
		if err := s.rewriteFiles(ctx, files); err != nil || isLast {
			return err
		}
		if err := pollUntil(ctx, timeout, writersEnded); err != nil {
			return err
		}
		files = nil
	}
}
