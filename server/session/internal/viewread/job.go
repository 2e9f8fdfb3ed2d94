// Package viewread runs reads on workers, over views. The reads take up to three steps:
//
//	fetch   The read waits for its cold keys, without occupying a worker.
//	brief   A worker runs it with little effort. The brief reads of a connection overlap, because they mostly wait for the disk.
//	long    It waits for the earlier reads of its connection, and runs again without a limit.
//
// A script that turns out to be long or to need more memory restarts in a smaller pool, where it gets a larger share of
// script-max-memory.
//
// Invariants:
//
//   - A connection occupies at most one CPU with long reads.
//   - Concurrent scripts together use a small multiple of script-max-memory, and long ones occupy no ordinary worker.
//   - Only a delay that the disk has caused counts toward the timeout, and Read.GiveUp has the last word.
package viewread

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/platform/workers"
)

// These errors end a job without a reply.
var (
	ErrGone     = errors.New("the client has disconnected")
	ErrClosed   = errors.New("the shard is closing")
	ErrTimeout  = errors.New("the disk is too slow for a client that has hung up")
	ErrNotShort = errors.New("the script is too long or too large for an ordinary worker")
)

// Read is a read with its view. A job calls its methods on one goroutine, which is not a loop.
type Read interface {
	// Run runs the read, and replaces the reply of an earlier run.
	Run(Options) error
	// ExceededMemory reports whether the last run of a script has exceeded its share of memory.
	ExceededMemory() bool
	// Interrupted returns the reason why a script must stop, or nil.
	Interrupted() error
	// GiveUp reports whether a read that has exceeded the timeout is refused.
	GiveUp() bool
}

// Options are the limits of one run.
type Options struct {
	Brief       bool         // the run ends with keyspace.ErrLongRead if it needs more effort than a loop allows
	MemoryShare int64        // the divisor of script-max-memory; 0 unless the read is a script
	Stop        func() error // a script polls it; nil for other reads
	OnDiskWait  func(time.Duration)
}

// Fetch is the loading of a read's cold keys.
type Fetch interface {
	Done() <-chan struct{}
	Leave()
}

// Kind determines the steps of a read, and its pools.
type Kind uint8

const (
	Long        Kind = iota // it runs once, without a limit
	MaybeBrief              // it takes the brief step first
	Script                  // it restarts until it fits a pool
	ShortScript             // it ends with ErrNotShort instead of restarting
	Scripts                 // it is a transaction with scripts, each of which has all of script-max-memory
)

const (
	// stepsPerCheck is the number of steps between two calls of Options.Stop.
	stepsPerCheck = 10_000
	// maxShortChecks is the number of those calls after which a script counts as long.
	maxShortChecks = 100
)

// Job is one read on workers. The caller sets the exported fields, and passes it to Queue.Start.
type Job struct {
	Read    Read
	Kind    Kind
	Fetch   Fetch           // may be nil
	Gone    <-chan struct{} // closed once the client has disconnected
	Closed  <-chan struct{} // closed once the shard is closing
	MustRun bool            // it runs even if the client has disconnected
	Timeout time.Duration   // cold-read-timeout, or 0

	pools    *workers.Pools
	earlier  <-chan struct{} // closed once the connection's earlier jobs have ended; may be nil
	diskTime time.Duration   // Pools.DiskTime at the start
	checks   int64           // calls of Options.Stop in the last run
	onDisk   atomic.Int64    // see OnDisk
}

// Steps returns the steps that a script has taken in its last run.
func (j *Job) Steps() int64 { return j.checks * stepsPerCheck }

// OnDisk returns for how long the job has waited for the disk, and for workers that waited for the disk.
func (j *Job) OnDisk() time.Duration { return time.Duration(j.onDisk.Load()) }

// Queue orders the jobs of one connection. Only the connection's loop may use it. The zero value is empty.
type Queue struct {
	last chan struct{} // closed once the goroutines of all jobs have ended; may be nil
	jobs int           // started and not finished
}

// Len returns the number of jobs that have started and not finished.
func (q *Queue) Len() int { return q.jobs }

