package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/source"
)

const (
	batchKeys  = 256     // a batch is committed after this many keys,
	batchBytes = 1 << 20 // or at this size

	// maxUnflushedWork is the indexing time after which the memtable is flushed. A restart repeats that work.
	maxUnflushedWork = 300 * time.Millisecond

	replayPollInterval = 5 * time.Millisecond
	sizePollInterval   = 250 * time.Millisecond
	readRetryDelay     = 50 * time.Millisecond
	maxReadRetries     = 200

	// After a failure, the indexes are rebuilt at once. Each further failure within a maxRebuildDelay doubles the delay.
	minRebuildDelay = time.Second
	maxRebuildDelay = 5 * time.Minute
)

// indexer is the state of the goroutine that writes a Replica's indexes.
type indexer struct {
	*Replica
	progress    index.Progress
	definitions []keyspace.IndexDefinition // that the store has been reconciled with
	reconciled  bool
	scans       map[uint32]*scan    // by index number
	slotTable   *keyspace.SlotTable // as of the last round
	hidden      *index.Slots        // of slotTable
	values      []byte              // buffer for the values of a document
	unflushed   time.Duration

	lastFailure  time.Time
	rebuildDelay time.Duration
}

// openExisting opens the store that an earlier run has left, if it can follow the replay of the log.
func (x *indexer) openExisting() {
	o := &x.options.Store
	if _, err := o.FS.Stat(o.Dir); err != nil {
		return
	}
	s, err := index.Open(*o)
	if err == nil {
		p := s.Progress()
		checkpoint, _, _, _, _ := x.options.Engine.Durable()
		switch {
		case max(p.Complete, p.Checkpoint) < checkpoint:
			err = errors.Join(fmt.Errorf("they end at log index %d, before the checkpoint at %d", p.Complete, checkpoint), s.Close())
		case max(p.Complete, p.Newest) > max(x.options.LastIndex, checkpoint):
			err = errors.Join(errLostWrites, s.Close())
		default:
			x.progress, x.unverified = p, max(p.Complete, p.Newest)
			x.term.Store(p.Term)
			x.work.Store(int64(p.Work))
			x.queue.skipThrough.Store(p.Complete)
			// The shard forgets its damage in a restart. Another read reports it again, or finds that it has passed.
			if err = errors.Join(s.EachUnreadableKey(x.queue.retry), x.upgrade(s)); err == nil {
				x.store.Store(s)
				return
			}
			x.queue.skipThrough.Store(0)
			x.progress, x.unverified, err = index.Progress{}, 0, errors.Join(err, s.Close())
		}
	}
	o.Logger.Warn("rebuilding the search indexes", "directory", o.Dir, "reason", errors.Join(err, index.Remove(o.FS, o.Dir)))
}

// upgrade starts to bring the store of an earlier release to the current format. Queries continue meanwhile.
func (x *indexer) upgrade(s *index.Store) error {
	if !s.NeedsUpgrade() {
		return nil
	}
	b := s.Begin()
	b.Upgrade(hiddenSlots(x.keys.Slots()))
	return b.Commit(s.Progress())
}

// run is the indexer's goroutine.
func (x *indexer) run() {
	defer x.close()
	sizePoll := time.NewTicker(sizePollInterval)
	defer sizePoll.Stop()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		var flush *flushRequest
		var poll <-chan time.Time
		var failed <-chan struct{}
		s := x.store.Load()
		if s != nil {
			poll, failed = sizePoll.C, s.Failed()
		}
		select {
		case <-x.ctx.Done():
			return
		case req := <-x.flushes:
			flush = &req
		case done := <-x.reopens:
			done <- x.reopen()
		case <-poll:
			x.setDiskUsage(s.Maintain())
			continue
		case <-x.queue.wake:
		case <-timer.C:
		case <-failed:
		}
		if again := x.step(flush); again >= 0 {
			timer.Reset(again)
		}
	}
}

