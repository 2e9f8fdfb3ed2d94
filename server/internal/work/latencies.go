package work

import (
	"math/bits"
	"time"
)

const (
	latencyUnit  = 250 * time.Microsecond
	latencySteps = 4 // buckets per power of two

	// latencyBuckets is the length of latencies. The last bucket begins at seven seconds.
	latencyBuckets = 14 * latencySteps
)

// latencies is a histogram, indexed by latencyBucket.
type latencies [latencyBuckets]uint64

// latencyBucket returns the bucket of a latency.
func latencyBucket(d time.Duration) int {
	units := uint64(max(d, 0) / latencyUnit)
	shift := max(bits.Len64(units)-bits.Len64(latencySteps), 0)
	return min(shift*latencySteps+int(units>>shift), latencyBuckets-1)
}

// since returns the number of latencies that were added after l was equal to earlier, and the start of the bucket that
// holds their 99th percentile.
func (l *latencies) since(earlier *latencies) (count uint64, tail time.Duration) {
	for i := range l {
		count += l[i] - earlier[i]
	}
	var slower uint64
	for i := len(l) - 1; i > 0; i-- {
		if slower += l[i] - earlier[i]; slower > count/100 {
			shift := max(i/latencySteps-1, 0)
			return count, time.Duration(i-shift*latencySteps) << shift * latencyUnit
		}
	}
	return count, 0
}
