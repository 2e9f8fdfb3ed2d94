package psync

import (
	"slices"
	"time"

	"github.com/larder-db/larder/lock"
)

const (
	// arrivalStep is the resolution of arrival times, and mostArrivals the maximum number of samples. At the maximum,
	// every second sample is dropped.
	arrivalStep  = 100 * time.Millisecond
	mostArrivals = 1 << 15
)

// arrivals records the arrival times of bytes that have not been applied yet.
type arrivals struct {
	mu struct {
		lock.Leaf
		list []arrival
	}
}

// arrival is the approximate arrival time of the bytes after the previous sample, up to offset to.
type arrival struct {
	to uint64
	at time.Time
}

func (a *arrivals) add(to uint64, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if n := len(a.mu.list); n > 0 && at.Sub(a.mu.list[n-1].at) < arrivalStep {
		a.mu.list[n-1].to = to
		return
	}
	if len(a.mu.list) >= mostArrivals {
		for i := range mostArrivals / 2 {
			a.mu.list[i] = a.mu.list[2*i+1]
		}
		a.mu.list = a.mu.list[:mostArrivals/2]
	}
	a.mu.list = append(a.mu.list, arrival{to, at})
}

// of returns the arrival time of the byte at offset, and discards earlier samples.
func (a *arrivals) of(offset uint64) (at time.Time, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := slices.IndexFunc(a.mu.list, func(one arrival) bool { return one.to >= offset })
	if i < 0 {
		return at, false
	}
	a.mu.list = a.mu.list[i:]
	return a.mu.list[0].at, true
}
