// Package replica maintains the search indexes of one replica of a shard, and answers queries from them.
//
// Apply only queues the names of changed keys. A goroutine, the indexer, reads their current values and updates the
// indexes. Updating a key is idempotent, so neither the order nor the number of its changes matters.
//
// Invariants:
//
//   - A query starts only after the indexer has processed every notification that preceded it, and has scanned the slots
//     that the shard serves.
//   - The indexes on disk record a log index up to which they reflect all changes. A checkpoint flushes them first, so
//     the replay after a restart repeats all other changes. If that does not hold at startup, they are rebuilt.
//   - No failure of an index stops the shard. Writes and checkpoints wait for the indexer only for a limited time.
//
// A shard without indexes has no database, and its indexer sleeps.
package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/index"
)

// Options configures a Replica.
type Options struct {
	Engine *engine.Engine
	Store  index.Options
	// LastIndex is the index of the last entry in the replica's log.
	LastIndex uint64
	// Resume is called when HoldsWrites no longer applies.
	Resume func()
	// DiskFull reports whether the disk has no room for building an index.
	DiskFull func() bool
	// BuildStep, if set, is called after each key that a scan indexes. CompactionStep, if set, replaces Store.Yield. Both may sleep,
	// unless awaited reports that queries or writes are waiting for the indexer.
	BuildStep, CompactionStep func(awaited bool)
}

// Replica is the search indexes of one replica. Its methods are safe for concurrent use.
type Replica struct {
	options Options
	keys    *keyspace.Keyspace
	queue   queue

	store        atomic.Pointer[index.Store] // nil if there are no indexes, or after a failure
	indexed      atomic.Uint64               // the number of notifications that the store reflects
	diskBytes    atomic.Int64
	garbageBytes atomic.Int64
	work         atomic.Int64  // see WorkSinceCheckpoint
	term         atomic.Uint64 // at least that of every entry that the indexes reflect
	held         atomic.Bool   // HoldsWrites has returned true since the last call of Resume
	waiters      atomic.Int32
	// lastProgress is when the indexer last committed a batch or began a round, relative to opened.
	lastProgress atomic.Int64
	opened       time.Time
	// unverified is the last entry that the indexes reflected at startup, until the replay has reached it. Only
	// BeforeApply uses it.
	unverified uint64

	flushes chan flushRequest
	reopens chan chan error // see reopenStore
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu struct {
		lock.Leaf
		progressed chan struct{} // closed at the indexer's next progress; nil if no goroutine waits
		failure    error         // why there is no store
	}
}

// flushRequest asks the indexer to make the indexes durable for a checkpoint.
type flushRequest struct {
	ctx        context.Context
	checkpoint uint64
	done       chan error
}

const (
	// stallTimeout is how long writes wait for an indexer that makes no progress.
	stallTimeout = 5 * time.Second
	// maxApplyDelay is how long one entry waits for the indexer. Apply may run on an event loop.
	maxApplyDelay = 250 * time.Millisecond
	// flushTimeout is how long a checkpoint waits for the indexes.
	flushTimeout = 20 * time.Second
	// closeTimeout is how long Close waits for the final flush.
	closeTimeout = 2 * time.Second
)

// Open opens the indexes of a replica whose engine has not applied any entry yet. Indexes that are missing, damaged or
// out of date are rebuilt in the background.
func Open(o Options) *Replica {
	r := &Replica{options: o, keys: o.Engine.Keys(), opened: time.Now(), flushes: make(chan flushRequest), reopens: make(chan chan error)}
	r.ctx, r.stop = context.WithCancel(context.Background())
	if o.CompactionStep != nil {
		r.options.Store.Yield = func() { o.CompactionStep(r.delaysWrites()) }
	}
	r.queue.wake = make(chan struct{}, 1)
	r.queue.setDefinitions(r.keys.SetIndexListener(&r.queue))
	r.queue.record(keyspace.Installed, func() {}) // queries wait for the first round
	x := &indexer{Replica: r}
	x.openExisting()
	r.running.Go(x.run)
	return r
}

