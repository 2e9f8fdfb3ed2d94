package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/internal/limits/fairness"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

const (
	idleAdmissionInterval = 100 * time.Millisecond // replaces governor.RateInterval while all shards have a light load
	lightLoadDivisor      = 1000                   // a light load causes no pressure, and Apply needs less than this part of the time for it

	maxThrottleDebt  = 200 * time.Millisecond // longest time that writes wait to pay for earlier ones
	minThrottleDelay = time.Millisecond       // shortest delay before delayed writes are retried
)

// writeThrottle enforces the rate of a governor.RateController.
type writeThrottle struct {
	limit         atomic.Pointer[rateLimit] // nil if writes are not throttled
	spent         atomic.Int64              // total estimated apply cost of writes, as a time.Duration
	delayed       atomic.Bool               // the limit has delayed a write since the last update
	wakeScheduled atomic.Bool               // a timer will wake the writers
	exhaustedAt   atomic.Int64              // uptime at which the limit has last delayed a write
	nearHoldAt    atomic.Int64              // the same for gateLimit.IsNearHold
	gate          *fairness.Gate            // decides which connections wait
	shortOfMemory atomic.Bool               // writes wait for memory, or are about to

	// Only admitWrites uses the rest.
	controller governor.RateController
	updatedAt  time.Duration // uptime
	spentThen  time.Duration
}

// rateLimit admits work at a fixed rate from a starting time.
type rateLimit struct {
	from     time.Duration // uptime
	spent    time.Duration // value of writeThrottle.spent that was paid for at that time
	rate     float64
	pressure governor.Pressure // that has led to the limit
}

// overspent returns by how much the total cost spent exceeds the cost that the limit allows until now.
func (p *rateLimit) overspent(spent, now time.Duration) time.Duration {
	return spent - p.spent - time.Duration(p.rate*float64(now-p.from))
}

// admitWrites updates the write throttles of all shards until ctx ends.
func (n *Node) admitWrites(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		interval, pressed := idleAdmissionInterval, false
		n.Each(func(sh *Shard) {
			b := &sh.throttle
			if b.limit.Load() == nil && time.Duration(b.spent.Load()) == b.spentThen {
				sh.updateThrottle(governor.Pressure{}) // the measured rate must span the gaps between large writes
				return
			}
			pressure, cost := sh.writePressure(), time.Duration(b.spent.Load())-b.spentThen
			isLight := pressure.Level == 0 && cost*lightLoadDivisor < process.Uptime()-b.updatedAt
			sh.updateThrottle(pressure)
			pressed = pressed || b.limit.Load() != nil
			if pressed || !isLight {
				interval = governor.RateInterval
			}
		})
		n.pacer.urgency.set(urgentThrottle, pressed)
		timer.Reset(tick.Delay(interval))
	}
}

// updateThrottle sets or removes the shard's write rate limit.
func (sh *Shard) updateThrottle(pressure governor.Pressure) {
	b := &sh.throttle
	old, now, spent := b.limit.Load(), process.Uptime(), time.Duration(b.spent.Load())
	rate := b.controller.Update(pressure.Level, now-b.updatedAt, spent-b.spentThen, b.delayed.Swap(false))
	b.updatedAt, b.spentThen = now, spent
	sh.Engine.Store().SetThrottled(rate != 0)
	if rate == 0 {
		if b.limit.Swap(nil) != nil {
			sh.resumeThrottled()
		}
		return
	}
	p := &rateLimit{now, spent, rate, pressure}
	if old != nil { // carry the debt over, or a small credit
		p.spent -= min(max(old.overspent(spent, now), -time.Duration(rate*float64(governor.RateInterval))), time.Duration(rate*float64(maxThrottleDebt)))
	}
	b.limit.Store(p)
}

// Spend charges a proposed entry, given its number of client commands and its size, to the shard's write throttle.
func (sh *Shard) Spend(commands, bytes int) {
	sh.throttle.spent.Add(int64(engine.ApplyCost(commands, bytes)))
}

