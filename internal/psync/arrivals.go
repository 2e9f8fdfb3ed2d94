package psync

import (
	"slices"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// arrivalResolution is the resolution of arrival times, and maxArrivals the maximum number of samples. At the
	// maximum, every second sample is dropped.
	arrivalResolution = 100 * time.Millisecond
	maxArrivals       = 1 << 15
)

// arrivals records the arrival times of bytes that have not been applied yet.
type arrivals struct {
	mu struct {
		lock.Leaf
		list []arrival
	}
}

// arrival is the approximate arrival time of the bytes after the previous sample, up to endOffset.
type arrival struct {
	endOffset uint64
	at        time.Time
}

// add records that the bytes up to endOffset have arrived at the given time.
func (a *arrivals) add(endOffset uint64, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n := len(a.mu.list); n > 0 && at.Sub(a.mu.list[n-1].at) < arrivalResolution {
		a.mu.list[n-1].endOffset = endOffset
		return
	}
	if len(a.mu.list) >= maxArrivals {
		for i := range maxArrivals / 2 {
			a.mu.list[i] = a.mu.list[2*i+1]
		}
		a.mu.list = a.mu.list[:maxArrivals/2]
	}
	a.mu.list = append(a.mu.list, arrival{endOffset, at})
}

// timeOf returns the arrival time of the byte at offset, and discards earlier samples.
func (a *arrivals) timeOf(offset uint64) (at time.Time, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.IndexFunc(a.mu.list, func(sample arrival) bool { return sample.endOffset >= offset })
	if i < 0 {
		return at, false
	}
	a.mu.list = a.mu.list[i:]
	return a.mu.list[0].at, true
}
