package keyspace

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/cpus"
)

// Fills run in batches on a pool of workers. A batch costs one goroutine switch, one iterator, and one acquisition of
// the exclusive lock. Two moving averages determine the batch size and the number of workers:
//
//   - The time per key. Reads from the page cache are CPU-bound, so they go in large batches to at most one worker per
//     CPU. Reads from the disk go in small batches to many workers, so that the disk's queue stays full.
//   - The size of a record. It limits the workers and the read-ahead of sessions, so that the values in flight take
//     little memory.
//
// With direct I/O, the reads of a batch are concurrent, so a few workers take large batches whatever the time per key.

const (
	// DefaultFillWorkers is the default of Options.Workers.
	DefaultFillWorkers = 64
	maxIdleFillWorkers = 4

	maxBatchKeys = 64
	// batchDuration is the time that a batch should take.
	batchDuration = 500 * time.Microsecond
	// minDiskLatency is the time per key from which reads are presumed to wait for the disk.
	minDiskLatency = 40 * time.Microsecond
	// maxBytesInFlight bounds the records that all workers read at a time, unless there are only minFillWorkers.
	maxBytesInFlight = 4 << 20
	minFillWorkers   = 2
	// minDirectReads is the number of direct reads that the workers can have in flight, even with few CPUs.
	minDirectReads = 256

	// Limits on the read-ahead of one client.
	maxWindowKeys  = 256
	maxWindowBytes = 1 << 20
	// initialRecordSize is the estimate before any record has been read.
	initialRecordSize = 16 << 10
)

var errClosed = errors.New("the key space is closed")

// fillScheduler queues fills and runs them on workers. One fill serves all callers that wait for the same key or slot.
type fillScheduler struct {
	mu struct {
		lock.Leaf
		wake     sync.Cond // signalled to wake idle workers
		inFlight map[fillKey]*fillBatch
		queues   fillQueues
		active   int // workers that are not idle
		idle     int
		closed   bool
		stats    ColdReadStats

		waitsByCommand map[string]int64 // see BlockingReads
	}
	clock         func() time.Duration // if nil, all reads count as fast
	maxWorkers    atomic.Int64
	keyLatency    atomic.Int64 // moving average, time.Duration
	budgetWorkers atomic.Int64 // the limit on workers that follows from the budget; 0 for none
	recordSize    atomic.Int64 // moving average, bytes
	directIO      atomic.Bool  // Store.UsesDirectIO at the last request
	lastWasSlow   atomic.Bool  // the last batch took at least slowRead
	requests      atomic.Int64 // fills requested, including duplicates
	slotsResumeAt atomic.Int64 // until this time by clock, no fill loads a whole slot

	keyCost, slotCost fillCost // see ReloadTime; slotCost is 0 after a slot was too costly

	batches sync.WaitGroup // queued and running batches
	workers sync.WaitGroup
}

// fillKey identifies a fill, for deduplication.
type fillKey struct {
	space     *front.Space
	slot      uint16
	wholeSlot bool
	headOnly  bool
	hash      uint64 // 0 for a whole slot
}

// fillBatch is a worker's job: some keys, or one whole slot.
type fillBatch struct {
	entries  []coldEntry // those of one request are sorted by position
	waiters  []*fillWaiter
	queuedAt time.Duration // by fillScheduler.clock

	class         fillClass
	queued        bool // no worker has taken it yet
	prefetched    bool // a request without a waiter needs it
	dropped       bool // it was abandoned, and is not read
	sharesEntries bool // the entries of another batch may follow its own in one array
}

// fillWaiter is a caller that waits for one or more batches. fillScheduler.mu guards its fields.
type fillWaiter struct {
	batches int
	err     error
	done    func(err error)

	abandoned func() bool // see FetchOptions; may be nil
}

// waitFor registers w as a waiter of b. w is nil for a request without a waiter.
func (w *fillWaiter) waitFor(b *fillBatch) {
	if n := len(b.waiters); w == nil {
		b.prefetched = true
	} else if n == 0 || b.waiters[n-1] != w {
		b.waiters = append(b.waiters, w)
		w.batches++
	}
}

func (f *fillScheduler) init(workers int, clock func() time.Duration) {
	f.mu.wake.L = &f.mu
	f.mu.inFlight = map[fillKey]*fillBatch{}
	f.clock = clock
	f.maxWorkers.Store(int64(workers))
	f.recordSize.Store(initialRecordSize)
}

// close waits for the fills that have been started, and stops the workers.
func (f *fillScheduler) close() {
	f.mu.Lock()
	f.mu.closed = true
	f.mu.active += f.mu.idle
	f.mu.idle = 0
	f.mu.wake.Broadcast()
	f.mu.Unlock()
	f.workers.Wait()
}

func (f *fillScheduler) now() time.Duration {
	if f.clock == nil {
		return 0
	}
	return f.clock()
}

