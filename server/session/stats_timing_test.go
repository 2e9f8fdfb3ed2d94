package session

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/server/config"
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
		s.record(1500*time.Nanosecond, false)
	}
	for range 10 {
		s.record(100*time.Microsecond, false)
	}
	for percent, want := range map[float64][2]time.Duration{
		0: {1024, 1100}, 50: {1500, 1700}, 90: {2048, 2048}, 91: {65536, 75000}, 100: {131072, 131072},
	} {
		if got := s.Percentile(percent); got < want[0] || got > want[1] {
			t.Errorf("Percentile(%v) = %v, want a value in %v", percent, got, want)
		}
	}
}

func TestSlowLogShortensCommands(t *testing.T) {
	var args [][]byte
	for range 40 {
		args = append(args, []byte(strings.Repeat("x", 200)))
	}
	v := &config.Values{SlowlogMaxArgs: 32, SlowlogMaxArgBytes: 128}
	got := truncateSlowArgs(args, v)
	if len(got) != 32 || got[31] != "... (9 more arguments)" || got[0] != strings.Repeat("x", 128)+"... (72 more bytes)" {
		t.Errorf("got %d arguments, %q … %q", len(got), got[0], got[len(got)-1])
	}
	if got := truncateSlowArgs(args[:32], v); len(got) != 32 || got[31] != got[0] {
		t.Errorf("32 arguments: the last is %q, want %q", got[31], got[0])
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

func TestVictimsDoNotPushOutTheirCause(t *testing.T) {
	var log SlowLog
	log.add(SlowEntry{}, 4)
	for range 100 {
		log.add(SlowEntry{isVictim: true}, 4)
	}
	log.add(SlowEntry{}, 4)
	var ids []int64
	for _, e := range log.Newest(10) {
		ids = append(ids, e.ID)
	}
	if want := []int64{101, 100, 99, 0}; !slices.Equal(ids, want) {
		t.Errorf("the log has the entries %v, want %v", ids, want)
	}
}
