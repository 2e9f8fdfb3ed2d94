package governor

import (
	"math"
	"math/bits"
	"time"
)

// LogLoad determines how large the log's segments need to be. The log holds a few of them beyond its entries, which should be
// little beside the stores. Each new segment delays writes by a sync, however, so it must also last for some time.
type LogLoad struct {
	stores   int64         // their size
	peakRate float64       // bytes per second; it decays over peakRateMemory
	at       time.Duration // uptime at which written was recorded; 0 before the first observation
	written  int64
}

// Observe returns the load that follows l, given Log.Written and the size of the stores.
func (l LogLoad) Observe(now time.Duration, written, stores int64) LogLoad {
	l.stores = stores
	elapsed := now - l.at
	if l.at != 0 {
		if elapsed < MaxDiskPoll/2 {
			return l
		}
		decayed := l.peakRate * math.Exp(-elapsed.Seconds()/peakRateMemory.Seconds())
		l.peakRate = max(decayed, float64(written-l.written)/elapsed.Seconds())
	}
	l.at, l.written = max(now, 1), written
	return l
}

// Idle returns the load of a log that has become idle.
func (l LogLoad) Idle() LogLoad {
	l.peakRate = 0
	return l
}

// segment returns the size of a segment. It is a power of two, so that it rarely changes and files can be reused.
func (l LogLoad) segment() int64 {
	if l.at == 0 {
		return math.MaxInt64
	}
	size := max(l.stores/storeSegmentDivisor, int64(l.peakRate*minSegmentTime.Seconds()), minLoadSegment)
	return 1 << bits.Len64(uint64(size-1))
}
