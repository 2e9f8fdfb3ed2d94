package store

import (
	"context"
	"errors"
	"fmt"
)

// stagingDirName is the subdirectory for the tables of the open replacement. Like ingestDirName, it must be on the store's file
// system.
const stagingDirName = "staging"

// ErrReplacing is returned by View while a replacement waits for the open views to be closed.
var ErrReplacing = errors.New("store: the store is about to be replaced")

// Replacement builds new contents for a store from the records of a View, typically of another replica, and replaces all existing
// contents in one version edit. Its records are invisible until Commit, and checkpoints continue while it is built. An
// uncommitted replacement leaves no files behind. It is not safe for concurrent use. The order of calls is:
//
//	Add …, Finish, Shut, Commit; or Abort at any point
type Replacement struct {
	change
	meta     Meta
	finished bool
	closed   bool

	mayBeOlder bool     // see AllowOlder
	span       Range    // whose records Commit removes; everything, unless this is a patch (patch.go)
	base       *fileSet // of the store when the patch began; nil unless this is a patch
}

// NewReplacement starts a replacement. It fails while another one is open.
func (s *Store) NewReplacement() (*Replacement, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	if err := s.withHandles(func(h *openHandles) error {
		if h.replacement {
			return errors.New("store: another replacement is open")
		}
		h.replacement = true
		return nil
	}); err != nil {
		return nil, err
	}
	r := &Replacement{change: s.newChange(s.stagingDir), span: Range{[]byte{0}, []byte{kindAbove}}}
	r.values.base, r.values.mayWriteBehind = 0, true
	if err := s.fs.MkdirAll(s.stagingDir, 0o755); err != nil {
		r.end()
		return nil, fmt.Errorf("store: %w", err)
	}
	return r, nil
}

// Add adds the next record, in the form that View.Records produces. Stored keys must be strictly ascending. The key and the value
// are copied.
func (r *Replacement) Add(stored, value []byte) error { return r.add(stored, value, 0) }

// add implements Add and AddStamped.
func (r *Replacement) add(stored, value []byte, stamp uint64) error {
	if r.closed || r.finished {
		return errors.New("store: record added to a finished replacement")
	}
	if err := checkRecord(stored, value); err != nil {
		return err
	}
	if IsKeyRecord(stored) {
		r.store.stagedKeys.Add(1)
	}
	raw, err := r.values.add(stored, value, stamp)
	if err != nil {
		return err
	}
	return r.tables.set(stored, raw)
}

// Expect announces the number of keys that will be added, so that Store.Staged can report the progress.
func (r *Replacement) Expect(keys int64) {
	r.store.stagedKeys.Store(0)
	r.store.expectedKeys.Store(keys)
}

// Staged returns the number of keys in the open replacement, and the number that it expects. The latter is 0 if it is
// unknown or no replacement is open.
func (s *Store) Staged() (keys, expected int64) { return s.stagedKeys.Load(), s.expectedKeys.Load() }

// checkRecord returns an error unless the record is a well-formed record of a key, a node or the deadline index.
func checkRecord(stored, value []byte) error {
	ok := false
	switch {
	case len(stored) == 0:
	case stored[0] == kindKeys:
		ok = wellFormed(stored) && (isNode(stored) || stored[slotSize] == tagKey)
	case stored[0] == kindDue:
		ok = len(stored) == dueSize && len(value) == 0
	}
	if !ok {
		return fmt.Errorf("%w: %x", errKey, stored[:min(len(stored), dueSize)])
	}
	return nil
}

// Finish completes and syncs the replacement's files. m is the meta record of the source store.
func (r *Replacement) Finish(m Meta) error {
	if r.closed || r.finished {
		return errors.New("store: the replacement is already finished")
	}
	if err := r.finishValues(); err != nil {
		return err
	}
	if err := r.finishTables(m, r.keptFiles()); err != nil {
		return err
	}
	r.meta, r.finished = m, true
	return nil
}

