// Package workers runs jobs that may wait for the disk or take long, off the event loops.
//
// Invariants:
//
//   - A pool runs at most as many jobs at a time as it has slots.
//   - Starting a job never blocks the caller, so an event loop may do it.
//   - Jobs that wait for other nodes or for clients have pools of their own, so they cannot delay other jobs.
//   - Close waits for every goroutine that the package has started.
package workers

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/sys/cpus"
)

const (
	// MaxJobs is the size of most pools.
	MaxJobs = 64
	// MaxLongScripts limits the concurrent long-running scripts, each of which can occupy a CPU for minutes.
	MaxLongScripts = 8

	maxFeeds          = 8
	maxReplicaStreams = 8
)

// Pools holds the pools of a process. It is safe for concurrent use.
type Pools struct {
	General        *Pool // for ordinary jobs
	Proposals      *Pool // for jobs that wait for a log entry
	Feeds          *Pool // for streamed replies, whose clients may read slowly
	ReplicaStreams *Pool // for Redis replicas
	LongScripts    *Pool // for long-running scripts
	LargeScript    *Pool // for the one script that may use all of script-max-memory
	Searches       *Pool // for searches, which may wait for an index or for other nodes
	Observers      *Pool // for INFO
	Logins         *Pool // for verifying tokens, which anyone can request, so it gets half of the CPUs

	diskWaits atomic.Int64 // of the reads in General, as a time.Duration; it never falls
	jobs      sync.WaitGroup
	stopped   chan struct{} // closed by Close; long jobs stop at their next step
}

// New returns idle pools.
func New() *Pools {
	w := &Pools{stopped: make(chan struct{})}
	w.General, w.Proposals = w.NewPool(MaxJobs), w.NewPool(MaxJobs)
	w.Feeds, w.ReplicaStreams = w.NewPool(maxFeeds), w.NewPool(maxReplicaStreams)
	w.LongScripts, w.LargeScript = w.NewPool(MaxLongScripts), w.NewPool(1)
	w.Searches, w.Observers = w.NewPool(MaxJobs), w.NewPool(MaxJobs)
	w.Logins = w.NewPool(max(cpus.Count()/2, 1))
	return w
}

// NewPool returns a pool with the given number of slots, for whose jobs Close waits.
func (w *Pools) NewPool(size int) *Pool {
	return &Pool{slots: make(chan struct{}, size), jobs: &w.jobs}
}

// Run runs job in the ordinary pool. It does not block.
func (w *Pools) Run(job func()) { w.General.Go(nil, job) }

// Go runs job on a new goroutine that holds no slot. The job calls Pool.Do for its work, and may so move between pools.
func (w *Pools) Go(job func()) { w.jobs.Go(job) }

// NoteDiskWait records that a job of the ordinary pool has waited for the disk.
func (w *Pools) NoteDiskWait(d time.Duration) { w.diskWaits.Add(int64(d)) }

// DiskTime returns for how long the average worker of the ordinary pool has waited for the disk. While a job is queued, all
// workers are busy, so the increase is the part of its delay that the disk has caused.
func (w *Pools) DiskTime() time.Duration { return time.Duration(w.diskWaits.Load() / MaxJobs) }

// Stopped returns a channel that is closed when the server shuts down.
func (w *Pools) Stopped() <-chan struct{} { return w.stopped }

// Ending reports whether the server is shutting down.
func (w *Pools) Ending() bool {
	select {
	case <-w.stopped:
		return true
	default:
		return false
	}
}

// Close signals the shutdown and waits for all jobs.
func (w *Pools) Close() {
	close(w.stopped)
	w.jobs.Wait()
}

// Pool limits the concurrent jobs of one kind.
type Pool struct {
	slots chan struct{} // has an element for each running job
	jobs  *sync.WaitGroup
}

// Size returns the number of slots.
func (p *Pool) Size() int { return cap(p.slots) }

// Busy returns the number of slots that are taken.
func (p *Pool) Busy() int { return len(p.slots) }

// Go runs job on a new goroutine once a slot is free. If cancel is closed before that, the job does not run.
func (p *Pool) Go(cancel <-chan struct{}, job func()) {
	p.jobs.Go(func() { p.Do(cancel, job) })
}

// Do is Go on the caller's goroutine, which Pools.Go must have started.
func (p *Pool) Do(cancel <-chan struct{}, job func()) {
	if !p.Acquire(cancel) {
		return
	}
	defer p.Release()
	cpus.WakeMonitor()
	growStack()
	job()
}

// growStack gives a new goroutine the stack that most jobs need. Growing it in steps, under many frames, takes a quarter of a short
// job's time; see the step CLUSTER GETKEYSINSLOT of the benchmark commands.
//
//go:noinline
func growStack() {
	var frame [20 << 10]byte
	runtime.KeepAlive(&frame)
}

// TryGo starts job if a slot is free, and reports whether it did.
func (p *Pool) TryGo(job func()) bool {
	select {
	case p.slots <- struct{}{}:
	default:
		return false
	}
	p.jobs.Go(func() {
		defer p.Release()
		job()
	})
	return true
}

// Acquire waits for a slot and takes it. It returns false if cancel is closed first.
func (p *Pool) Acquire(cancel <-chan struct{}) bool {
	select {
	case p.slots <- struct{}{}:
		return true
	case <-cancel:
		return false
	}
}

// Release frees a slot that the caller has taken.
func (p *Pool) Release() {
	invariants.Check(len(p.slots) > 0, "a pool releases a slot that is not taken")
	<-p.slots
}
