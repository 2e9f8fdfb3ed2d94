package process

import (
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// WallClock is the offset that the shards add to the machine's wall clock. DEBUG LARDER-CLOCK sets it to simulate an
// operator or a faulty time service changing the clock. The monotonic clock is not affected.
type WallClock struct {
	mu struct {
		lock.Leaf
		shift time.Duration // offset at the time since
		skew  int64         // drift in parts per million
		since time.Time
	}
}

// Offset returns how far this clock is ahead of the machine's at time t.
func (c *WallClock) Offset(t time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.shift + time.Duration(float64(t.Sub(c.mu.since))*float64(c.mu.skew)/1e6)
}

// Set puts the clock ahead of the machine's by shift at time t, and makes it gain skew parts per million from then on.
func (c *WallClock) Set(t time.Time, shift time.Duration, skew int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.shift, c.mu.skew, c.mu.since = shift, skew, t
}