// slowRead is the duration from which a wait for a read is worth avoiding, at the price of CPU time.
const slowRead = 250 * time.Microsecond

// wasSlow reports whether a wait that began at the given time took at least slowRead. Without a clock, every wait does.
func (f *fillScheduler) wasSlow(began time.Duration) bool {
	return f.clock == nil || f.clock()-began >= slowRead
}

// ReadsAreSlow reports whether recent fills have waited for the disk. Without a clock, they all have.
func (ks *Keyspace) ReadsAreSlow() bool { return ks.fills.clock == nil || ks.fills.lastWasSlow.Load() }

// observe adds a batch's latency and record size to the moving averages. Concurrent updates may overwrite each other.
func (f *fillScheduler) observe(keys, bytes int, elapsed time.Duration) {
	f.observeLatency(keys, elapsed)
	f.observeSize(keys, bytes)
}

func (f *fillScheduler) observeSize(keys, bytes int) {
	size, sample := f.recordSize.Load(), int64(bytes/keys)
	f.recordSize.Store(max(size+(sample-size)/4, sample, 1))
}

func (f *fillScheduler) observeLatency(keys int, elapsed time.Duration) {
	f.lastWasSlow.Store(elapsed >= slowRead)
	latency := f.keyLatency.Load()
	// clamp outliers, such as a descheduled worker
	sample := min(int64(elapsed)/int64(keys), 4*max(latency, int64(minDiskLatency)))
	f.keyLatency.Store(latency + (sample-latency)/16)
}

// batchKeys returns the number of keys per batch.
func (f *fillScheduler) batchKeys() int {
	if f.directIO.Load() {
		return int(max(min(maxBatchBytes/f.recordSize.Load(), maxBatchKeys), 1))
	}
	return int(max(min(int64(batchDuration)/max(f.keyLatency.Load(), 1), maxWindowBytes/f.recordSize.Load(), maxBatchKeys), 1))
}

// setBudget limits the number of workers by the memory budget. A record's size is unknown until it has been read, so
// all workers may read large records at once.
func (f *fillScheduler) setBudget(budget int64) {
	const budgetPerWorker, minWorkers = 8 << 20, 6
	if budget > 0 {
		budget = max(budget/budgetPerWorker, minWorkers)
	}
	f.budgetWorkers.Store(budget)
}

// workerLimit returns the number of workers that may be active.
func (f *fillScheduler) workerLimit() int {
	limit := min(f.maxWorkers.Load(), max(maxBytesInFlight/f.recordSize.Load(), minFillWorkers))
	if n := f.budgetWorkers.Load(); n > 0 {
		limit = min(limit, n)
	}
	if f.directIO.Load() {
		limit = min(limit, int64(max(2*cpus.Count(), minDirectReads/f.batchKeys())))
	} else if f.keyLatency.Load() < int64(minDiskLatency) {
		limit = min(limit, int64(max(cpus.Count(), minFillWorkers)))
	}
	return int(limit)
}

// SetFillWorkers changes Options.Workers.
func (ks *Keyspace) SetFillWorkers(n int) { ks.fills.maxWorkers.Store(int64(max(n, 1))) }

// FetchWindow returns the number of keys that one client should read ahead.
func (ks *Keyspace) FetchWindow() int {
	return int(min(max(maxWindowBytes/ks.fills.recordSize.Load(), 1), maxWindowKeys))
}

// StartFetch starts loading the entries of a set into the front, and empties the set. It does not block. If done is not
// nil, it is called on an arbitrary goroutine when all fills have ended. Its error may belong to another key in the
// same batch, and entries may already be cold again.
func (ks *Keyspace) StartFetch(set *ColdSet, done func(err error)) {
	ks.startFetch(set, classFor(set, false), nil, done)
}

func (ks *Keyspace) startFetch(set *ColdSet, class fillClass, abandoned func() bool, done func(err error)) {
	entries := set.entries
	*set = ColdSet{}
	slices.SortFunc(entries, func(a, b coldEntry) int {
		order := cmp.Or(cmp.Compare(a.space.Number, b.space.Number), cmp.Compare(a.slot, b.slot), cmp.Compare(a.hash, b.hash))
		switch {
		case order != 0 || a.announced == b.announced:
			return order
		case a.announced: // of duplicates, the first is kept
			return -1
		}
		return 1
	})
	var w *fillWaiter
	if done != nil {
		w = &fillWaiter{done: done, abandoned: abandoned}
	}
	if queued, err := ks.enqueueFills(entries, class, w); !queued && done != nil {
		done(err)
	}
}

