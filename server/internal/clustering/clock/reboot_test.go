package clock

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/raftfsm"
)

func TestLongDowntimeWaitsForTheTimeService(t *testing.T) {
	const day, never = 24 * time.Hour, time.Hour
	for name, c := range map[string]struct {
		hasNoService    bool
		downtime, ahead time.Duration // the real downtime, and the error of the hardware clock
		syncsAfter      time.Duration
		waits, counts   time.Duration
	}{
		"synchronized early":     {downtime: day, counts: day},
		"corrected in time":      {downtime: time.Hour, ahead: day, syncsAfter: 5 * time.Second, waits: 5 * time.Second, counts: time.Hour + 5*time.Second},
		"late time service":      {downtime: day, syncsAfter: never, waits: syncTimeout, counts: day + syncTimeout},
		"quick reboot":           {downtime: time.Minute, syncsAfter: never, counts: time.Minute},
		"without a time service": {hasNoService: true, downtime: day, syncsAfter: never, counts: day},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				start := func(isSynchronized func() bool, ahead time.Duration) *Monitor {
					fault := func(time.Time) time.Duration {
						if isSynchronized() {
							return 0
						}
						return ahead
					}
					m := New(nil, new(raftfsm.NodeClock), fault, slog.New(slog.DiscardHandler))
					m.sync.isSynchronized = isSynchronized
					if err := m.Resume(t.Context(), dir); err != nil {
						t.Fatal(err)
					}
					return m
				}
				first := start(func() bool { return !c.hasNoService }, 0)
				time.Sleep(day)
				first.saveSync()
				stopped := time.Now()

				time.Sleep(c.downtime)
				if err := os.WriteFile(filepath.Join(dir, "boot-time"), encodeBootRecord("earlier", stopped, nil), 0o600); err != nil {
					t.Fatal(err)
				}
				booted := time.Now()
				second := start(func() bool { return time.Since(booted) >= c.syncsAfter }, c.ahead)
				if waited, counted := time.Since(booted), second.Now().Sub(stopped); waited != c.waits || counted != c.counts {
					t.Errorf("the node has waited %v and counts %v, want %v and %v", waited, counted, c.waits, c.counts)
				}
			})
		})
	}
}
