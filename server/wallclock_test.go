package server

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/platform/process"
)

// TestWallClockShiftsAndSkews checks that the fault-injection clock applies a fixed shift plus a drift that grows with elapsed time.
func TestWallClockShiftsAndSkews(t *testing.T) {
	at := time.Unix(1000, 0)
	var c process.WallClock
	if got := c.Offset(at); got != 0 {
		t.Errorf("without a fault: %v", got)
	}
	c.Set(at, -time.Hour, 500)
	for passed, want := range map[time.Duration]time.Duration{
		0:                -time.Hour,
		time.Second:      -time.Hour + 500*time.Microsecond,
		20 * time.Minute: -time.Hour + 600*time.Millisecond,
	} {
		if got := c.Offset(at.Add(passed)); got != want {
			t.Errorf("after %v: %v, want %v", passed, got, want)
		}
	}
}

// TestDebugClock checks that TTLs follow a small shift by DEBUG LARDER-CLOCK at once, and a large jump only gradually, so that keys do
// not expire at once.
func TestDebugClock(t *testing.T) {
	t.Parallel()
	c := start(t, "enable-debug-command yes").dial()
	left := func() int {
		reply := c.Do("PTTL", "k")
		n, err := strconv.Atoi(strings.TrimSpace(reply[1:]))
		if err != nil {
			t.Fatalf("PTTL: %q", reply)
		}
		return n
	}
	wants := func(reply string, args ...string) {
		t.Helper()
		if got := c.Do(args...); got != reply {
			t.Errorf("%v: %q, want %q", args, got, reply)
		}
	}
	c.Do("SET", "k", "v", "PX", "1000000")
	wants("+OK\r\n", "DEBUG", "LARDER-CLOCK", "900")
	if n := left(); n > 1000000-900 {
		t.Errorf("after a shift of 900 ms, the TTL is %d ms", n)
	}
	wants("+OK\r\n", "DEBUG", "LARDER-CLOCK", "3600000", "-200")
	if n := left(); n < 0 {
		t.Errorf("after a jump of an hour, the key expired at once: %d", n)
	}
	const bad = "-ERR value is not an integer or out of range\r\n"
	wants(bad, "DEBUG", "LARDER-CLOCK", "x")
	wants(bad, "DEBUG", "LARDER-CLOCK", "0", "1000001")
	wants(bad, "DEBUG", "LARDER-CLOCK", "99999999999")
}
