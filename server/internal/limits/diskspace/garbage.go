package diskspace

import (
	"context"
	"sync"
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

const (
	// passInterval is the least time between two passes of recovery, or of routine work. It is slightly shorter than the
	// loop's period, whose ticks do not come exactly on time.
	passInterval = governor.MaxDiskPoll * 9 / 10
	// preemptionPoll is how often a compaction checks whether more urgent work is waiting for the loop.
	preemptionPoll = 100 * time.Millisecond
)

// FreeGarbage executes governor.GarbageWork until ctx ends. A compaction can take long, and on a full disk it may never
// start, so each one is cancelled when more urgent work is due.
func (mgr *Manager) FreeGarbage(ctx context.Context) {
	var (
		recovery             spaceRecovery
		reclaimer            governor.Reclaimer
		activity             governor.LogActivity
		recoverAt, routineAt time.Duration // uptime
	)
	recoveryDue := func() bool { return mgr.garbageWork().Recover && process.Uptime() >= recoverAt }
	for range background.Every(ctx, governor.MaxDiskPoll, mgr.wake) {
		for more := true; more && ctx.Err() == nil; {
			if recoveryDue() {
				mgr.recoverSpace(&recovery)
				recoverAt = process.Uptime() + passInterval
			} else if !mgr.garbageWork().Recover {
				recovery.retryAt = 0
			}
			more = mgr.garbageWork().MakeRoom && mgr.makeRoom(&reclaimer, recoveryDue)
		}
		if now := process.Uptime(); now >= routineAt && !mgr.Compacting() && ctx.Err() == nil {
			routineAt = now + passInterval
			mgr.reclaimRoutinely(&activity)
		}
	}
}

func (mgr *Manager) garbageWork() governor.GarbageWork {
	return mgr.Decision().GarbageWork(mgr.Reserve.Observe())
}

// watchFailures returns a function that reports whether a count of failed compactions has grown since this call. Pebble retries
// an automatic compaction before it starts a requested one, so the latter may then never start.
func watchFailures(count func() int64) (failed func() bool) {
	before := count()
	return func() bool { return count() != before }
}

// runUntil calls work, and cancels it when ctx ends or stop returns true. It polls stop at the given interval, and not
// after it has returned. Cancelled work has no error.
func runUntil(ctx context.Context, interval time.Duration, stop func() bool, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	defer polling.Wait()
	defer cancel()
	polling.Go(func() {
		for range background.Every(ctx, interval, nil) {
			if stop() {
				cancel()
			}
		}
	})
	if err := work(ctx); ctx.Err() == nil {
		return err
	}
	return nil
}
