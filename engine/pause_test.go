package engine

import (
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A read during a pause either waits, or sees the state before the command. Other keys are served from memory and from disk.
func TestPausedCommandShowsNoPartOfItsChanges(t *testing.T) {
	for _, c := range [][2]string{
		{"ZREMRANGEBYRANK zset 0 2000", "ZRANGE zset 1000 1001"},
		{"ZREMRANGEBYRANK zset 0 3800", "ZRANGE zset 1000 1001"}, // rebuilds the set
		{"SINTERSTORE part1 set part2", "SSCAN part1 0"},
		{"COPY list zset REPLACE", "ZRANGE zset 0 1"},
		{"XGROUP DELCONSUMER stream g 1", "XPENDING stream g - + 3"},
	} {
		t.Run(c[0], func(t *testing.T) {
			e := openSweepable(t)
			read := byteArgs(strings.Fields(c[1])...)
			before, conflicts := e.doAt(12, 1, strings.Fields(c[1])...), 0
			e.Keys().SetPauseHook(keyspace.PauseHook{Always: true, Paused: func(evict func()) {
				evict()
				e.wantAdmitted("SCARD part8", ":444")
				if got, ok := e.readResident(read); !ok {
					conflicts++
				} else if got != before {
					t.Errorf("%s returns %.60q, want %.60q", c[1], got, before)
				}
			}})
			e.do(strings.Fields(c[0])...)
			if conflicts == 0 {
				t.Error("no read had to wait")
			}
		})
	}
}

// readResident answers a read from memory. ok is false if it conflicts with the running entry, or is cold.
func (e *testEngine) readResident(args [][]byte) (text string, ok bool) {
	desc, r := command.Lookup(args[0]), e.NewReader()
	r.Begin(e.clock, 1)
	defer r.End()
	if r.Conflicts(desc, 0, args) {
		return "", false
	}
	var out script
	outcome, err := r.Do(desc, 0, args, &out)
	if err != nil {
		e.t.Error(err)
	}
	return strings.TrimSuffix(out.take(), "\n"), outcome == Answered
}

func TestPauseLeavesTheCommandsSlotsAlone(t *testing.T) {
	e := openSweepable(t)
	e.do("MSET", "{set}hot", "1", "{set}cold", "1", "other", "1")
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	e.do("MGET", "other", "{set}hot")
	pauses := 0
	e.Keys().SetPauseHook(keyspace.PauseHook{Paused: func(evict func()) {
		pauses++
		evict()
		if err := e.Keys().Fetch([]keyspace.Key{{Key: []byte("{set}cold")}}); err != nil {
			t.Error(err)
		}
		for key, want := range map[string]bool{"{set}hot": true, "{set}cold": false, "other": false} {
			if _, got := e.readResident(byteArgs("GET", key)); got != want {
				t.Errorf("%s is resident: %t, want %t", key, got, want)
			}
		}
	}})
	e.want(":4000", "SUNIONSTORE", "out", "set")
	if pauses == 0 {
		t.Error("the command has not paused")
	}
}

// Scans name no key. They pause too, and the eviction during a pause does not change their replies.
func TestScansPause(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	for i := range 2000 {
		e.do("SET", strconv.Itoa(i), "1")
		e.do("BLESS", "SET", strconv.Itoa(i), "NO-EVICT")
	}
	e.do("EVAL", "redis.call('SELECT', 1) for i = 1, 2000 do redis.call('SET', i, 1, 'PX', 1) end", "0")
	e.commit()
	e.clock += 2
	for _, words := range [][]string{
		{"EVAL", "return redis.call('KEYS', '*7')", "0"},
		{"EVAL", "return redis.call('SCAN', 0, 'COUNT', 1500)", "0"},
		{"EVAL", "redis.call('SELECT', 1) return redis.call('RANDOMKEY')", "0"},
		{"KEYS", "*7"}, // a read in a batch, as in a transaction
		{"BLESS", "SCAN", "0", "NO-EVICT", "COUNT", "9999"},
	} {
		e.Keys().SetPauseHook(keyspace.PauseHook{})
		want, pauses := e.doAt(12, 1, words...), 0
		e.Keys().SetPauseHook(keyspace.PauseHook{Paused: func(evict func()) {
			pauses++
			evict()
			e.wantAdmitted("EXISTS absent", ":0")
		}})
		if got := e.doAt(12, 1, words...); got != want || got[0] == '-' || pauses < 40 {
			t.Errorf("%s: %.80q after %d pauses, want %.80q after at least 40", words, got, pauses, want)
		}
	}
}

// A script may be stopped while it receives a long reply without the latch.
func TestScriptStopsDuringAPause(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("EVAL", "for i = 1, 3000 do redis.call('SET', ('k'):rep(500)..i, 1) end", "0")
	_, args := command.LoggedScriptWithBudget(command.Lookup([]byte("EVAL")), byteArgs("EVAL", "return #redis.call('KEYS', '*')", "0"), nil, 0, "", 1e7, 1<<20)
	if got := e.doAt(12, 1, words(args)...); !strings.Contains(got, "budget of memory") {
		t.Errorf("got %q, want the error of the memory limit", got)
	}
	e.want(":3000", "DBSIZE")
}

// openWithSlowClock returns an engine for which each reading of the clock takes 200 µs.
func openWithSlowClock(t *testing.T) *testEngine {
	var now atomic.Int64
	o := testOptions(vfs.NewMem())
	o.Clock = func() time.Duration { return time.Duration(now.Add(int64(200 * time.Microsecond))) }
	opened, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	e := &testEngine{Engine: opened, t: t, clock: 1_000_000}
	t.Cleanup(e.close)
	return e
}

func TestSlowEntryOfShortCommandsAdmitsReaders(t *testing.T) {
	e, admitted := openWithSlowClock(t), 0
	e.do("SET", "other", "1")
	e.Keys().SetPauseHook(keyspace.PauseHook{Latched: func(held bool) {
		if !held {
			admitted++
			e.wantAdmitted("STRLEN other", ":1")
			e.wantConflict("GET counter")
		}
	}})
	b := &Batch{Replies: &e.out}
	for range 900 {
		addTo(b, 0, byteArgs("INCR", "counter"))
	}
	e.applyBatch(b)
	if admitted < 3 {
		t.Errorf("the entry has admitted readers %d times, want at least 3", admitted)
	}
}

func TestSplittingAValueAdmitsReaders(t *testing.T) {
	e, pauses := openWithSlowClock(t), 0
	e.do("SET", "other", "1")
	e.Keys().SetPauseHook(keyspace.PauseHook{Paused: func(evict func()) {
		pauses++
		evict()
		e.wantAdmitted("STRLEN other", ":1")
		e.wantConflict("GET page")
	}})
	page := strings.Repeat("0123456789", 100_000)
	e.doAt(12, 1, "SET", "page", page)
	if pauses < 4 {
		t.Errorf("the command has paused %d times, want at least 4", pauses)
	}
	e.Keys().SetPauseHook(keyspace.PauseHook{})
	if got := e.do("GET", "page"); !strings.Contains(got, page) {
		t.Errorf("GET returns %d other bytes", len(got))
	}
}
