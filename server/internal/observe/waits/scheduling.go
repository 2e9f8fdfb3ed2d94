package waits

import (
	"runtime/metrics"
	"time"
)

// SchedulingLatency returns the Go runtime's sample of the times for which runnable goroutines have waited for a CPU, since the
// process started. Its sum is a lower bound.
func SchedulingLatency() (h Histogram) {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindFloat64Histogram {
		return h
	}
	latencies := sample[0].Value.Float64Histogram()
	for i, n := range latencies.Counts {
		h.Record(time.Duration(max(latencies.Buckets[i], 0)*float64(time.Second)), n)
	}
	return h
}
