package engine

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
)

const yearMillis = 365 * 24 * 3600 * 1000

// resetClock resets the clock, and stamps later entries accordingly.
func (e *testEngine) resetClock(to int64) {
	e.t.Helper()
	e.want("+OK", command.ResetClock, fmt.Sprint(e.Keys().ClockResets()), fmt.Sprint(to))
	e.clock = to
}

// fillWithTimes stores every kind of data that has a point in time. Some of it has expired afterwards.
func fillWithTimes(e *testEngine) {
	for _, line := range []string{
		"SET plain v", "SET short v PX 100", "SET long v PX 60000", "SET big " + strings.Repeat("x", 300) + " PX 60000",
		"HSET h a 1 b 2 c 3", "HPEXPIRE h 100 FIELDS 1 a", "HPEXPIRE h 50000 FIELDS 1 b", "PEXPIRE h 70000",
		"SADD s a b c", "SPEXPIRE s 100 MEMBERS 1 a", "SPEXPIRE s 40000 MEMBERS 1 b",
		"HSET gone a 1", "HPEXPIRE gone 100 FIELDS 1 a",
		"CACHE.LOCK lock owner 12000", "CL.THROTTLE bucket 9 10 100 10",
		"XGROUP CREATE x g $ MKSTREAM",
	} {
		if got := e.do(strings.Fields(line)...); strings.HasPrefix(got, "-") {
			e.t.Fatalf("%s: %s", line, got)
		}
	}
	for i := range 2500 { // more than one step of each loop
		n, ttl := strconv.Itoa(i), strconv.Itoa(100+i%2*30000)
		e.do("HSETEX", "large", "PX", ttl, "FIELDS", "1", n, "v")
		e.do("SET", "key"+n, "v", "PX", ttl)
		e.do("XADD", "x", "*", "f", "v")
	}
	e.do("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">")
	e.clock += 1000
}

// remainingTimes returns the replies that depend on the time until or since a stored point in time.
func remainingTimes(e *testEngine) (replies []string) {
	for _, line := range []string{
		"PTTL plain", "PTTL short", "PTTL long", "PTTL big", "PTTL h", "HPTTL h FIELDS 3 a b c", "SPTTL s MEMBERS 3 a b c", "EXISTS gone",
		"CACHE.LOCK lock owner 0", "CL.THROTTLE bucket 9 10 100 0", "HLEN large", "HPTTL large FIELDS 3 0 1 2499", "PTTL key0", "PTTL key2499",
		"XINFO CONSUMERS x g", "XPENDING x g - + 3000",
	} {
		replies = append(replies, line+": "+e.do(strings.Fields(line)...))
	}
	return replies
}

// After a reset in either direction, all data behaves as on a shard whose clock was never reset.
func TestResetClockKeepsRemainingTimes(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for _, by := range []int64{-yearMillis, 7_200_000} {
		for _, cold := range []bool{false, true} {
			fs := vfs.NewMem()
			e, twin := openTest(t, fs), openTest(t, vfs.NewMem())
			for _, x := range []*testEngine{e, twin} {
				x.clock = 60 * yearMillis
				fillWithTimes(x)
			}
			if cold {
				e.commit()
				e.chill()
			}
			e.resetClock(e.clock + by)
			e.commit()
			e.close()
			now := e.clock
			e = openTest(t, fs)
			e.clock = now
			for _, passed := range []int64{0, 10_000, 25_000, 40_000} {
				e.clock, twin.clock = e.clock+passed, twin.clock+passed
				got, want := remainingTimes(e), remainingTimes(twin)
				for i := range got {
					if got[i] != want[i] {
						t.Errorf("by %d, cold %t, after %d ms more:\n got %.200q\nwant %.200q", by, cold, passed, got[i], want[i])
					}
				}
				if passed == 0 {
					if got, want := e.do("CACHE.LOCK", "next", "owner", "10"), twin.do("CACHE.LOCK", "next", "owner", "10"); got < want {
						t.Errorf("by %d: got the lock %q, want a token of at least that in %q", by, got, want)
					}
				}
			}
			e.want("+OK", "SET", "absolute", "v", "PXAT", fmt.Sprint(e.clock+5))
			e.want(":5", "PTTL", "absolute")
			e.close()
			twin.close()
		}
	}
}

// An entry that was stamped before a reset, and is applied after it, must not move the clock.
func TestTimestampsFromBeforeAResetAreIgnored(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.clock = 60 * yearMillis
	e.want("+OK", "SET", "k", "v", "PX", "5000")
	stale := Header{Clock: e.clock + 1}
	e.resetClock(59 * yearMillis)
	e.index++
	if err := e.Apply(e.index, 2, new(Batch).Seal(stale), nil); err != nil {
		t.Fatal(err)
	}
	e.want(":5000", "PTTL", "k")
	e.want("-ERR the clock has been reset concurrently", command.ResetClock, "0", "5")
}

// The expiry index of the store must find keys whose deadlines have moved back.
func TestKeysExpireAfterAReset(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	due := func() (names []string) {
		for range 3 {
			keys, err := e.dueKeys(e.clock, 100, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range keys {
				names = append(names, string(k.Key))
			}
		}
		return slices.Compact(names)
	}
	e.clock = 60 * yearMillis
	e.want("+OK", "SET", "k", "v", "PX", "5000")
	e.commit()
	e.chill()
	due()
	e.resetClock(59 * yearMillis)
	e.commit()
	e.chill()
	if got := due(); len(got) > 0 {
		t.Errorf("%q are due early", got)
	}
	e.clock += 6000
	if got := due(); !slices.Equal(got, []string{"k"}) {
		t.Errorf("got the due keys %q, want k", got)
	}
}
