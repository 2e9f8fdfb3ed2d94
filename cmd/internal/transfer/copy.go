package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/psync"
)

// copySnapshots loads the RDB snapshot of each master into the target, and then stores the offsets at which their
// replication streams start.
func (f *follower) copySnapshots(finish context.Context) error {
	loading, end := context.WithCancelCause(finish)
	defer end(nil)
	for _, m := range f.masters { // a copy is useless if the stream after it is lost
		defer context.AfterFunc(m.link.Failed(), func() { end(f.linkError()) })()
	}
	refused := func(err error) error {
		if lost := f.linkError(); lost != nil { // the link failure is the root cause
			err = lost
		}
		if errors.Is(err, ErrRefused) {
			return err
		}
		return wrapRefused(err)
	}
	parts, err := f.checkSnapshots(loading)
	if err == nil {
		err = context.Cause(loading)
	}
	if err != nil {
		return refused(err)
	}
	to, err := Connect(&f.importDialer, f.To)
	if err != nil {
		return refused(err)
	}
	defer to.Close()
	if err := f.renewClaim(to); err != nil {
		return refused(err)
	}
	for _, part := range parts {
		if err := f.claimDatabasesOf(part.survey); err != nil {
			return refused(err)
		}
		if part.target = to; f.initialStage != nil && f.stage.Alone {
			part.Existing = Replace                                        // an earlier run may have left feeds and function libraries
			part.keepsLibraries = f.claims != nil && f.Existing != Replace // those may also be another application's
		}
		if err := part.checkTarget(); err != nil {
			return err
		}
	}
	f.keysChanged = true
	var watch sync.WaitGroup
	ours := f.stage.String()
	watch.Go(func() { f.watchClaim(loading, ours, func() { end(errImportLost) }) })
	watch.Go(func() { f.watchSlots(loading, func() { end(errSlotsMoved) }) })
	for i := 0; i < len(parts) && err == nil; i++ {
		err = parts[i].load()
		f.copied.add(&parts[i].result)
		f.ownLibraries = append(f.ownLibraries, parts[i].ownLibraries()...)
		f.indexes.addFile(&parts[i].survey.search)
		f.feeds, f.fromLarder = rdb.MergeFeeds(f.feeds, parts[i].survey.feeds...), parts[i].survey.fromLarder
	}
	if err == nil {
		f.indexes.createPending(to)
		err = f.storeInitialStages(to)
	}
	if cause := context.Cause(loading); err != nil && cause != nil { // report why the copy was cancelled
		err = cause
	}
	end(nil)
	watch.Wait()
	switch {
	case errors.Is(err, errImportLost):
		f.keysChanged = false
		return fmt.Errorf("%w; %d keys had been copied", err, f.copied.Keys)
	case err != nil:
		return fmt.Errorf("%w; %d keys had been copied, and %w", err, f.copied.Keys, errCopyAgain)
	}
	for _, m := range f.masters {
		_ = m.link.File().Close() // frees the disk space
	}
	return nil
}

// claimDatabasesOf claims the databases of a snapshot that the source has begun to use since the import was planned.
func (f *follower) claimDatabasesOf(s *survey) error {
	if f.claims == nil {
		return nil
	}
	databases, err := databaseSetOf(slices.Collect(maps.Keys(s.databases))...)
	if err != nil {
		return err
	}
	return f.claims.extend(databases)
}

// linkError returns the error of the first master whose replication link has failed permanently, or nil.
func (f *follower) linkError() error {
	for _, m := range f.masters {
		if m.link.Failed().Err() != nil {
			return kindError{fmt.Errorf("%s: %w", f.displayName(m), context.Cause(m.link.Failed())), errLink}
		}
	}
	return nil
}

// checkSnapshots reads and validates the snapshot of every master, and returns an importer for each. A function library
// that several snapshots contain is assigned only to the first importer.
func (f *follower) checkSnapshots(ctx context.Context) (parts []*importer, err error) {
	var libraries []string
	for i, m := range f.masters {
		options := f.Import
		options.Scratch = f.Spool
		if options.Progress != nil && len(f.masters) > 1 {
			options.Progress = func(step string, read, size uint64, keys int64) {
				f.Progress(fmt.Sprintf("master %d of %d, %s", i+1, len(f.masters), step), read, size, keys)
			}
		}
		// The clock is 0 so that no key is skipped as expired: the source replicates a deletion when a key expires.
		part := &importer{Import: &options, ctx: ctx, now: func() int64 { return 0 }, lastReport: f.startTime}
		part.source = &source{path: f.displayName(m), size: m.link.FileSize(), open: func() (io.ReadCloser, error) { return io.NopCloser(m.link.File().Reader()), nil }}
		part.source.databases = f.Databases
		if m.layout != nil {
			part.source.ownsKey = m.ownsKey
		}
		if err := part.checkFile("copying", nil); err != nil {
			return nil, err
		}
		part.source.size = m.link.File().Size()
		// All nodes of a cluster have the same function libraries, so load each library only once.
		part.survey.libraries = slices.DeleteFunc(part.survey.libraries, func(l library) bool { return slices.Contains(libraries, l.name) })
		for _, l := range part.survey.libraries {
			libraries = append(libraries, l.name)
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// add adds the results of importing another file to r.
func (r *Imported) add(part *Imported) {
	r.Keys += part.Keys
	r.Libraries += part.Libraries
	r.Due += part.Due
	r.Empty += part.Empty
	r.Existed += part.Existed
	r.Foreign += part.Foreign
	r.Unsealed = r.Unsealed || part.Unsealed
}

// storeInitialStages records on the target that the copy is complete, and where each master's stream starts. The stage
// of slot 0 is stored last.
func (f *follower) storeInitialStages(to *Target) error {
	for _, m := range f.masters {
		m.stage = f.stage
		m.stage.Position = psync.Position{History: m.link.History(), Offset: m.link.Start()}
		m.stage.DB = streamDatabase(m.link.File().Reader())
	}
	if !to.isCluster() {
		for _, m := range f.masters[1:] {
			if err := to.storeStage(m.home, m.stage.String()); err != nil {
				return err
			}
		}
	}
	texts := map[uint16]string{}
	for _, m := range f.masters {
		texts[m.home] = m.stage.String()
	}
	err := to.storeSlotStages(func(slot uint16) string {
		if f.masterList == nil {
			return texts[0]
		}
		return texts[f.masterList.layout[slot]]
	})
	if err != nil {
		return err
	}
	return f.advanceStage(&f.masters[0].stage, nil)
}

// loadStages reads the stage that an earlier run stored for each master. It fails if the source's slot layout has
// changed since then.
func (f *follower) loadStages() error {
	was, is := layoutTag(f.stage.Source), ""
	if f.masterList != nil {
		is = f.masterList.layout.tag()
	}
	switch {
	case was == is:
	case f.sourceErr != nil:
		return kindError{f.sourceErr, errLink}
	default:
		return fmt.Errorf("%s: %w since the import began, or this is a different cluster; %w", f.Path, errSlotsMoved, errStartOver)
	}
	f.masters[0].stage = f.stage
	for _, m := range f.masters[1:] {
		s, err := f.target.slotStage(m.home)
		if err != nil {
			return err
		}
		if s == nil || s.Copies() {
			return errImportLost
		}
		m.stage = *s
	}
	return nil
}
