package workers

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoolLimitsConcurrentJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, free := New(), make(chan struct{})
		var started atomic.Int64
		for range MaxJobs + 3 {
			w.Run(func() {
				started.Add(1)
				<-free
			})
		}
		synctest.Wait()
		if started.Load() != MaxJobs || w.General.Busy() != MaxJobs {
			t.Errorf("%d jobs have started in %d slots, want %d", started.Load(), w.General.Busy(), MaxJobs)
		}
		close(free)
		w.Close()
		if started.Load() != MaxJobs+3 || w.General.Busy() != 0 {
			t.Errorf("after Close, %d jobs have run and %d slots are taken; want %d and 0", started.Load(), w.General.Busy(), MaxJobs+3)
		}
	})
}

func TestCancelDropsQueuedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, cancel := New(), make(chan struct{})
		w.LargeScript.Acquire(nil)
		w.LargeScript.Go(cancel, func() { t.Error("a cancelled job has run") })
		close(cancel)
		synctest.Wait()
		w.LargeScript.Release()
		w.Close()
	})
}

// Streamed replies are limited, so that slow readers cannot occupy all workers.
func TestStreamedRepliesAreLimited(t *testing.T) {
	w, free := New(), make(chan struct{})
	for range maxFeeds {
		if !w.Feeds.TryGo(func() { <-free }) {
			t.Error("a streamed reply below the limit was refused")
		}
	}
	if w.Feeds.TryGo(func() {}) {
		t.Error("a streamed reply above the limit was started")
	}
	done := make(chan struct{})
	w.Run(func() { close(done) })
	<-done
	close(free)
	w.Close()
}

func TestCloseStopsAndAwaitsJobs(t *testing.T) {
	w, ended := New(), false
	w.Go(func() {
		<-w.Stopped()
		w.LongScripts.Do(nil, func() { ended = w.Ending() })
	})
	if w.Ending() {
		t.Error("the pools are ending before Close")
	}
	w.Close()
	if !ended {
		t.Error("Close has returned before a job that waits for it")
	}
}

func TestDiskTimeIsTheAverageWait(t *testing.T) {
	w := New()
	w.NoteDiskWait(MaxJobs * time.Second)
	if got := w.DiskTime(); got != time.Second {
		t.Errorf("DiskTime() = %v, want 1s", got)
	}
}
