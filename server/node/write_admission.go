package node

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
)

// Clients can write faster than checkpoints, compactions, eviction and expiry can follow. One controller per shard
// then admits writes at the rate that this work sustains, so that clients see many short delays instead of a stall at a
// hard limit. Its input is the write pressure (write_pressure.go). Writes are slowed down, but never stopped.
//
// The pressure rises and falls with each checkpoint and compaction. A rate that followed it directly would swing as
// much, so the controller adapts a base rate slowly, and reduces it at once only when a hard limit is near.
//
// Rates are in seconds of estimated apply cost per second (engine.ApplyCost). 0.01 is about 13 000 small writes, or
// 10 MB, per second.
const (
	admissionInterval     = 20 * time.Millisecond
	idleAdmissionInterval = 100 * time.Millisecond

	targetPressure = 0.2 // the base rate falls above this pressure, and rises below it
	minWriteRate   = 0.002
	// minInitialRate is the lowest limit that is set before clients have reached it.
	minInitialRate = 0.02
	minRateFactor  = 0.25 // of the base rate, at the highest pressure

	rateMemory   = 250 * time.Millisecond // time constant of the measured rate
	calmDelay    = time.Second            // without pressure, after which the base rate rises ever faster
	releaseDelay = 2 * time.Second        // without pressure or delays, after which the limit is removed

	maxThrottleDebt  = 200 * time.Millisecond // longest time that writes wait to pay for earlier ones
	minThrottleDelay = time.Millisecond       // shortest delay before held batches are retried
)

// rateController computes a shard's write rate.
type rateController struct {
	base     float64       // 0 while there is no limit
	measured float64       // moving average of the actual rate
	calm     time.Duration // since there was pressure
	unused   time.Duration // since the limit has delayed a write
}

// update returns the rate limit for the next interval, or 0 for none. The arguments describe the interval that has
// ended: its length, the cost of its writes, and whether the limit has delayed any.
func (c *rateController) update(pressure float64, elapsed, spent time.Duration, delayed bool) (rate float64) {
	seconds := max(elapsed, time.Microsecond).Seconds()
	c.measured += (spent.Seconds()/seconds - c.measured) * -math.Expm1(-seconds/rateMemory.Seconds())
	if c.calm += elapsed; pressure > 0 {
		c.calm = 0
	}
	if c.unused += elapsed; delayed {
		c.unused = 0
	}
	switch {
	case pressure == 0 && (c.base == 0 || min(c.calm, c.unused) >= releaseDelay):
		c.base = 0
		return 0
	case c.base == 0:
		c.base = max(c.measured, minInitialRate)
	}
	change := targetPressure - pressure + max(c.calm-calmDelay, 0).Seconds()/4
	next := c.base * math.Exp(change*min(seconds, 1))
	if c.unused > rateMemory { // the limit has no effect, so the pressure says nothing about it
		next = min(max(next, min(c.base, minInitialRate)), max(2*c.measured, minInitialRate))
	}
	c.base = max(next, minWriteRate)
	return c.base * max(1-pressure*pressure, minRateFactor)
}

// writeThrottle enforces the rate of a rateController.
type writeThrottle struct {
	limit         atomic.Pointer[rateLimit] // nil if writes are not throttled
	spent         atomic.Int64              // total estimated apply cost of writes, as a time.Duration
	delayed       atomic.Bool               // the limit has held a batch since the last update
	wakeScheduled atomic.Bool               // a timer will wake the event loops

	// Only admitWrites uses the rest.
	controller rateController
	updatedAt  time.Duration // uptime
	spentThen  time.Duration
}

// rateLimit admits work at a fixed rate from a starting time.
type rateLimit struct {
	from     time.Duration // uptime
	spent    time.Duration // value of writeThrottle.spent that was paid for at that time
	rate     float64
	pressure WritePressure // that has led to the limit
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
				b.controller, b.updatedAt = rateController{}, n.uptime()
				return
			}
			pressure := sh.writePressure()
			sh.updateThrottle(pressure)
			interval, pressed = admissionInterval, pressed || b.limit.Load() != nil
		})
		n.throttling.Store(pressed)
		timer.Reset(interval)
	}
}

// updateThrottle sets or removes the shard's write rate limit.
func (sh *Shard) updateThrottle(pressure WritePressure) {
	b := &sh.throttle
	old, now, spent := b.limit.Load(), sh.Node.uptime(), time.Duration(b.spent.Load())
	rate := b.controller.update(pressure.Level, now-b.updatedAt, spent-b.spentThen, b.delayed.Swap(false))
	b.updatedAt, b.spentThen = now, spent
	if rate == 0 {
		if b.limit.Swap(nil) != nil {
			sh.Node.resumeProposals()
		}
		return
	}
	p := &rateLimit{now, spent, rate, pressure}
	if old != nil { // carry the debt over, or a small credit
		p.spent -= min(max(old.overspent(spent, now), -time.Duration(rate*float64(admissionInterval))), time.Duration(rate*float64(maxThrottleDebt)))
	}
	b.limit.Store(p)
}

// Spend charges a proposed entry, given its number of client commands and its size, to the shard's write throttle.
func (sh *Shard) Spend(commands, bytes int) {
	sh.throttle.spent.Add(int64(engine.ApplyCost(commands, bytes)))
}

// isThrottled reports whether batches must wait for the rate limit. If so, it arranges for the event loops to be woken
// when they may continue.
func (sh *Shard) isThrottled() bool {
	b := &sh.throttle
	p := b.limit.Load()
	if p == nil {
		return false
	}
	over := p.overspent(time.Duration(b.spent.Load()), sh.Node.uptime())
	if over <= 0 {
		return false
	}
	sh.Node.loopsHeld.Store(true)
	if !b.wakeScheduled.Swap(true) {
		b.delayed.Store(true)
		time.AfterFunc(min(max(time.Duration(float64(over)/p.rate), minThrottleDelay), admissionInterval), func() {
			b.wakeScheduled.Store(false)
			sh.Node.resumeProposals()
		})
	}
	return true
}

// WriteDelays counts the write commands that have waited for the rate limit or at a hard limit.
type WriteDelays struct {
	Commands atomic.Int64
	Time     atomic.Int64 // for which batches were held, as a time.Duration
}

// NoteDelayedWrites records that a batch with the given number of write commands was held for some time.
func (n *Node) NoteDelayedWrites(commands int, held time.Duration) {
	n.WriteDelays.Commands.Add(int64(commands))
	n.WriteDelays.Time.Add(int64(held))
	n.Delayed(EventWriteDelay, held)
}
