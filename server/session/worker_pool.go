package session

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/sys/cpus"
)

// Workers runs jobs that may wait for the disk or take long, off the event loops. Each channel is the semaphore of one
// pool. Jobs that wait for other nodes or for clients have separate pools, so that they cannot delay other jobs.
type Workers struct {
	// for ordinary jobs
	general        chan struct{}
	proposals      chan struct{} // for jobs that wait for a log entry
	feeds          chan struct{} // for streamed replies, whose clients may read slowly
	replicaStreams chan struct{} // for Redis replicas
	longScripts    chan struct{} // for long-running scripts
	largeScript    chan struct{} // for the one script that may use all of script-max-memory
	searches       chan struct{} // for searches, which may wait for an index or for other nodes
	observers      chan struct{} // for INFO
	logins         chan struct{} // for verifying tokens, which anyone can request, so it gets half of the CPUs
	diskWaits      atomic.Int64  // of the reads in the ordinary pool, as a time.Duration
	jobs           sync.WaitGroup
	stopped        chan struct{} // closed by Close; long jobs stop at their next step
}

// maxWorkers limits the concurrent jobs of a pool. Further jobs wait.
const maxWorkers = 64

// maxFeeds limits the concurrent streamed replies. Further ones are refused.
const maxFeeds = 8

// maxReplicaStreams limits the connected Redis replicas. Further ones are refused.
const maxReplicaStreams = 8

// maxLongScripts limits the concurrent long-running scripts, each of which can occupy a CPU for minutes. Further ones
// wait.
const maxLongScripts = 8

func NewWorkers() *Workers {
	return &Workers{general: make(chan struct{}, maxWorkers), proposals: make(chan struct{}, maxWorkers), feeds: make(chan struct{}, maxFeeds),
		replicaStreams: make(chan struct{}, maxReplicaStreams), longScripts: make(chan struct{}, maxLongScripts), largeScript: make(chan struct{}, 1),
		observers: make(chan struct{}, maxWorkers), searches: make(chan struct{}, maxWorkers), logins: make(chan struct{}, max(cpus.Count()/2, 1)), stopped: make(chan struct{})}
}

func (w *Workers) noteDiskWait(d time.Duration) { w.diskWaits.Add(int64(d)) }

// diskTime returns for how long the average worker of the ordinary pool has waited for the disk. While a job is queued, all
// workers are busy, so the increase is the part of its delay that the disk has caused.
func (w *Workers) diskTime() time.Duration { return time.Duration(w.diskWaits.Load() / maxWorkers) }

// Run runs job in the ordinary pool. It does not block.
func (w *Workers) Run(job func()) { w.runInPool(w.general, nil, job) }

// runInPool runs job on a new goroutine once the pool has a free slot. If cancel is closed before that, the job does
// not run.
func (w *Workers) runInPool(pool chan struct{}, cancel <-chan struct{}, job func()) {
	w.jobs.Go(func() { w.occupy(pool, cancel, job) })
}

// occupy is runInPool on the caller's goroutine, which must be one of jobs.
func (*Workers) occupy(pool chan struct{}, cancel <-chan struct{}, job func()) {
	select {
	case pool <- struct{}{}:
	case <-cancel:
		return
	}
	defer func() { <-pool }()
	cpus.WakeMonitor()
	job()
}

// tryStartFeed starts the job of a streamed reply. It returns false if too many are running.
func (w *Workers) tryStartFeed(job func()) bool { return w.tryStart(w.feeds, job) }

// tryStartReplicaStream starts the job that streams to a Redis replica. It returns false if too many are running.
func (w *Workers) tryStartReplicaStream(job func()) bool { return w.tryStart(w.replicaStreams, job) }

// tryStart starts job if the pool has a free slot, and reports whether it did.
func (w *Workers) tryStart(pool chan struct{}, job func()) bool {
	select {
	case pool <- struct{}{}:
	default:
		return false
	}
	w.jobs.Go(func() {
		defer func() { <-pool }()
		job()
	})
	return true
}

// Stopped returns a channel that is closed when the server shuts down.
func (w *Workers) Stopped() <-chan struct{} { return w.stopped }

// Ending reports whether the server is shutting down.
func (w *Workers) Ending() bool {
	select {
	case <-w.stopped:
		return true
	default:
		return false
	}
}

// Close signals the shutdown and waits for all jobs.
func (w *Workers) Close() {
	close(w.stopped)
	w.jobs.Wait()
}
