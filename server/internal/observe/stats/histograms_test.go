package stats

import (
	"math"
	"testing"
	"time"
)

func TestDurationBuckets(t *testing.T) {
	t.Parallel()
	for took, want := range map[time.Duration]int64{0: 1, 1023: 1, 1024: 2, 2047: 2, 5 * time.Microsecond: 8, time.Hour: 1073741} {
		if got := ClassEnd(bucketOf(took)); got != want {
			t.Errorf("%v is in the bucket up to %d µs, want %d", took, got, want)
		}
	}
}

func TestPercentiles(t *testing.T) {
	var s CommandStat
	for range 90 {
		s.Record(1500*time.Nanosecond, false)
	}
	for range 10 {
		s.Record(100*time.Microsecond, false)
	}
	for percent, want := range map[float64][2]time.Duration{
		0: {1024, 1100}, 50: {1500, 1700}, 90: {2048, 2048}, 91: {65536, 75000}, 100: {131072, 131072},
	} {
		if got := s.Percentile(percent); got < want[0] || got > want[1] {
			t.Errorf("Percentile(%v) = %v, want a value in %v", percent, got, want)
		}
	}
}

func TestRate(t *testing.T) {
	var r rateSampler
	if r.perSecond() != [rated]float64{} {
		t.Errorf("the rates without samples are %v, want 0", r.perSecond())
	}
	at := time.Unix(1000, 0)
	for i := range 40 {
		r.sample(at.Add(time.Duration(i)*100*time.Millisecond), [rated]uint64{RatedCalls: uint64(i * 50), RatedBusy: 7})
		if got := r.perSecond(); i > 0 && (math.Abs(got[RatedCalls]-500) > 1e-6 || got[RatedBusy] != 0) {
			t.Fatalf("the rates after %d samples are %v, want 500 calls and 0 busy", i+1, got)
		}
	}
	r.sample(at.Add(4*time.Second), [rated]uint64{})
	if got := r.perSecond(); got != [rated]float64{} {
		t.Errorf("the rates after a reset are %v, want 0", got)
	}
}
