package waits

import (
	"slices"
	"time"
)

const (
	// Round trips are sampled by time, so that the many victims of one stall do not outvote the ordinary requests.
	tripSampleInterval = 90 * time.Millisecond
	minTripSamples     = 5
	maxTripSamples     = 128
	// ordinaryFactor allows for a write that waits for the previous commit, and for jitter.
	ordinaryFactor = 3
	// maxUsualTrip is the most that distance can explain.
	maxUsualTrip = 300 * time.Millisecond
)

// Remote returns the time that was spent waiting for other nodes.
func (t *Times) Remote() time.Duration { return t[Quorum] + t[Leader] }

// roundTrips estimates how long a class of requests usually waits for other nodes.
type roundTrips struct {
	samples   ring[time.Duration]
	sampledAt time.Duration
	median    time.Duration
	isCurrent bool // median reflects all samples
}

func (r *roundTrips) sample(remote, now time.Duration) {
	if remote > 0 && (len(r.samples.items) == 0 || now-r.sampledAt >= tripSampleInterval) {
		r.samples.add(remote, maxTripSamples)
		r.sampledAt, r.isCurrent = now, false
	}
}

// isOrdinary reports whether the distance between the nodes explains a wait for them.
func (r *roundTrips) isOrdinary(remote time.Duration) bool {
	if n := len(r.samples.items); !r.isCurrent && n >= minTripSamples {
		r.median = slices.Sorted(slices.Values(r.samples.items))[n/2]
		r.isCurrent = true
	}
	return r.median <= maxUsualTrip && remote <= ordinaryFactor*r.median
}
