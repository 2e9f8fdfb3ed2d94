package governor

import (
	"math"
	"math/bits"
	"time"
)

// LogLoad determines how large the log's segments need to be. The log holds a few of them beyond its entries, which should be
// little beside the stores. Each new segment delays writes by a sync, however, so it must also last for some time. And each
// takes a file descriptor, so a long log needs large ones.
type LogLoad struct {
	stores   int64         // their size
	peakRate float64       // bytes per second; it decays over peakRateMemory
	peakUsed float64       // of Log.Used; it decays over peakUsedMemory
	at       time.Duration // uptime at which written was recorded; 0 before the first observation
	written  int64
}

// Observe returns the load that follows l, given the log and the size of the stores.
func (l LogLoad) Observe(now time.Duration, log Log, stores int64) LogLoad {
	l.stores = stores
	elapsed := now - l.at
	if l.at != 0 {
		if elapsed < MaxDiskPoll/2 {
			return l
		}
		rate := float64(log.Written-l.written) / elapsed.Seconds()
		l.peakRate = max(l.peakRate*math.Exp(-elapsed.Seconds()/peakRateMemory.Seconds()), rate)
		l.peakUsed *= math.Exp(-elapsed.Seconds() / peakUsedMemory.Seconds())
		if rate >= idleLogBytes/idleLogTime.Seconds() { // an idle log is about to shrink, and would keep a large segment
			l.peakUsed = max(l.peakUsed, float64(log.Used))
		}
	}
	l.at, l.written = max(now, 1), log.Written
	return l
}

// Idle returns the load of a log that has become idle.
func (l LogLoad) Idle() LogLoad {
	l.peakRate, l.peakUsed = 0, 0
	return l
}

// segment returns the size of a segment. It is a power of two, so that it rarely changes and files can be reused.
func (l LogLoad) segment() int64 {
	if l.at == 0 {
		return math.MaxInt64
	}
	size := max(l.stores/storeSegmentDivisor, int64(l.peakRate*minSegmentTime.Seconds()), int64(l.peakUsed)/usedSegmentDivisor, minLoadSegment)
	return 1 << bits.Len64(uint64(size-1))
}