// Close stops the indexer, and ends all queries. No entry may be applied afterwards.
func (r *Replica) Close() {
	r.stop()
	r.running.Wait()
}

// progressed returns a channel that is closed at the indexer's next progress.
func (r *Replica) progressed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.progressed == nil {
		r.mu.progressed = make(chan struct{})
	}
	return r.mu.progressed
}

// reportProgress wakes the goroutines that wait for the indexer, and the writes that are held back.
func (r *Replica) reportProgress() {
	r.lastProgress.Store(int64(time.Since(r.opened)))
	r.mu.Lock()
	waiting := r.mu.progressed
	r.mu.progressed = nil
	r.mu.Unlock()
	if waiting != nil {
		close(waiting)
	}
	if r.queue.backlog.Load() <= holdBacklog && r.held.Swap(false) {
		r.options.Resume()
	}
}

// lags reports whether the backlog exceeds limit, and waiting for the indexer would help.
func (r *Replica) lags(limit int64) bool {
	return r.queue.backlog.Load() > limit && !r.stalled()
}

// delaysWrites reports whether writes are held back for the indexer, or soon will be.
func (r *Replica) delaysWrites() bool { return r.queue.backlog.Load() > holdBacklog/2 }

// HoldsWrites reports whether the shard's leader should hold back writes, because the indexer is behind.
func (r *Replica) HoldsWrites() bool {
	if !r.lags(holdBacklog) {
		return false
	}
	r.held.Store(true)
	return r.queue.backlog.Load() > holdBacklog // otherwise the indexer may have missed the flag
}

// BeforeApply must be called before each log entry is applied. It waits, for at most maxApplyDelay, while the indexer is
// far behind. That slows down followers, the replay of the log, and the deletion of expired and evicted keys.
func (r *Replica) BeforeApply(entry, term uint64) {
	if r.unverified != 0 {
		r.verifyLog(entry, term)
	}
	if r.term.Load() < term {
		r.term.Store(term)
	}
	if !r.lags(waitBacklog) {
		return
	}
	timeout := time.NewTimer(maxApplyDelay)
	defer timeout.Stop()
	for progressed := r.progressed(); r.lags(waitBacklog); progressed = r.progressed() {
		select {
		case <-progressed:
		case <-timeout.C:
			return
		}
	}
}

// verifyLog rebuilds the indexes if the entries that they reflect have been replaced. That happens only if a quorum has
// lost them, in a power failure with appendfsync everysec or no. Their replacements have a later term.
func (r *Replica) verifyLog(entry, term uint64) {
	switch {
	case r.options.Engine.AppliedIndex() >= r.unverified:
	case entry > r.unverified || term > r.term.Load():
		r.options.Store.Logger.Warn("rebuilding the search indexes", "directory", r.options.Store.Dir, "reason", errLostWrites)
		r.queue.AllChanged(keyspace.Installed)
	default:
		return
	}
	r.unverified = 0
}

var errLostWrites = errors.New("they reflect writes that the log has lost")