// step indexes the queued changes, serves flush if that is not nil, and scans some keys. It returns after how long it
// wants to run again even without changes, or a negative duration.
func (x *indexer) step(flush *flushRequest) (again time.Duration) {
	if x.options.Engine.AppliedIndex() < x.queue.skipThrough.Load() { // the keys are older than the indexes
		if flush != nil {
			flush.done <- nil
		}
		return replayPollInterval
	}
	err := x.round(flush)
	if flush != nil {
		flushErr := err
		if s := x.store.Load(); s != nil && err == nil {
			flushErr, x.unflushed = s.Flush(flush.ctx), 0
			x.setDiskUsage(s.Maintain())
		}
		flush.done <- flushErr
	}
	if err == nil {
		again, err = x.backfill()
	}
	if err != nil && x.ctx.Err() == nil {
		x.fail(err)
	}
	if x.store.Load() == nil && len(x.definitions) > 0 {
		return max(x.rebuildDelay-time.Since(x.lastFailure), 0)
	}
	return again
}

// round brings the indexes up to date with the queue.
func (x *indexer) round(flush *flushRequest) error {
	if err := x.ctx.Err(); err != nil { // an interrupted round has dropped its changes, which this one would record as complete
		return err
	}
	begun := time.Now()
	x.lastProgress.Store(int64(begun.Sub(x.opened)))
	x.keys.RLock()
	applied := x.options.Engine.AppliedIndex() // read first, and between entries: its changes are in the queue
	x.limitProgress(x.queue.rewoundTo.Swap(nil))
	x.keys.RUnlock()
	c := x.queue.take()
	defer func() {
		x.queue.backlog.Add(-c.bytes)
		x.reportProgress()
	}()
	s, err := x.prepareStore(&c)
	if s == nil {
		x.indexed.Store(c.sequence)
		return err
	}
	b := s.Begin()
	if err := x.reconcile(b, &c); err != nil {
		return err
	}
	if err := x.followSlots(b, &c); err != nil {
		return err
	}
	for keys := range slices.Chunk(c.keys, batchKeys) {
		if b, err = x.update(b, nil, keys); err != nil {
			return err
		}
		if len(c.keys) > batchKeys {
			if b, err = x.commit(b); err != nil {
				return err
			}
			for _, key := range keys {
				c.bytes -= int64(len(key) + keyOverhead)
				x.queue.backlog.Add(-int64(len(key) + keyOverhead))
			}
			x.reportProgress()
		}
	}
	x.progress.Complete = applied
	if c.all {
		x.progress.Newest = 0
	}
	if flush != nil {
		x.progress.Checkpoint = flush.checkpoint
		x.work.Store(0)
	}
	if !b.Empty() || flush != nil || len(c.keys) > batchKeys {
		if _, err := x.commit(b); err != nil {
			return err
		}
	}
	if err := x.startScans(s, &c); err != nil {
		return err
	}
	x.indexed.Store(c.sequence)
	if flush == nil && len(c.keys) > 0 {
		x.work.Add(int64(time.Since(begun)))
	}
	if x.unflushed += time.Since(begun); x.unflushed > maxUnflushedWork && len(c.keys) > 0 {
		x.unflushed = 0
		return errors.Join(x.commitProgress(s), s.StartFlush())
	}
	return s.Err()
}

// commitProgress stores the progress, which rounds without an effect have left in memory.
func (x *indexer) commitProgress(s *index.Store) error {
	if s.Progress().Complete == x.progress.Complete {
		return nil
	}
	_, err := x.commit(s.Begin())
	return err
}

