package keyspace

import (
	"testing"
	"time"

	"github.com/larder-db/larder/engine/front"
)

func TestColdReadPercentiles(t *testing.T) {
	entries := make([]coldEntry, 98)
	for i := range entries {
		entries[i].space = new(front.Space)
	}
	for slow := 8 * time.Microsecond; slow < time.Minute; slow += slow / 7 {
		var s, other ColdReadStats
		s.record(entries, 2*time.Microsecond)
		other.record(entries[:2], slow)
		s.Add(&other)
		if p50, p99 := s.Percentile(50), s.Percentile(99); p50 != 3*time.Microsecond || p99 < slow || p99 > slow+slow/4 || s.Keys != 100 {
			t.Fatalf("98 reads of 2µs and two of %v: p50 %v, p99 %v, %d keys", slow, p50, p99, s.Keys)
		}
	}
}