// enqueueFills divides the entries that are not already in flight into batches, and registers w with every batch that
// has one of the entries. queued reports whether there is a batch to wait for.
func (ks *Keyspace) enqueueFills(entries []coldEntry, class fillClass, w *fillWaiter) (queued bool, err error) {
	f := &ks.fills
	if len(entries) == 0 {
		return false, nil
	}
	f.requests.Add(int64(len(entries)))
	f.directIO.Store(ks.store.UsesDirectIO())
	maxKeys, limit := f.batchKeys(), f.workerLimit()
	if class == urgentFill {
		limit += urgentWorkers
	}
	batches := (len(entries) + maxKeys - 1) / maxKeys
	batchKeys := (len(entries) + batches - 1) / batches // batches of equal size
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.closed {
		return false, errClosed
	}
	var open *fillBatch
	if last := f.mu.queues.last(class); last != nil && len(last.entries)+len(entries) <= maxKeys {
		open, batchKeys = last, maxKeys // no worker has taken it yet
		if open.sharesEntries {
			open.entries = slices.Clone(open.entries)
			open.sharesEntries = false
		}
	}
	kept := 0
	for _, e := range entries {
		b := f.mu.inFlight[e.fillKey()]
		if b == nil {
			if open == nil || !open.accepts(&e, batchKeys) {
				open = &fillBatch{entries: entries[kept:kept], sharesEntries: true, queuedAt: f.now()}
				f.batches.Add(1)
				f.mu.queues.push(open, class)
				ks.addFillWorkerLocked(limit)
			}
			b, open.entries = open, append(open.entries, e) // compacts entries in place; kept never passes e
			f.mu.inFlight[e.fillKey()] = b
			kept++
		} else if f.mu.queues.promote(b, class) {
			ks.addFillWorkerLocked(limit)
		}
		w.waitFor(b)
	}
	return true, nil
}

// addFillWorkerLocked wakes or starts a worker, unless the limit is reached.
func (ks *Keyspace) addFillWorkerLocked(limit int) {
	f := &ks.fills
	if f.mu.active >= limit {
		return
	}
	if f.mu.active++; f.mu.idle > 0 {
		f.mu.idle--
		f.mu.wake.Signal()
		return
	}
	f.workers.Go(ks.runFillWorker)
}

func (ks *Keyspace) runFillWorker() {
	f := &ks.fills
	buffers := fillBufferPool.Get().(*fillBuffers)
	defer fillBufferPool.Put(buffers)
	for {
		b := ks.nextFillBatch()
		if b == nil {
			return
		}
		var err error
		if !b.dropped {
			err = ks.fillBatch(b.entries, buffers)
		}
		if f.finish(b, err) {
			runtime.Gosched() // let the waiters run on this CPU before the next batch
			ks.yieldCPU()
		}
	}
}

// nextFillBatch waits for a batch. It returns nil if the worker is to exit.
func (ks *Keyspace) nextFillBatch() *fillBatch {
	f := &ks.fills
	limit := f.workerLimit()
	f.mu.Lock()
	defer f.mu.Unlock()
	var b *fillBatch
	for b = f.takeLocked(limit); b == nil; b = f.takeLocked(limit) {
		if f.mu.active--; f.mu.closed || f.mu.idle >= maxIdleFillWorkers {
			return nil
		}
		f.mu.idle++
		f.mu.wake.Wait() // the waker counts the worker as active
		limit = f.workerLimit()
	}
	if !f.mu.queues.isEmpty() { // the limit may have risen
		ks.addFillWorkerLocked(limit)
	}
	return b
}

// takeLocked returns the next batch for an active worker, or nil if there is none or too many workers are active.
func (f *fillScheduler) takeLocked(limit int) (b *fillBatch) {
	switch {
	case f.mu.active <= limit:
		b = f.mu.queues.pop(bulkFill)
	case f.mu.active <= limit+urgentWorkers:
		b = f.mu.queues.pop(urgentFill)
	}
	if b != nil && b.isAbandoned() {
		b.dropped = true
		f.forgetLocked(b) // a later request must not wait for it
	}
	return b
}

func (f *fillScheduler) forgetLocked(b *fillBatch) {
	for i := range b.entries {
		delete(f.mu.inFlight, b.entries[i].fillKey())
	}
}

// finish notifies the waiters of a batch, and reports whether more batches are queued.
func (f *fillScheduler) finish(b *fillBatch, err error) (more bool) {
	latency := f.now() - b.queuedAt
	f.mu.Lock()
	if b.dropped {
		f.mu.stats.Abandoned += int64(len(b.entries))
	} else {
		f.mu.stats.record(b.entries, latency)
		f.forgetLocked(b)
	}
	ready := slices.DeleteFunc(b.waiters, func(w *fillWaiter) bool {
		w.err = cmp.Or(w.err, err)
		w.batches--
		return w.batches > 0
	})
	more = !f.mu.queues.isEmpty()
	f.mu.Unlock()
	for _, w := range ready {
		w.done(w.err)
	}
	f.batches.Done()
	return more
}
