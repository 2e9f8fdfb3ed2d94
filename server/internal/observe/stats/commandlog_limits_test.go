package stats

import (
	"bytes"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

func TestLimitsAgreeWithTheConfiguration(t *testing.T) {
	for _, micros := range []int64{-1, 0, 1, 10_000, math.MaxInt64} {
		v := &config.Values{SlowlogLogSlowerThan: micros, LargeRequestBytes: -1}
		limits := LogLimitsOf(v)
		for _, took := range []time.Duration{0, 999, 1000, 10*time.Millisecond - 1, 10 * time.Millisecond, time.Hour} {
			if got, want := took >= limits.Slow, IsSlow(took, v); got != want {
				t.Errorf("%v with a threshold of %d µs: slow = %v, want %v", took, micros, got, want)
			}
		}
		if logsWaits := limits.Waits.Log > 0; logsWaits != (micros > 0) || limits.MayBeLarge(1<<20, 1<<30) {
			t.Errorf("the limits for %d µs are %+v", micros, limits)
		}
	}
}

func TestEstimateMissesNoLargeRequest(t *testing.T) {
	for _, size := range []int{0, 9, 10, 99_999, 100_000} {
		arg := make([]byte, size)
		want := int64(len(fmt.Sprintf("*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n", size, arg)))
		limits := LogLimitsOf(&config.Values{LargeRequestBytes: want})
		if got := EncodedSize([][]byte{[]byte("GET"), arg}); got != want || !limits.MayBeLarge(2, 3+size) {
			t.Errorf("a key of %d bytes: the size is %d, want %d and an estimate at least as high", size, got, want)
		}
	}
}

func TestSummaryHasNoMoreThanTheSlowLog(t *testing.T) {
	args := bytes.Fields([]byte("SET session:1234 value"))
	for maxLen, want := range map[int64]string{0: "", 1: "session:"} {
		var summary waits.Command
		Summarize(&summary, command.Lookup(args[0]), args, &config.Values{SlowlogMaxLen: maxLen, SlowlogMaxArgBytes: 8})
		if string(summary.Key) != want {
			t.Errorf("with slowlog-max-len %d, the key is %q, want %q", maxLen, summary.Key, want)
		}
	}
}
