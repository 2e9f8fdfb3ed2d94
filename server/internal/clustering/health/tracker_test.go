package health

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/raftfsm"
)

// A quota lets the process run only at the start of each period, so a timer of that period is never late.
func TestNodeWithoutPeersNoticesACPUQuota(t *testing.T) {
	const period, quota, timeout = 100 * time.Millisecond, 5 * time.Millisecond, 400 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		tracker := New(nil, slog.New(slog.DiscardHandler), raftfsm.Timeouts{Heartbeat: timeout})
		start := time.Now()
		tracker.Patience = raftfsm.NewStarvationMeter(timeout, func() time.Duration {
			if phase := time.Since(start) % period; phase > quota {
				time.Sleep(period - phase)
			}
			return time.Since(start)
		})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		tracker.measurePauses(ctx)
		if !tracker.Patience.Starved() {
			t.Error("the process is not starved, although it runs for a twentieth of the time")
		}
	})
}