// Meta returns the meta record that was passed to Finish.
func (r *Replacement) Meta() Meta { return r.meta }

// Shut blocks new views and waits until the open ones are closed, because Commit would remove their data. If it fails, new views
// are allowed again. It also suspends garbage collection, so that Commit need not wait for a pass.
func (r *Replacement) Shut(ctx context.Context) error {
	s := r.store
	err := s.shutViews(ctx)
	if err == nil {
		s.InterruptCollection()
		if err = s.lockCommits(ctx, true); err == nil {
			s.unlockCommits()
			return nil
		}
	}
	_ = s.withHandles(func(h *openHandles) error { h.shut, h.viewsClosed = false, nil; return nil })
	s.wakeCollector()
	return err
}

// refuseIfShut returns ErrReplacing between a replacement's Shut and its end, and while a patch is open.
func (s *Store) refuseIfShut() error {
	return s.withHandles(func(h *openHandles) error {
		if h.shut || h.patch {
			return ErrReplacing
		}
		return nil
	})
}

// shutViews blocks new views, and waits until all open views are closed or ctx is done.
func (s *Store) shutViews(ctx context.Context) error {
	for {
		var closed chan struct{}
		_ = s.withHandles(func(h *openHandles) error {
			h.shut = true
			if h.views > 0 {
				closed = make(chan struct{})
				h.viewsClosed = closed
			}
			return nil
		})
		if closed == nil {
			return nil
		}
		select {
		case <-closed:
		case <-ctx.Done():
			return fmt.Errorf("store: wait for the open views: %w", context.Cause(ctx))
		}
	}
}

// Commit replaces the store's contents. It must follow Finish and Shut. If it returns nil, the new contents are durable, and no
// old record is visible. If it fails, the store is unchanged, unless Options.Fatal was called. It closes the replacement in
// either case.
func (r *Replacement) Commit() error {
	if r.closed {
		return errors.New("store: the replacement is closed")
	}
	err := r.commit()
	if err != nil {
		return errors.Join(err, r.Abort())
	}
	r.end()
	return nil
}

func (r *Replacement) commit() error {
	s := r.store
	if err := s.usable(); err != nil {
		return err
	}
	if !r.finished {
		return errors.New("store: the replacement is not finished")
	}
	if old, ok := s.Meta(); ok && r.meta.Index < old.Index && !r.mayBeOlder {
		return fmt.Errorf("store: replacement at index %d, the store has %d", r.meta.Index, old.Index)
	}
	if err := s.withHandles(func(h *openHandles) error {
		if !h.shut || h.views > 0 || h.checkpoint {
			return fmt.Errorf("store: replace: %d views are open, a checkpoint: %t", h.views, h.checkpoint)
		}
		return nil
	}); err != nil {
		return err
	}
	if err := s.lockCommits(context.Background(), true); err != nil {
		return err
	}
	defer s.unlockCommits()
	if err := r.checkBase(); err != nil {
		return err
	}
	if err := s.lowerFloor(r.meta.Index); err != nil {
		return err
	}
	s.locations.beginChange()
	defer s.locations.endChange()
	s.locations.removeSlots(nil)
	if err := r.apply(r.keptFiles(), func(paths []string) error { return s.ingestReplacement(r, paths) }); err != nil {
		return err
	}
	s.collector.surveyCredit.Add(int64(len(r.keptFiles())))
	return s.publishMeta(r.meta)
}

// Abort closes the replacement and removes its files. It does nothing after Commit, so it may be deferred.
func (r *Replacement) Abort() error {
	if r.closed {
		return nil
	}
	err := r.discard()
	r.end()
	return err
}

// end marks the replacement as closed, and allows views and garbage collection again.
func (r *Replacement) end() {
	r.closed = true
	r.Expect(0)
	if r.base != nil {
		r.base.release()
	}
	_ = r.store.withHandles(func(h *openHandles) error { h.replacement, h.patch, h.shut = false, false, false; return nil })
	r.store.wakeCollector()
}
