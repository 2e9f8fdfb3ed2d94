package clock

import (
	"context"
	"os"
	"time"

	"github.com/larder-db/larder/internal/backoff"
)

// After a reboot, a hardware clock that is ahead looks like downtime, and would expire keys. If a time service has set the machine's
// clock before, the node therefore waits until it has done so again. If that takes too long, it trusts the clock, as Redis does.
//
// An empty file exists once the node has seen the clock synchronized. Its modification time is when the node last ran.

const (
	// maxTrustedDowntime is the longest downtime that causes no wait, so that a plain reboot waits for nothing.
	maxTrustedDowntime = 5 * time.Minute
	// syncTimeout limits the wait for the time service.
	syncTimeout = 30 * time.Second
	// syncPollInterval is how often the clock is checked during that wait, and touchInterval how often the file is updated.
	syncPollInterval = 100 * time.Millisecond
	touchInterval    = time.Minute
)

// syncRecord is that file.
type syncRecord struct {
	path           string // "" if the node keeps none
	isSynchronized func() bool
	touchedAt      time.Time // a result of time.Now
}

// verifyDowntime is called at the first start after a reboot, before the node's clock is read. It fails only if ctx ends.
func (m *Monitor) verifyDowntime(ctx context.Context) error {
	info, err := os.Stat(m.sync.path)
	if err != nil {
		return nil // the machine has no time service
	}
	downtime := func() time.Duration { return m.wall(time.Now()).Sub(info.ModTime()) }
	isInDoubt := func() bool { return !m.sync.isSynchronized() && downtime() > maxTrustedDowntime }
	if !isInDoubt() {
		return nil
	}
	m.log.Info("waiting for the machine's clock to be synchronized, so that no key expires early", "timeout", syncTimeout)
	for deadline := time.Now().Add(syncTimeout); time.Now().Before(deadline); {
		if err := backoff.Sleep(ctx, syncPollInterval); err != nil || !isInDoubt() {
			return err
		}
	}
	m.log.Warn("the machine's clock is not synchronized; if it is ahead, keys expire early",
		"event", "clock", "downtime", downtime().Round(time.Second))
	_ = os.Remove(m.sync.path) // the time service may be gone for good; otherwise the next boot waits again
	return nil
}

// saveSync updates the file if it is outdated. A failure only weakens the safeguard.
func (m *Monitor) saveSync() {
	s := &m.sync
	if s.path == "" || time.Since(s.touchedAt) < touchInterval {
		return
	}
	if _, err := os.Stat(s.path); err != nil && (!s.isSynchronized() || os.WriteFile(s.path, nil, 0o600) != nil) {
		return
	}
	s.touchedAt = time.Now()
	_ = os.Chtimes(s.path, time.Time{}, m.Now())
}