// prepareStore returns the store for a round, or nil if there is nothing to index. It creates the store with the first
// definition, and removes it with the last.
func (x *indexer) prepareStore(c *changes) (*index.Store, error) {
	x.reconciled = x.reconciled && slices.Equal(x.definitions, c.definitions)
	x.definitions = c.definitions
	o := &x.options.Store
	if s := x.store.Load(); s != nil && len(c.definitions) > 0 {
		return s, nil
	} else if s != nil {
		return nil, x.removeStore()
	}
	if len(c.definitions) == 0 || time.Since(x.lastFailure) < x.rebuildDelay {
		return nil, nil
	}
	if err := index.Remove(o.FS, o.Dir); err != nil {
		return nil, err
	}
	s, err := index.Open(*o)
	if err != nil {
		return nil, err
	}
	if !c.needsKeys() {
		c.keys = nil // the scans find them
	}
	x.progress, x.reconciled = index.Progress{}, false
	x.store.Store(s)
	x.setFailure(nil)
	return s, nil
}

func (x *indexer) setFailure(err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.failure = err
}

// removeStore closes and deletes the store, if there is one.
func (x *indexer) removeStore() error {
	x.scans = nil
	x.setDiskUsage(index.DiskUsage{})
	if s := x.store.Swap(nil); s != nil {
		_ = s.Close() // its contents no longer matter
	}
	return index.Remove(x.options.Store.FS, x.options.Store.Dir)
}

// fail gives up the store after an error, and schedules the rebuild.
func (x *indexer) fail(err error) {
	if time.Since(x.lastFailure) > 2*maxRebuildDelay {
		x.rebuildDelay = 0
	} else {
		x.rebuildDelay = backoff.Next(x.rebuildDelay, minRebuildDelay, maxRebuildDelay)
		x.setFailure(err)
	}
	x.lastFailure = time.Now()
	o := &x.options.Store
	o.Logger.Error("the search indexes have failed, and will be rebuilt from the data", "directory", o.Dir, "delay", x.rebuildDelay,
		"error", errors.Join(err, x.removeStore()))
	x.reportProgress()
}

// close flushes and closes the store. Changes that remain are repeated by the next start.
func (x *indexer) close() {
	s := x.store.Swap(nil)
	if s == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if err := errors.Join(s.Flush(ctx), s.Close()); err != nil {
		x.options.Store.Logger.Warn("the search indexes were not closed cleanly", "directory", x.options.Store.Dir, "error", err)
	}
}

// checkDefinition returns an error if this release cannot build an index.
func checkDefinition(d *keyspace.IndexDefinition) error {
	if _, err := schema.Decode([]byte(d.Spec)); err != nil {
		return fmt.Errorf("this node cannot read the definition of the index; upgrade it, or drop the index: %w", err)
	}
	return nil
}

// reconcile makes the store's indexes those of the definitions. An index that is ahead of its definition stays: the replay
// of the log is about to repeat its FT.ALTER.
func (x *indexer) reconcile(b *index.Batch, c *changes) error {
	if x.reconciled && !c.all && !c.patched && len(c.created) == 0 {
		return nil
	}
	x.reconciled, x.scans, c.altered = true, nil, map[string]bool{}
	for i, old := range slices.Backward(slices.Clone(b.Indexes())) {
		var err error
		switch d := findDefinition(c.definitions, old.Name); {
		case d == nil || c.all || c.created[d.Name] || c.patched && old.Failures > 0: // damage counts as a failure
			err = b.Drop(i)
		case d.Spec == old.Spec || schema.Extends(old.Spec, d.Spec):
		case schema.Extends(d.Spec, old.Spec) && checkDefinition(d) == nil:
			c.altered[d.Name], err = true, b.Alter(i, d.Spec)
		default:
			err = b.Drop(i)
		}
		if err != nil {
			return err
		}
	}
	for _, d := range c.definitions {
		if _, exists := index.Find(b.Indexes(), d.Name); !exists && checkDefinition(&d) == nil {
			if err := b.Create(d.Name, d.Spec); err != nil {
				return err
			}
		}
	}
	return nil
}

// limitProgress keeps a restart from skipping the entries after a rewind, since which the indexer may have read older values.
func (x *indexer) limitProgress(rewoundTo *uint64) {
	if rewoundTo != nil {
		x.progress.Complete = min(x.progress.Complete, *rewoundTo)
	}
}