// BeforeCheckpoint makes the changes of all applied entries durable in the indexes, before the checkpoint at the given
// log index truncates them. If it fails, the checkpoint may proceed, but a restart before the next one rebuilds the
// indexes.
func (r *Replica) BeforeCheckpoint(ctx context.Context, checkpoint uint64) error {
	if r.store.Load() == nil && len(r.queue.definitions()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	req := flushRequest{ctx, checkpoint, make(chan error, 1)}
	select {
	case r.flushes <- req:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-req.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// maxRecoveryTime limits how long after Open Recovering can be true.
const maxRecoveryTime = 5 * time.Second

// Recovering reports whether the indexer is still busy with the entries that a restart has replayed.
func (r *Replica) Recovering() bool {
	return r.queue.backlog.Load() > 0 && time.Since(r.opened) < maxRecoveryTime
}

// WorkSinceCheckpoint returns the time that the indexer has spent on changed keys since the last BeforeCheckpoint.
func (r *Replica) WorkSinceCheckpoint() time.Duration { return time.Duration(r.work.Load()) }

// Definitions returns the definitions of indexes as of the last applied entry, sorted by name.
func (r *Replica) Definitions() []keyspace.IndexDefinition { return r.queue.definitions() }

// Aliases returns the index of each alias, as of the last applied entry. The caller must not modify the map.
func (r *Replica) Aliases() map[string]string {
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	return r.queue.mu.aliases
}

// Usage describes the resources of a replica's indexes.
type Usage struct {
	Indexes, Building int // Building counts the indexes that cannot answer queries yet
	Docs, Failures    int64
	HeapBytes         int64 // without the caches, which all replicas of a node share
	DiskBytes         int64
	Backlog           int64 // approximate number of changed keys that have not been indexed yet
}

// DiskBytes returns the size of the indexes on disk.
func (r *Replica) DiskBytes() int64 { return r.diskBytes.Load() }

// GarbageBytes estimates the part of DiskBytes that belongs to removed documents. The indexes free it by themselves.
func (r *Replica) GarbageBytes() int64 { return r.garbageBytes.Load() }

func (r *Replica) setDiskUsage(u index.DiskUsage) {
	r.diskBytes.Store(u.Bytes)
	r.garbageBytes.Store(u.Garbage)
}

// Usage returns the current usage.
func (r *Replica) Usage() Usage {
	backlog := r.queue.backlog.Load()
	u := Usage{DiskBytes: r.diskBytes.Load(), HeapBytes: backlog, Backlog: backlog / keyOverhead}
	ready := 0
	if s := r.store.Load(); s != nil {
		u.HeapBytes += s.CacheBytes()
		for _, x := range s.Indexes() {
			u.Docs, u.Failures, u.HeapBytes = u.Docs+x.VisibleDocs(), u.Failures+x.Failures, u.HeapBytes+x.Bytes()
			if x.Missing == 0 {
				ready++
			}
		}
	}
	u.Indexes = len(r.queue.definitions()) // the store lacks new indexes, and does not exist after a failure
	u.Building = max(u.Indexes-ready, 0)
	return u
}

// Building reports whether an index cannot answer queries yet. It does not wait for the disk.
func (r *Replica) Building() bool {
	missing := len(r.queue.definitions())
	if s := r.store.Load(); s != nil {
		for _, x := range s.Indexes() {
			if x.Missing == 0 {
				missing--
			}
		}
	}
	return missing > 0
}

// ErrNoIndex is returned for a name that has no definition on the shard.
var ErrNoIndex = errors.New("no such index")

// readiness is how far the scans of an index have come.
type readiness uint8

const (
	unbuilt readiness = iota
	built             // it has all documents, but a refresh may be in progress
	refreshed
)

func readinessOf(x *index.Index) readiness {
	switch {
	case x.Missing > 0:
		return unbuilt
	case x.Refresh != nil:
		return built
	}
	return refreshed
}

// awaitView returns a view that reflects all changes so far, and the named index in it, once that has the given
// readiness. The caller must release the view.
func (r *Replica) awaitView(name string, want readiness, b *budget.Budget) (*index.View, *index.Index, error) {
	for {
		exposures, err := r.keys.AwaitUndoWith(b.Await)
		if err != nil {
			return nil, nil, fmt.Errorf("%w: the shard is undoing a script", err)
		}
		v, x, err := r.awaitIndexer(name, want, b)
		if err != nil || r.keys.Exposures() == exposures {
			return v, x, err
		}
		v.Release() // the indexer may have read the writes of a stopped script
	}
}

// awaitIndexer is awaitView without regard to stopped scripts.
func (r *Replica) awaitIndexer(name string, want readiness, b *budget.Budget) (*index.View, *index.Index, error) {
	needed := r.queue.sequence.Load()
	v, x, err := r.currentView(name, needed, want)
	if v != nil || err != nil {
		return v, x, err
	}
	r.waiters.Add(1)
	defer r.waiters.Add(-1)
	var timeout <-chan time.Time
	if deadline := b.Deadline(); !deadline.IsZero() {
		timeout = time.After(time.Until(deadline))
	}
	for {
		progressed := r.progressed()
		if v, x, err = r.currentView(name, needed, want); v != nil || err != nil {
			return v, x, err
		}
		select {
		case <-progressed:
		case <-r.ctx.Done():
			return nil, nil, index.ErrClosed
		case <-b.Cancelled():
			return nil, nil, index.ErrClosed
		case <-b.Abandoned():
			return nil, nil, budget.ErrTimeout
		case <-timeout:
			if x == nil {
				return nil, nil, fmt.Errorf("%w: the index has not caught up with the writes", budget.ErrTimeout)
			}
			return nil, nil, fmt.Errorf("%w: the index is being built, and is %.0f%% complete; poll FT.INFO until indexing is 0",
				budget.ErrTimeout, 100*builtFraction(x))
		}
	}
}

func builtFraction(x *index.Index) float64 {
	left := x.Missing
	if x.Refresh != nil {
		left = max(left, keyspace.SlotCount-x.Refresh.Slot)
	}
	return 1 - float64(left)/keyspace.SlotCount
}

// currentView is one attempt of awaitIndexer. If it returns neither a view nor an error, the caller must wait; the index
// may then be set.
func (r *Replica) currentView(name string, needed uint64, want readiness) (*index.View, *index.Index, error) {
	d := findDefinition(r.queue.definitions(), name)
	if d == nil {
		return nil, nil, ErrNoIndex
	}
	if r.indexed.Load() < needed {
		return nil, nil, nil
	}
	s := r.store.Load()
	if s == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.mu.failure != nil {
			return nil, nil, fmt.Errorf("the index is unavailable, and will be rebuilt: %w", r.mu.failure)
		}
		return nil, nil, nil
	}
	v, err := s.View()
	if err != nil {
		return nil, nil, nil // the indexer is replacing the store
	}
	x := v.Index(name)
	if x != nil && readinessOf(x) >= want {
		return v, x, nil
	}
	v.Release()
	if x == nil {
		return nil, nil, checkDefinition(d)
	}
	return nil, x, nil
}

// Info describes one index on one shard.
type Info struct {
	Spec string
	index.Stats
	Built                float64 // the fraction of the slots that have been scanned
	HeapBytes, DiskBytes int64
	Lags                 bool // the counters miss recent writes
}

// maxInfoWait is how long Info waits for the indexer before it reports older counters.
const maxInfoWait = 5 * time.Second

// Info describes an index. Like a query, it waits for the indexer to process all earlier changes, but not for scans.
func (r *Replica) Info(name string, cancel <-chan struct{}) (Info, error) {
	d := findDefinition(r.queue.definitions(), name)
	if d == nil {
		return Info{}, ErrNoIndex
	}
	v, x, err := r.awaitView(name, unbuilt, budget.New(nil, time.Now().Add(maxInfoWait), cancel))
	lags := errors.Is(err, budget.ErrTimeout)
	if lags {
		if v, x, err = r.currentView(name, 0, unbuilt); v == nil && err == nil {
			return Info{Spec: d.Spec, Lags: true}, nil
		}
	}
	if errors.Is(err, ErrNoIndex) {
		return Info{}, err
	} else if err != nil {
		return Info{Spec: d.Spec, Stats: index.Stats{LastError: err.Error()}}, nil
	}
	defer v.Release()
	if err := v.Enter(); err != nil {
		return Info{}, err
	}
	defer v.Leave()
	disk, err := v.DiskBytes(x)
	stats := x.Stats
	stats.Docs = x.VisibleDocs()
	return Info{Spec: x.Spec, Stats: stats, Built: builtFraction(x), HeapBytes: x.Bytes(), DiskBytes: disk, Lags: lags}, err
}