// isThrottled reports whether the rate limit is exhausted. If so, it arranges for the writers to be woken
// when they may continue.
func (sh *Shard) isThrottled() bool {
	b := &sh.throttle
	p := b.limit.Load()
	if p == nil {
		return false
	}
	now := process.Uptime()
	over := p.overspent(time.Duration(b.spent.Load()), now)
	if over > 0 {
		b.exhaustedAt.Store(int64(now))
		b.delayed.Store(true)
		sh.scheduleRetry(time.Duration(float64(over) / p.rate))
	}
	return over > 0
}

// HoldBatch is HoldWrites for a batch of an event loop. Its calls have passed the rate limit at the shard's gate.
func (sh *Shard) HoldBatch(int) bool { return sh.stallsWriter() }

// Gate returns the gate through which the calls of connections enter the shard's batches.
func (sh *Shard) Gate() *fairness.Gate { return sh.throttle.gate }

// SkipFairness lets all later calls of connections bypass the gates, with their rate limits, and ends the turns of event loops. Both
// split pipelines at points that depend on real time. It is for tests that hold batches back, or count the costs of a pipeline.
func (n *Node) SkipFairness() { n.skipsFairness.Store(true) }

// SkipsFairness reports whether SkipFairness has been called.
func (n *Node) SkipsFairness() bool { return n.skipsFairness.Load() }

// DelayCause reports whether a wait at the gate that began at the given uptime was for background work, rather than only for other
// clients, and names that work if it is still behind.
func (sh *Shard) DelayCause(begun time.Duration) (cause string, delayed bool) {
	b := &sh.throttle
	if b.nearHoldAt.Load() >= int64(begun) {
		return "memory", true
	}
	cause = sh.HoldCause()
	return cause, cause != "" || b.exhaustedAt.Load() >= int64(begun)
}

// gateLimit implements fairness.RateLimit.
type gateLimit struct{ shard *Shard }

func (l gateLimit) Exhausted() bool { return l.shard.isThrottled() }

// IsNearHold is true only while background work is making room.
func (l gateLimit) IsNearHold() bool {
	b, keys := &l.shard.throttle, l.shard.Engine.Keys()
	isFreeing := keys.Checkpointing() || l.shard.Runs(jobMemory)
	switch limit := b.limit.Load(); {
	case isFreeing && keys.IsNearHardLimit():
		b.nearHoldAt.Store(int64(process.Uptime()))
	case limit != nil && governor.IsSevere(limit.pressure):
		b.exhaustedAt.Store(int64(process.Uptime()))
	default:
		return false
	}
	l.shard.scheduleRetry(governor.RateInterval / 4)
	return true
}

func (l gateLimit) Rate() float64 {
	if p := l.shard.throttle.limit.Load(); p != nil {
		return p.rate
	}
	return 0
}

// resumeThrottled lets the writers that wait for the rate limit check it again.
func (sh *Shard) resumeThrottled() {
	sh.Node.resumeProposals()
	sh.throttle.gate.Release(0, process.Uptime())
}

// scheduleRetry wakes the writers after the given time, or when the limit is next updated.
func (sh *Shard) scheduleRetry(wait time.Duration) {
	b := &sh.throttle
	if !b.wakeScheduled.Swap(true) {
		time.AfterFunc(min(max(wait, minThrottleDelay), governor.RateInterval), func() {
			b.wakeScheduled.Store(false)
			sh.resumeThrottled()
		})
	}
}

// WriteDelays counts the write commands that have waited for the rate limit or at a hard limit.
type WriteDelays struct {
	Commands atomic.Int64
	Time     atomic.Int64 // for which writes were held, as a time.Duration
}

// NoteDelayedWrites records that the given number of write commands were held for some time.
func (n *Node) NoteDelayedWrites(commands int, held time.Duration) {
	n.WriteDelays.Commands.Add(int64(commands))
	n.WriteDelays.Time.Add(int64(held))
	n.Delayed(EventWriteDelay, held)
}
