// Package writepace spreads a node's writes over time if its disk is limited, so that the log's syncs do not queue behind
// bursts. It measures the syncs and the background writes, and enforces the limits that package governor derives from them.
package writepace

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Node is what a Pacer needs of its node.
type Node interface {
	// LogState returns the total size of all appends, and reports whether they wait for syncs.
	LogState() (written int64, synced bool)
	// Backlog returns the fields of governor.DiskLoad that have these names.
	Backlog() (dirtyShare, pressure float64)
}

// Pacer paces the writes to one disk. It has no limits unless Run is running. Its methods take no locks.
type Pacer struct {
	bytes, syncs limiter

	// since the last observation
	syncCount, slowestSync, stalled atomic.Int64
	backgroundBytes                 atomic.Int64
	delayed                         atomic.Bool
}

// NoteSync records the duration of a sync of the log. Calls must not be concurrent.
func (p *Pacer) NoteSync(took time.Duration) {
	p.syncCount.Add(1)
	if int64(took) > p.slowestSync.Load() {
		p.slowestSync.Store(int64(took))
	}
	if took >= governor.StalledSync {
		p.stalled.Add(int64(took))
	}
}

// BeforeSync returns when the log may start its next sync.
func (p *Pacer) BeforeSync() { p.syncs.wait(1) }

// BeforeWrite returns when background work may write n bytes.
func (p *Pacer) BeforeWrite(n int) {
	if p.bytes.wait(n) {
		p.delayed.Store(true)
	}
	p.backgroundBytes.Add(int64(n))
}

// Limits returns the bytes per second of background writes and the log's syncs per second. 0 means no limit.
func (p *Pacer) Limits() (bytes, syncs float64) { return p.bytes.limit(), p.syncs.limit() }

// Run updates the limits until ctx ends, and then removes them.
func (p *Pacer) Run(ctx context.Context, node Node) {
	defer p.bytes.setLimit(0)
	defer p.syncs.setLimit(0)
	var writes governor.WritePace
	var syncs governor.SyncPace
	lastAt := process.Uptime()
	lastWritten, _ := node.LogState()
	for range background.Every(ctx, governor.DiskPaceInterval, nil) {
		written, synced := node.LogState()
		now := process.Uptime()
		load := governor.DiskLoad{
			Elapsed:         now - lastAt,
			Syncs:           p.syncCount.Swap(0),
			SlowestSync:     time.Duration(p.slowestSync.Swap(0)),
			Stalled:         time.Duration(p.stalled.Swap(0)),
			LogBytes:        max(written-lastWritten, 0),
			BackgroundBytes: p.backgroundBytes.Swap(0),
			Delayed:         p.delayed.Swap(false),
		}
		load.DirtyShare, load.Pressure = node.Backlog()
		if lastAt, lastWritten = now, written; !synced {
			writes, syncs, load = governor.WritePace{}, governor.SyncPace{}, governor.DiskLoad{}
		}
		p.bytes.setLimit(writes.Update(load))
		p.syncs.setLimit(syncs.Update(load))
	}
}

const (
	// maxCredit is the idle time that a limiter saves up. It also makes up for sleeps that last too long.
	maxCredit = 5 * time.Millisecond
	// maxDebt bounds each wait, however large the write and however many the writers.
	maxDebt = 250 * time.Millisecond
)

// limiter is a token bucket. Its callers are served in the order of their arrival.
type limiter struct {
	rate      atomic.Uint64 // the bits of the units per second; 0 for no limit
	paidUntil atomic.Int64  // uptime until which earlier units have used up the rate
}

func (l *limiter) limit() float64        { return math.Float64frombits(l.rate.Load()) }
func (l *limiter) setLimit(rate float64) { l.rate.Store(math.Float64bits(rate)) }

// wait sleeps until the earlier units have been paid for, adds n more, and reports whether it has slept.
func (l *limiter) wait(n int) (slept bool) {
	rate := l.limit()
	if rate == 0 {
		return false
	}
	now, cost := process.Uptime(), time.Duration(float64(n)/rate*float64(time.Second))
	for {
		old := l.paidUntil.Load()
		start := min(max(time.Duration(old), now-maxCredit), now+maxDebt)
		if l.paidUntil.CompareAndSwap(old, int64(start+cost)) {
			time.Sleep(start - now)
			return start > now
		}
	}
}
