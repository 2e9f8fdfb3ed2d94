package cluster

import (
	"context"
	"time"
)

// A migration moves millions of records while clients are being served, and should disturb them as little as possible.
// Every replica applies its entries, and it is urgent only while slots are frozen. The driver therefore sleeps after
// each entry for as long as the entry took, and longer if entries slow down, which indicates contention. During a
// checkpoint it nearly stops.
const (
	slowEntryFactor     = 2                      // an entry is slow if it takes more than this multiple of the baseline
	slowDelayFactor     = 4                      // sleep for this multiple of a slow entry's duration
	maxPaceDelay        = 100 * time.Millisecond // per entry
	baselineRiseDivisor = 64                     // the baseline drifts up by 1/baselineRiseDivisor per entry
)

// pacer computes how long a migration sleeps between entries.
type pacer struct {
	baseline time.Duration // estimated duration of an entry without contention
}

// delayAfter updates the baseline with an entry's duration, and returns how long to sleep. busy reports whether the
// node has other background work.
func (p *pacer) delayAfter(took time.Duration, busy bool) time.Duration {
	if p.baseline += p.baseline/baselineRiseDivisor + 1; p.baseline > took || p.baseline == 1 {
		p.baseline = took
	}
	switch {
	case busy:
		return maxPaceDelay
	case took > slowEntryFactor*p.baseline:
		return min(slowDelayFactor*took, maxPaceDelay)
	}
	return min(took, maxPaceDelay)
}

// paced calls do, which proposes an entry, and then sleeps as the pacer prescribes.
func (r *migrationRun) paced(ctx context.Context, do func() error) error {
	begun := r.migrator.opts.Clock()
	if err := do(); err != nil || r.m.State == MigrationOwned { // frozen slots are recopied at full speed
		return err
	}
	timer := time.NewTimer(r.pacer.delayAfter(r.migrator.opts.Clock().Sub(begun), r.migrator.opts.Busy()))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done(): // the next step reports the cancellation
	}
	return nil
}
