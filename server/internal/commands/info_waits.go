package commands

import (
	"fmt"
	"strings"

	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/session"
)

// infoWaitStats writes the response times and their waits. It needs no loop and no shard.
func infoWaitStats(f *infoSnapshot, b *infoText) {
	stats := f.host.Node.Waits().Stats()
	for _, class := range []waits.Class{waits.Read, waits.Write} {
		b.histogram("larder_response_time_"+class.String(), &stats.Responses[class])
	}
	b.histogram("larder_response_time_bulk", &stats.Bulk)
	for w := range waits.Count {
		fmt.Fprintf(b, "waitstat_%s:usec=%.0f,forwarded_usec=%.0f\r\n", w, 1e6*stats.Waited[w], 1e6*stats.Forwarded[w])
	}
	b.histogram("larder_scheduling_latency", new(waits.SchedulingLatency()))
	b.int("larder_cpu_throttled_usec", session.ThrottledTime.Get().Microseconds())
}

// histogram writes two fields: name with a summary, and name_buckets with the counts of the buckets that are not empty, by
// their upper bounds. Times are in microseconds.
func (b *infoText) histogram(name string, h *waits.Histogram) {
	fmt.Fprintf(b, "%s:count=%d,usec=%.0f,p50=%d,p99=%d,p99.9=%d\r\n", name, h.Count(), 1e6*h.Seconds,
		h.Percentile(50).Microseconds(), h.Percentile(99).Microseconds(), h.Percentile(99.9).Microseconds())
	var buckets []string
	for i, n := range h.Counts[:waits.Buckets-1] {
		if n > 0 {
			buckets = append(buckets, fmt.Sprintf("%d=%d", waits.UpperBound(i).Microseconds(), n))
		}
	}
	b.text(name+"_buckets", strings.Join(buckets, ","))
}
