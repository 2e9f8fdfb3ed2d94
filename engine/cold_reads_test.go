package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// applyLines applies commands as one entry, and returns their replies.
func (e *testEngine) applyLines(lines ...string) string {
	e.t.Helper()
	b := Batch{Replies: &e.out}
	for _, line := range lines {
		addTo(&b, 0, byteArgs(strings.Fields(line)...))
	}
	return e.applyBatch(&b)
}

// openCountingLookups returns an engine, and a function that counts the lookups of single records in its store.
func openCountingLookups(t *testing.T, fs vfs.FS) (*testEngine, func() int64) {
	o := testOptions(fs)
	o.Store.Damaged = func(error) {} // as in a server; otherwise the store remembers no damage
	o.Store.Cache = store.NewCache(1 << 20)
	t.Cleanup(o.Store.Cache.Close)
	engine, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	e := &testEngine{Engine: engine, t: t, clock: 1_000_000}
	t.Cleanup(e.close)
	e.Store().StopBackground()
	return e, func() int64 {
		counts := o.Store.Cache.LookupCounts()
		return counts.Direct + counts.InPebble
	}
}

// A trim removes what the insertions before it in its entry have added, and Apply must not wait for those leaves.
func TestTrimsAfterInsertionsDoNotWait(t *testing.T) {
	e := openColdCollections(t)
	sizes := strings.NewReplacer("<n>", fmt.Sprint(coldElements), "<n-1>", fmt.Sprint(coldElements-1), "<n+1>", fmt.Sprint(coldElements+1))
	const rounds = 30 // so that leaves shrink, merge and disappear
	for _, entry := range []string{
		"LPUSH list x; LTRIM list 0 <n-1>",
		"RPUSH list x; RPUSH list y z; LTRIM list -<n> -1",
		"ZADD zset 1e6 a#; ZREMRANGEBYRANK zset 0 -<n+1>",
		"ZADD zset 1e6 b# 1e6 c#; ZADD zset 1e6 d#; ZREMRANGEBYRANK zset 0 -<n+1>",
		"ZADD zset -1 e# -1 f# -1 g#; ZREMRANGEBYRANK zset <n> -1",
		"XADD stream * field x; XTRIM stream MAXLEN <n>",
	} {
		before := e.Keys().ColdReads().Blocking
		for round := range rounds {
			e.commit()
			e.chill()
			got := e.applyLines(strings.Split(strings.ReplaceAll(sizes.Replace(entry), "#", fmt.Sprint(round)), ";")...)
			if strings.Contains(got, "-ERR") {
				t.Fatalf("%s: %s", entry, got)
			}
		}
		if waits := e.Keys().ColdReads().Blocking - before; waits > rounds/5 {
			t.Errorf("%s: %d blocking reads in %d entries", entry, waits, rounds)
		}
	}
}

// The holes of a sparse bitmap take no lookups, in Apply and on a worker.
func TestSparseBitmapsAreListed(t *testing.T) {
	const bits, gap = 8, 1 << 25 // about 2 000 pieces
	const allowed = 800
	e, lookups := openCountingLookups(t, vfs.NewMem())
	for i := range bits {
		e.do("SETBIT", "a", fmt.Sprint(i*gap), "1")
		e.do("SETBIT", "b", fmt.Sprint(i*gap+gap/2), "1")
	}
	e.Keys().PauseSlotFills(true)
	for _, c := range []struct {
		line  string
		count int
	}{{"BITOP OR out a b", 2 * bits}, {"BITOP XOR out out b", bits}, {"COPY a out REPLACE", bits}} {
		e.commit()
		e.chill()
		before := lookups()
		e.do(strings.Fields(c.line)...)
		if n := lookups() - before; n > allowed {
			t.Errorf("%s: %d lookups for %d bits", c.line, n, c.count)
		}
		e.commit()
		e.chill()
		before = lookups()
		args := byteArgs("BITCOUNT", "out")
		_, err := e.Read(Call{Descriptor: command.Lookup(args[0]), Args: args}, ReadOptions{Now: e.clock}, e.out.Begin(0))
		if got, want := e.out.take(), fmt.Sprintf(":%d\n", c.count); got != want || err != nil {
			t.Errorf("%s: BITCOUNT returns %q, %v; want %q", c.line, got, err, want)
		}
		if n := lookups() - before; n > allowed {
			t.Errorf("%s: BITCOUNT makes %d lookups for %d bits", c.line, n, c.count)
		}
	}
}

