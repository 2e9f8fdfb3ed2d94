package node

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine"
)

// Clients can write faster than checkpoints can store the data. A restart replays everything after the last checkpoint,
// so writes are throttled as the estimated replay time grows. They are slowed down, but never stopped.
const (
	urgentReplayTime   = 3 * targetReplayTime // checkpoints run unpaced above this replay time
	throttleReplayTime = 5 * targetReplayTime // writes are throttled above this one
	maxReplayTime      = 8 * targetReplayTime // the throttle is at its strongest by this one

	// Write rates are in seconds of estimated apply cost per second. Clients can hardly reach maxWriteRate.
	maxWriteRate     = 1.0
	minWriteRate     = 0.1
	maxThrottleDebt  = time.Second      // longest time that writes wait to pay for earlier ones
	minThrottleDelay = time.Millisecond // shortest delay before held batches are retried
)

// writeThrottle slows down a shard's writes while checkpoints lag.
type writeThrottle struct {
	limit atomic.Pointer[rateLimit] // nil if writes are not throttled
	spent atomic.Int64              // total estimated apply cost of throttled writes, as a time.Duration
	// a timer will wake the event loops
	wakeScheduled atomic.Bool
}

// rateLimit admits work at a fixed rate from a starting time.
type rateLimit struct {
	from  time.Duration // uptime
	spent time.Duration // value of writeThrottle.spent that was paid for at that time
	// seconds of apply cost per second
	rate float64
}

// overspent returns by how much the total cost spent exceeds the cost that the limit allows until now.
func (p *rateLimit) overspent(spent, now time.Duration) time.Duration {
	return spent - p.spent - time.Duration(p.rate*float64(now-p.from))
}

// updateThrottle sets or removes the write rate limit according to the estimated replay time. There is no limit while
// checkpoints fail or the log is still being replayed, because throttling would not help.
func (sh *Shard) updateThrottle() {
	b, old := &sh.throttle, sh.throttle.limit.Load()
	replay, _ := sh.Engine.ReplayCost()
	if replay < throttleReplayTime || sh.Checkpoints.Failing.Load() || sh.Engine.Behind() {
		if old != nil {
			b.limit.Store(nil)
			sh.Node.resumeProposals()
		}
		return
	}
	now, spent := sh.Node.uptime(), time.Duration(b.spent.Load())
	p := &rateLimit{now, spent, throttledRate(replay)}
	if old != nil { // carry the debt over
		p.spent -= min(max(old.overspent(spent, now), 0), time.Duration(p.rate*float64(maxThrottleDebt)))
	}
	b.limit.Store(p)
}

// throttledRate returns the write rate for an estimated replay time.
func throttledRate(replay time.Duration) float64 {
	return max(maxWriteRate*float64(maxReplayTime-replay)/float64(maxReplayTime-throttleReplayTime), minWriteRate)
}

// Spend charges a proposed entry, given its number of client commands and its size, to the shard's write throttle.
func (sh *Shard) Spend(commands, bytes int) {
	if sh.throttle.limit.Load() != nil {
		sh.throttle.spent.Add(int64(engine.ApplyCost(commands, bytes)))
	}
}

// isThrottled reports whether batches must wait because checkpoints lag. If so, it arranges for the event loops to be
// woken when they may continue.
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
		time.AfterFunc(min(max(time.Duration(float64(over)/p.rate), minThrottleDelay), checkpointPollInterval), func() {
			b.wakeScheduled.Store(false)
			sh.Node.resumeProposals()
		})
	}
	return true
}
