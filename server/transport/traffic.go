package transport

import (
	"sync/atomic"
	"time"
)

// Traffic holds a loop's I/O statistics. For TLS, it counts plaintext bytes.
type Traffic struct {
	In, Out       uint64 // bytes
	Reads, Writes uint64 // number of operations
	Turns         uint64
	Busy          time.Duration // time spent in turns, excluding waits

	// LargestIn and LargestOut are the most bytes left in one connection's buffers after a turn in the last
	// recentSeconds: incomplete commands and unwritten replies, respectively.
	LargestIn, LargestOut int
}

// traffic holds a loop's counters. Except for written, only the loop's goroutine accesses them.
type traffic struct {
	Traffic
	wokeAt              time.Time // end of the loop's last wait
	recentIn, recentOut recentMax

	written struct{ bytes, writes atomic.Uint64 } // updated by the streams' writer goroutines
}

// Traffic returns the statistics since the loop started or since ResetTraffic. It must be called on the loop.
func (l *Loop) Traffic() Traffic {
	t := l.traffic.Traffic
	t.Out += l.traffic.written.bytes.Load()
	t.Writes += l.traffic.written.writes.Load()
	if !l.sleep.isBlocked {
		t.Busy += time.Since(l.traffic.wokeAt)
	}
	t.LargestIn, t.LargestOut = l.traffic.recentIn.peakAt(l.now), l.traffic.recentOut.peakAt(l.now)
	return t
}

// ResetTraffic resets the statistics. It must be called on the loop.
func (l *Loop) ResetTraffic() {
	t := &l.traffic
	t.Traffic, t.wokeAt, t.recentIn, t.recentOut = Traffic{}, time.Now(), recentMax{}, recentMax{}
	t.written.bytes.Store(0)
	t.written.writes.Store(0)
}

// recordWrite records that the loop wrote n bytes to the connection's socket.
func (c *Conn) recordWrite(n int) {
	c.sent += uint64(n)
	c.loop.traffic.Out += uint64(n)
	c.loop.traffic.Writes++
}

// recentSeconds is the length of a recentMax's window.
const recentSeconds = 8

// recentMax tracks the maximum value over a sliding window.
type recentMax [recentSeconds]struct {
	second int64
	peak   int
}

func (r *recentMax) record(now time.Time, n int) {
	second := now.Unix()
	if slot := &r[second%recentSeconds]; slot.second != second || n > slot.peak {
		slot.second, slot.peak = second, n
	}
}

func (r *recentMax) peakAt(now time.Time) (peak int) {
	for _, s := range r {
		if s.second > now.Unix()-recentSeconds {
			peak = max(peak, s.peak)
		}
	}
	return peak
}