// A read that has no seed yet names no nodes that it has drawn.
func TestLookAheadSkipsRandomNodes(t *testing.T) {
	e := openColdCollections(t)
	for _, line := range []string{"SRANDMEMBER set", "SRANDMEMBER set 5", "HRANDFIELD hash", "ZRANDMEMBER zset -3"} {
		args := byteArgs(strings.Fields(line)...)
		var ahead, own keyspace.ColdSet
		r := e.NewReader()
		r.Begin(e.clock, 1)
		r.CollectColdAhead(&ahead, command.Lookup(args[0]), 0, args)
		r.CollectCold(&own, command.Lookup(args[0]), 0, args)
		r.End()
		if ahead.Len() != 0 || own.Len() == 0 {
			t.Errorf("%s names %d nodes ahead and %d with its seed, want none and some", line, ahead.Len(), own.Len())
		}
	}
}

func TestScanOfAHashTagVisitsOneSlot(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	args := []string{"MSET", "{}x", "1", "a{b", "1"}
	for i := range 600 {
		args = append(args, fmt.Sprintf("u:{%d}:%d", i%30, i), "1")
	}
	e.do(args...)
	for _, c := range []struct {
		pattern string
		keys    int
		oneSlot bool
	}{
		{"u:{7}:*", 20, true}, {"u:{29}*", 20, true}, {"u:{7}:7", 1, true}, {"u:{none}*", 0, true},
		{"u:{7*", 20, false}, {"u:{?}:*", 200, false}, {"*{7}*", 20, false}, {`u:\{7}*`, 20, false}, {"u:{[7]}*", 20, false}, {"{}*", 1, false}, {"a{b", 1, false},
	} {
		keys, calls := 0, 0
		for cursor := "0"; calls == 0 || cursor != "0"; calls++ {
			lines := strings.Split(e.do("SCAN", cursor, "MATCH", c.pattern, "COUNT", "5"), "\n")
			cursor, keys = lines[1][1:], keys+len(lines)-3
		}
		if keys != c.keys || (calls <= 5) != c.oneSlot {
			t.Errorf("%s: %d keys in %d calls, want %d keys; one slot: %t", c.pattern, keys, calls, c.keys, c.oneSlot)
		}
	}
}

func TestScanOfColdKeysReturnsLargerPages(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const total = 1000
	for i := range total {
		e.do("SET", fmt.Sprint("key:", i), "1")
	}
	countPages := func(count string) (pages int) {
		keys := 0
		for cursor := "0"; pages == 0 || cursor != "0"; pages++ {
			args := byteArgs("SCAN", cursor, "COUNT", count)
			if _, err := e.Read(Call{Descriptor: command.Lookup(args[0]), Args: args}, ReadOptions{}, &e.out); err != nil {
				t.Fatal(err)
			}
			lines := strings.Fields(e.out.take())
			cursor, keys = lines[1][1:], keys+len(lines)-3
		}
		if keys != total {
			t.Errorf("COUNT %s: %d keys, want %d", count, keys, total)
		}
		return pages
	}
	inMemory := countPages("10")
	e.commit()
	e.chill()
	if usual, small := countPages("10"), countPages("5"); inMemory < 50 || usual > 11 || small < 100 {
		t.Errorf("%d pages in memory, %d of cold keys, and %d with COUNT 5; want about 100, 10 and 200", inMemory, usual, small)
	}
}
