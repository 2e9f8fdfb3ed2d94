package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Recompress rewrites the value files that were written without a shared dictionary, if the store has one that shrinks them.
// It returns early when ctx is done, or when a view keeps too many of the old files on disk.
func (s *Store) Recompress(ctx context.Context) error {
	if err := s.usable(); err != nil {
		return err
	}
	err := s.recompress(ctx, 0)
	if errors.Is(err, ErrViewKeepsData) {
		err = nil
	}
	return errors.Join(err, s.removeObsolete())
}

// recompress is Recompress with the timeout of rewriteFiles.
func (s *Store) recompress(ctx context.Context, timeout time.Duration) error {
	trial := dictionaryTrial{store: s, dictionary: s.dictionaries.current.Load()}
	if trial.dictionary == nil {
		return nil
	}
	return s.rewriteFiles(ctx, s.recompressibleFiles(), timeout, func(f *valueFile) bool {
		shrinks := trial.fits(f, 1)
		if !shrinks {
			f.unsuited.Store(trial.dictionary.id)
		}
		return shrinks
	})
}

// recompressibleFiles returns the files that Recompress tries.
func (s *Store) recompressibleFiles() (files []*valueFile) {
	d := s.dictionaries.current.Load()
	if d == nil || s.isHurried() {
		return nil
	}
	for _, f := range s.values.current.Load().files {
		if f.dictionaryID == notShared && !f.damaged.Load() && f.unsuited.Load() != d.id {
			files = append(files, f)
		}
	}
	return files
}

// keepsManyObsolete reports whether views or reads keep more than two passes' worth of replaced value files on disk. Those count
// against no limit, so further copies could fill the disk.
func (s *Store) keepsManyObsolete() bool {
	_ = s.removeObsolete() // the file stays obsolete, and a later call reports the error
	current := s.values.current.Load().bytes
	return s.values.diskBytes.Load()-current > 2*s.passSize(current)
}

// rewriteFiles collects the wanted ones among some value files, the oldest first. A file may be named twice. Before each pass
// it waits up to timeout for replaced files to leave the disk, and then returns ErrViewKeepsData.
//
// A pass takes as many files as the collector would, because each adds a table that compactions must merge with all others.
func (s *Store) rewriteFiles(ctx context.Context, files []*valueFile, timeout time.Duration, wanted func(*valueFile) bool) error {
	// The collector may have taken a file, and a pass may leave some or all of its victims in place.
	isGone := func(f *valueFile) bool { return s.values.current.Load().find(f.number) == nil }
	files = slices.Compact(joinFiles(files, nil))
	var victims []*valueFile
	for {
		victims = slices.DeleteFunc(victims, isGone)
		limit := s.passSize(s.values.current.Load().bytes)
		for ; len(files) > 0 && len(victims) < maxVictims && totalSize(victims) < limit; files = files[1:] {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if f := files[0]; !isGone(f) && wanted(f) {
				victims = append(victims, f)
			}
		}
		if len(victims) == 0 {
			return nil
		}
		if err := pollUntil(ctx, timeout, func() bool { return !s.keepsManyObsolete() }); err != nil {
			return err
		}
		if s.dictionaries.current.Load() != nil {
			s.hasStamps.Store(true) // or else the oldest values would seem to be the newest
		}
		if err := s.rewriteInOnePass(ctx, victims); err != nil {
			return err
		}
	}
}

// rewriteInOnePass runs a pass over the files, unless one has been collected already. A large pass holds the commit lock only at its end.
func (s *Store) rewriteInOnePass(ctx context.Context, victims []*valueFile) (err error) {
	if err := s.lockPasses(ctx); err != nil {
		return err
	}
	defer s.unlockPasses()
	unlocked := totalSize(victims) >= s.minUnlockedPass()
	if !unlocked {
		if err := s.lockCommits(ctx, false); err != nil {
			return err
		}
		defer s.unlockCommits()
	}
	if !s.values.current.Load().containsAll(victims) {
		return nil
	}
	if i := slices.IndexFunc(victims, func(f *valueFile) bool { return f.damaged.Load() }); i >= 0 {
		return fmt.Errorf("store: %s is damaged, and cannot be rewritten", victims[i].path)
	}
	if unlocked {
		_, err = s.collectWith(ctx, victims, s.runUnlockedPass)
	} else {
		_, err = s.collect(ctx, victims)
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
		if err := s.rewriteFiles(ctx, files, timeout, func(*valueFile) bool { return true }); err != nil || isLast {
			return err
		}
		if err := pollUntil(ctx, timeout, writersEnded); err != nil {
			return err
		}
		files = nil
	}
}
