package metrics

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/larder-db/larder/server/internal/observe/waits"
)

// waitMetrics maps the parts of a wait's line in INFO waitstats to metrics.
var waitMetrics = []partMetric{
	{"usec", "larder_wait_seconds_total", "Time of the requests of this node's clients, by wait.", prometheus.CounterValue, micros},
	{"forwarded_usec", "larder_forwarded_wait_seconds_total", "Time that forwarded requests have spent on this node, by wait.", prometheus.CounterValue, micros},
}

var (
	responseTimes     = prometheus.NewDesc("larder_response_seconds", "Response times of this node's clients, with all waits, by kind: read, write, or bulk for long pipelines of writes.", []string{"kind"}, nil)
	schedulingLatency = prometheus.NewDesc("larder_scheduling_latency_seconds", "A sample of the times for which goroutines have waited for a CPU.", nil, nil)
)

// sendWaitHistograms sends the histograms of INFO waitstats.
func (s *scrape) sendWaitHistograms(to chan<- prometheus.Metric) {
	s.sendHistogram(to, "larder_response_time_read", responseTimes, "read")
	s.sendHistogram(to, "larder_response_time_write", responseTimes, "write")
	s.sendHistogram(to, "larder_response_time_bulk", responseTimes, "bulk")
	s.sendHistogram(to, "larder_scheduling_latency", schedulingLatency)
}

func (s *scrape) sendHistogram(to chan<- prometheus.Metric, field string, desc *prometheus.Desc, labels ...string) {
	summary, counts := parts(s.fields[field]), parts(s.fields[field+"_buckets"])
	count, ok := number(summary["count"])
	if !ok {
		return
	}
	buckets, below := map[float64]uint64{}, uint64(0)
	for i := range waits.Buckets - 1 {
		bound := waits.UpperBound(i).Microseconds()
		n, _ := number(counts[strconv.FormatInt(bound, 10)]) // an empty bucket is omitted
		below += uint64(n)
		buckets[float64(bound)/1e6] = below
	}
	sum, _ := number(summary["usec"])
	m, err := prometheus.NewConstHistogram(desc, uint64(count), sum*micros, buckets, labels...)
	if err != nil {
		m = prometheus.NewInvalidMetric(desc, err)
	}
	to <- m
}
