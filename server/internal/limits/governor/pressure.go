package governor

import (
	"math"
	"time"
)

// Clients can write faster than checkpoints, compactions, eviction and expiry can follow. One controller per shard
// then admits writes at the rate that this work sustains, so that clients see many short delays instead of a stall at a
// hard limit. Writes are slowed down, but never stopped.
//
// The pressure rises and falls with each checkpoint and compaction. A rate that followed it directly would swing as
// much, so the controller adapts a base rate slowly, and reduces it at once only when a hard limit is near.

// Pressure describes how far background work has fallen behind a shard's writes.
type Pressure struct {
	Level float64 // from 0, where writes are not delayed, to 1, where a hard limit is reached
	Cause string  // the work that is furthest behind; empty if Level is 0
}

// IsSevere reports whether a hard limit is near. The controller then lowers the rate without a bound, unless the writes slow down.
func IsSevere(p Pressure) bool { return p.Level >= severePressure }

// Ramp maps x to 0 up to low, to 1 from high on, and linearly in between.
func Ramp(x, low, high float64) float64 { return min(max((x-low)/(high-low), 0), 1) }

// raise makes the cause the reason for the pressure if its level is the highest so far.
func (p *Pressure) raise(cause string, level float64) {
	if level > p.Level {
		*p = Pressure{level, cause}
	}
}

// Backlog is the work that a shard's writes have left to the background.
type Backlog struct {
	ReplayTime       time.Duration // of the commands since the last checkpoint
	DirtyShare       float64       // of the front's budget; 0 as long as all data fits into memory
	Sublevels        int64         // of the store's level 0
	CollectionLag    float64       // of the garbage in value files, over the lag at which checkpoints wait
	CollectionOutrun bool          // that lag is growing
	DiskEviction     float64       // see EvictionPressure
	DatabaseEviction float64       // the pressure from databases that outgrow their limits
	ExpiryOutrun     bool          // expiry lags, and keys with a TTL are added faster than they are deleted
}

// Pressure returns the highest pressure on a shard among all causes.
func (d *Decision) Pressure(s *Shard, b Backlog) (p Pressure) {
	p.raise("checkpoint", Ramp(float64(b.ReplayTime), float64(throttleReplayTime), float64(maxReplayTime)))
	p.raise("memory", Ramp(b.DirtyShare, throttleDirtyShare, maxDirtyShare))
	p.raise("compaction", Ramp(float64(b.Sublevels), ThrottleSublevels, maxSublevels))
	collection := Ramp(b.CollectionLag, throttleCollectionLag, 1)
	if !b.CollectionOutrun { // the lag takes many seconds to shrink, during which the rate would fall far too low
		collection = min(collection, targetPressure)
	}
	p.raise("compaction", collection)
	if !d.OutOfDisk(s) { // otherwise only writes that free space are accepted
		if d.Bound > 0 {
			p.raise("disk", Ramp(float64(d.Charged), float64(diskHigh(d.Bound)), float64(d.Bound)))
		}
		p.raise("eviction", b.DiskEviction)
	}
	p.raise("eviction", b.DatabaseEviction)
	if b.ExpiryOutrun {
		p.raise("expiry", expiryPressure)
	}
	return p
}

// RateController computes a shard's write rate.
type RateController struct {
	base      float64       // 0 while there is no limit
	measured  float64       // moving average of the actual rate
	peak      float64       // of measured; it decays slowly, so that a short pause of the writes does not lower the limit
	sustained float64       // like measured, over sustainedRateMemory
	calm      time.Duration // since there was pressure
	unused    time.Duration // since the limit has delayed a write
}

// Update returns the rate limit for the next interval, or 0 for none. The arguments describe the interval that has
// ended: its length, the cost of its writes, and whether the limit has delayed any.
func (c *RateController) Update(pressure float64, elapsed, spent time.Duration, delayed bool) (rate float64) {
	seconds := max(elapsed, time.Microsecond).Seconds()
	c.measured += (spent.Seconds()/seconds - c.measured) * -math.Expm1(-seconds/rateMemory.Seconds())
	running := min(seconds, rateMemory.Seconds()) // a longer interval means that the process was suspended
	c.peak = max(c.measured, c.peak*math.Exp(-running/releaseDelay.Seconds()))
	c.sustained += (c.measured - c.sustained) * -math.Expm1(-running/sustainedRateMemory.Seconds())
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
		next = min(max(next, min(c.base, minInitialRate)), max(2*c.peak, minInitialRate))
	}
	if pressure > targetPressure { // a limit far above the actual rate would take seconds to have an effect
		next = min(next, max(c.peak, minInitialRate))
	}
	if pressure < severePressure { // the pressure stays high until a long compaction ends, however low the rate is
		next = max(next, min(c.base, c.sustained/2))
	}
	c.base = max(next, minWriteRate)
	return c.base * max(1-pressure*pressure, minRateFactor)
}
