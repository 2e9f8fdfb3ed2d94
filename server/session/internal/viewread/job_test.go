package viewread

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/workers"
)

// fakeRead needs the given checks and share of memory if it is a script.
type fakeRead struct {
	isLong      bool
	checks      int
	memoryShare int64
	givesUp     bool

	runs []Options
}

func (r *fakeRead) Run(o Options) error {
	r.runs = append(r.runs, o)
	for i := 0; i < r.checks && o.Stop() == nil; i++ {
	}
	if o.Brief && r.isLong {
		return keyspace.ErrLongRead
	}
	return nil
}

func (r *fakeRead) ExceededMemory() bool {
	return r.memoryShare != 0 && r.runs[len(r.runs)-1].MemoryShare > r.memoryShare
}

func (r *fakeRead) Interrupted() error { return nil }
func (r *fakeRead) GiveUp() bool       { return r.givesUp }

type fakeFetch struct {
	done chan struct{}
	left bool
}

func (f *fakeFetch) Done() <-chan struct{} { return f.done }
func (f *fakeFetch) Leave()                { f.left = true }

// start starts a job, and returns the channel that gets its result.
func start(q *Queue, pools *workers.Pools, j *Job) chan error {
	result := make(chan error, 1)
	q.Start(pools, j, func(err error) { result <- err })
	synctest.Wait()
	return result
}

func TestOnlyBriefReadsOvertakeEarlierOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		pools, fetch := workers.New(), &fakeFetch{done: make(chan struct{})}
		start(&q, pools, &Job{Read: &fakeRead{}, Fetch: fetch})
		var waiting []chan error
		for _, c := range []struct {
			kind      Kind
			read      fakeRead
			overtakes bool
		}{
			{MaybeBrief, fakeRead{}, true},
			{MaybeBrief, fakeRead{isLong: true}, false},
			{Long, fakeRead{}, false},
			{Script, fakeRead{checks: maxShortChecks}, true},
			{Script, fakeRead{checks: maxShortChecks + 1}, false},
			{Scripts, fakeRead{}, false},
		} {
			result := start(&q, pools, &Job{Read: &c.read, Kind: c.kind})
			if got := len(result) == 1; got != c.overtakes {
				t.Errorf("a read of kind %d with %+v overtakes: %t, want %t", c.kind, c.read, got, c.overtakes)
			}
			waiting = append(waiting, result)
		}
		close(fetch.done)
		for _, result := range waiting {
			if err := <-result; err != nil {
				t.Error(err)
			}
			q.Finish()
		}
		if pools.Close(); q.Len() != 1 || !fetch.left {
			t.Errorf("%d jobs remain, and the fetch was left: %t; want 1 and true", q.Len(), fetch.left)
		}
	})
}

func TestScriptsRestartUntilTheyFit(t *testing.T) {
	for _, c := range []struct {
		kind   Kind
		read   fakeRead
		shares []int64
		err    error
	}{
		{Script, fakeRead{checks: 3}, []int64{64}, nil},
		{Script, fakeRead{checks: 200}, []int64{64, 8}, nil},
		{Script, fakeRead{memoryShare: 2}, []int64{64, 8, 1}, nil},
		{ShortScript, fakeRead{checks: 3}, []int64{64}, nil},
		{ShortScript, fakeRead{checks: 200}, []int64{64}, ErrNotShort},
	} {
		synctest.Test(t, func(t *testing.T) {
			j := &Job{Read: &c.read, Kind: c.kind}
			err := <-start(new(Queue), workers.New(), j)
			var shares []int64
			for _, o := range c.read.runs {
				shares = append(shares, o.MemoryShare)
			}
			if err != c.err || !slices.Equal(shares, c.shares) {
				t.Errorf("got %v after the shares %v, want %v after %v", err, shares, c.err, c.shares)
			}
			if want := int64(c.read.checks) * stepsPerCheck; err == nil && j.Steps() != want {
				t.Errorf("got %d steps, want %d", j.Steps(), want)
			}
		})
	}
}

func TestQueuedJobs(t *testing.T) {
	for _, c := range []struct {
		name                   string
		diskWait               time.Duration
		givesUp, gone, mustRun bool
		want                   error
	}{
		{name: "busy workers", givesUp: true},
		{name: "slow disk", diskWait: 2 * time.Second, givesUp: true, want: ErrTimeout},
		{name: "slow disk and a patient client", diskWait: 2 * time.Second},
		{name: "disconnect", gone: true, want: ErrGone},
		{name: "disconnect before a transaction", gone: true, mustRun: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			pools, gone, read := workers.New(), make(chan struct{}), &fakeRead{givesUp: c.givesUp}
			pools.General = pools.NewPool(1)
			pools.General.Acquire(nil)
			j := &Job{Read: read, Gone: gone, MustRun: c.mustRun, Timeout: time.Second}
			result := start(new(Queue), pools, j)
			time.Sleep(time.Minute)
			pools.NoteDiskWait(workers.MaxJobs * c.diskWait)
			if c.gone {
				close(gone)
			}
			pools.General.Release()
			if err := <-result; err != c.want || (len(read.runs) == 1) != (err == nil) || j.OnDisk() != c.diskWait {
				t.Errorf("%s: got %v after %d runs and %v on disk, want %v", c.name, err, len(read.runs), j.OnDisk(), c.want)
			}
		})
	}
}

func TestWaitForAFetchEnds(t *testing.T) {
	closed := make(chan struct{})
	close(closed)
	for want, j := range map[error]*Job{ErrTimeout: {Timeout: time.Second}, ErrGone: {Gone: closed}, ErrClosed: {Closed: closed}} {
		synctest.Test(t, func(t *testing.T) {
			fetch := &fakeFetch{done: make(chan struct{})}
			j.Read, j.Fetch = &fakeRead{givesUp: true}, fetch
			if err := <-start(new(Queue), workers.New(), j); err != want || !fetch.left {
				t.Errorf("got %v, and the fetch was left: %t; want %v and true", err, fetch.left, want)
			}
		})
	}
}