// Start runs a job on a new goroutine, and there calls done, which must lead to a call of Finish.
func (q *Queue) Start(pools *workers.Pools, j *Job, done func(error)) {
	ended := make(chan struct{})
	j.pools, j.earlier, j.diskTime = pools, q.last, pools.DiskTime()
	q.last = ended
	q.jobs++
	pools.Go(func() {
		defer close(ended)
		done(j.run())
		j.awaitEarlier()
	})
}

// Finish records that the loop has received the result of a job.
func (q *Queue) Finish() {
	invariants.Check(q.jobs > 0, "a read finishes on workers that has not started")
	q.jobs--
}

func (j *Job) run() error {
	if err := j.awaitFetch(); err != nil {
		return err
	}
	pool := j.pools.General
	switch j.Kind {
	case Script, ShortScript:
		return j.runScript()
	case Scripts:
		pool = j.pools.LongScripts
	case MaybeBrief:
		if err := j.runIn(pool, Options{Brief: true}); err != keyspace.ErrLongRead {
			return err
		}
	}
	j.awaitEarlier()
	return j.runIn(pool, Options{})
}

func (j *Job) awaitEarlier() {
	if j.earlier != nil {
		<-j.earlier
	}
}

func (j *Job) awaitFetch() error {
	if j.Fetch == nil {
		return nil
	}
	defer j.Fetch.Leave()
	begun := time.Now()
	defer func() { j.onDisk.Add(int64(time.Since(begun))) }()
	for {
		var overdue <-chan time.Time
		if j.Timeout > 0 {
			overdue = time.After(j.Timeout)
		}
		select {
		case <-j.Fetch.Done():
			return nil
		case <-j.Gone:
			return nil
		case <-j.Closed:
			return ErrClosed
		case <-overdue:
			if j.Read.GiveUp() {
				return ErrTimeout
			}
		}
	}
}

// runScript tries the pools for scripts in turn. The last one fits every script.
func (j *Job) runScript() error {
	for i, tier := range [...]struct {
		pool                   *workers.Pool
		maxChecks, memoryShare int64
	}{
		{j.pools.General, maxShortChecks, workers.MaxJobs},
		{j.pools.LongScripts, math.MaxInt64, workers.MaxLongScripts},
		{j.pools.LargeScript, math.MaxInt64, 1},
	} {
		if i > 0 && j.Kind == ShortScript {
			return ErrNotShort
		}
		if i > 0 {
			j.awaitEarlier()
		}
		j.checks = 0
		err := j.runIn(tier.pool, Options{MemoryShare: tier.memoryShare, Stop: func() error { return j.check(tier.maxChecks) }})
		if isClosed(j.Closed) {
			return ErrClosed
		}
		if err != nil || j.checks <= tier.maxChecks && !j.Read.ExceededMemory() {
			return err
		}
	}
	return nil
}

// check implements Options.Stop.
func (j *Job) check(maxChecks int64) error {
	j.checks++
	switch {
	case j.checks > maxChecks:
		return script.ErrElsewhere
	case isClosed(j.Gone):
		return ErrGone
	}
	return j.Read.Interrupted()
}

// runIn runs the read once the pool has a free slot.
func (j *Job) runIn(pool *workers.Pool, o Options) error {
	isOrdinary, cancel, queuedAt := pool == j.pools.General, j.Gone, j.pools.DiskTime()
	if j.MustRun {
		cancel = nil
	}
	o.OnDiskWait = func(d time.Duration) {
		if isOrdinary {
			j.pools.NoteDiskWait(d)
		}
		j.onDisk.Add(int64(d))
	}
	err := ErrGone
	pool.Do(cancel, func() {
		now := j.pools.DiskTime()
		if isOrdinary {
			j.onDisk.Add(int64(now - queuedAt))
		}
		switch {
		case isClosed(cancel):
		case isOrdinary && j.Timeout > 0 && now-j.diskTime > j.Timeout && j.Read.GiveUp():
			err = ErrTimeout
		default:
			err = j.Read.Run(o)
		}
	})
	return err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
