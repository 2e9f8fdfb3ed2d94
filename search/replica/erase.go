package replica

import (
	"context"
	"errors"

	"github.com/larder-db/larder/search/index"
)

// Erase removes the records of the documents that were deleted or changed before the call from the files of the indexes.
// It reopens their database twice, which ends the queries and cursors that are using it: first to release their views,
// and then to replace Pebble's MANIFEST, which may name deleted words and tags.
func (r *Replica) Erase(ctx context.Context) error {
	if err := r.reopenStore(ctx); err != nil {
		return err
	}
	if s := r.store.Load(); s != nil {
		if err := s.Erase(ctx); err != nil {
			return err
		}
	}
	return r.reopenStore(ctx)
}

// reopenStore makes the indexer process its queue and reopen the store, and waits for that.
func (r *Replica) reopenStore(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case r.reopens <- done:
		return <-done
	case <-r.ctx.Done():
		return index.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reopen is the indexer's part of reopenStore.
func (x *indexer) reopen() error {
	x.step(nil)
	s := x.store.Load()
	if s == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(x.ctx, flushTimeout)
	defer cancel()
	if err := errors.Join(x.commitProgress(s), s.Flush(ctx)); err != nil {
		return err
	}
	x.store.Store(nil)
	x.scans, x.reconciled = nil, false
	err := s.Close()
	if err == nil {
		s, err = index.Open(x.options.Store)
	}
	if err != nil {
		x.fail(err)
		return err
	}
	x.store.Store(s)
	x.reportProgress()
	return s.RemoveOldManifests()
}