// commit commits a batch, and returns the next one.
func (x *indexer) commit(b *index.Batch) (*index.Batch, error) {
	s := x.store.Load()
	x.progress.Newest = max(x.progress.Newest, x.queue.newest.Load()) // read after the keys
	if x.options.Engine.CheckIntact() != nil || x.keys.IsExposed() {
		// The keys reflect a part of an entry, whose replay may change fewer of them. A restart must then rebuild the indexes.
		x.progress.Newest = math.MaxUint64
	}
	x.limitProgress(x.queue.rewoundTo.Load())
	x.progress.Term, x.progress.Work = x.term.Load(), x.WorkSinceCheckpoint()
	if err := b.Commit(x.progress); err != nil {
		return nil, err
	}
	return s.Begin(), s.Throttle(x.ctx)
}

// update reads distinct keys and updates the indexes that cover them, or only the one at position *only. It commits the
// batch whenever that is full, and returns the one in progress.
func (x *indexer) update(b *index.Batch, only *int, names []string) (_ *index.Batch, err error) {
	keys := make([]keyspace.Key, len(names))
	for i, name := range names {
		keys[i] = keyspace.Key{DB: keyspace.IndexedDB, Key: []byte(name)}
	}
	for window := range slices.Chunk(keys, x.keys.FetchWindow()) {
		if len(window) > 1 && !x.keys.AllWarm() {
			x.keys.Prefetch(window)
		}
		for _, k := range window {
			if only != nil {
				x.paceScan()
			}
			for i, ix := range b.Indexes() {
				if only != nil && *only != i || !ix.Def.Covers(k.Key) {
					continue
				}
				if b, err = x.updateKey(b, i, k.Key); err != nil {
					return nil, err
				}
			}
		}
	}
	return b, x.ctx.Err()
}

// updateKey is update for one key and one index. A read of the keyspace is retried, because it fails while a snapshot is
// installed.
func (x *indexer) updateKey(b *index.Batch, i int, key []byte) (_ *index.Batch, err error) {
	def := b.Indexes()[i].Def
	var fields *source.Fields
	visit := func(d *source.Document) error {
		if d.IsFor(def) {
			fields = d.Fields(def)
			x.values = fields.MoveTo(x.values[:0])
		}
		return nil
	}
	err = x.retry(func() error {
		if fields = nil; x.hidden == nil || !x.hidden.Has(int(keyspace.Slot(key))) {
			return source.Read(x.keys, key, 0, false, nil, visit)
		}
		complete, err := source.ReadImporting(x.keys, key, visit)
		if !complete {
			fields = nil
		}
		return err
	})
	if isDamage(err) { // the key gets a placeholder; a repair rebuilds the index
		fields, err = source.Unreadable(def), nil
	}
	if fields != nil && def.Temporary {
		x.NoteUse(def.Name)
	}
	if err == nil {
		err = errors.Join(b.Update(i, key, fields), x.ctx.Err())
	}
	if cap(x.values) > batchBytes {
		x.values = nil
	}
	if err != nil || b.Bytes() < batchBytes {
		return b, err
	}
	defer x.reportProgress()
	return x.commit(b)
}

// retry calls read until it succeeds or meets damage, at most maxReadRetries times.
func (x *indexer) retry(read func() error) error {
	for attempt := 1; ; attempt++ {
		err := read()
		if err == nil || isDamage(err) || attempt == maxReadRetries {
			return err
		}
		select {
		case <-time.After(readRetryDelay):
		case <-x.ctx.Done():
			return x.ctx.Err()
		}
	}
}

// isDamage reports whether an error concerns only the key that was read, and lasts until that is repaired or removed.
func isDamage(err error) bool { return errors.Is(err, store.ErrCorrupt) || keyspace.MayBeHollow(err) }
