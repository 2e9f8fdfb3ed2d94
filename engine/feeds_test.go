package engine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

func testFeed(name string, prefixes ...string) keyspace.FeedDefinition {
	if len(prefixes) == 0 {
		prefixes = []string{""}
	}
	return keyspace.FeedDefinition{Name: name, Prefixes: prefixes, Classes: keyspace.FeedClasses, NewValues: true, MaxValue: 64 << 10}
}

func createFeed(d keyspace.FeedDefinition) []string {
	return []string{command.CreateFeed, string(d.Encode())}
}

func openWithFeed(t testing.TB, d keyspace.FeedDefinition) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	e.want(":1", createFeed(d)...)
	return e
}

// wantRecords compares the records of a stream, each as sorted name=value pairs without seq, and then trims them.
func (e *testEngine) wantRecords(stream string, want ...string) {
	e.t.Helper()
	streams, _ := readShards(e.t, 0, e.Engine)
	var got []string
	for _, r := range streams[stream] {
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(r)) {
			if name != "seq" && (name != "expires" || r[name] != "0") {
				pairs = append(pairs, name+"="+r[name])
			}
		}
		got = append(got, strings.Join(pairs, " "))
	}
	if !slices.Equal(got, want) {
		e.t.Fatalf("the records of %s are\n%s\nwant\n%s", stream, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	e.do("XTRIM", stream, "MAXLEN", "0")
}

func (e *testEngine) wantError(part string, words ...string) {
	e.t.Helper()
	if got := e.do(words...); !strings.HasPrefix(got, "-") || !strings.Contains(got, part) {
		e.t.Fatalf("%.60q: got %.200q, want an error with %q", words, got, part)
	}
}

// TestFeedRecords checks the event, type, old value and new value in a feed's records for writes of several types, expiry, renames,
// eviction and flushes. Values over the limit are marked as truncated.
func TestFeedRecords(t *testing.T) {
	d := testFeed("f", "a", "b")
	d.OldValues, d.MaxValue = true, 60
	e := openWithFeed(t, d)
	e.do("SET", "a", "1", "PX", "10")
	e.do("SET", "other", "1")
	e.do("SETNX", "a", "no change")
	e.do("INCR", "a")
	e.wantRecords("f", "event=set expires=1000010 key=a old_type=none type=string value=1", "event=incrby expires=1000010 key=a old=1 old_type=string type=string value=2")
	e.clock += 11
	e.do("HSET", "a", "x", "1", "y", "2")
	e.wantRecords("f", "event=expired key=a old=2 old_type=string type=none", "event=hset key=a old_type=none partial=1 type=hash value.x=1 value.y=2")
	e.do("HPEXPIRE", "a", "5", "FIELDS", "1", "x")
	e.clock += 6
	e.do("LARDER.EXPIRE", "a")
	e.wantRecords("f", "event=hexpire expires.x=1000016 key=a old.x=1 old_type=hash partial=1 type=hash value.x=1", "deleted.x= event=hexpired key=a old.x=1 old_type=hash partial=1 type=hash")
	e.do("RENAME", "a", "b")
	e.do("PEXPIRE", "b", "-1")
	e.wantRecords("f", "event=rename_from key=a old.y=2 old_type=hash type=none", "event=rename_to key=b old_type=none type=hash value.y=2", "event=del key=b old.y=2 old_type=hash type=none")
	e.do("RPUSH", "a", "p", "q")
	e.do("JSON.SET", "b", "$", `{"n": 1}`)
	e.do("SET", "a", strings.Repeat("x", 61))
	e.do("LARDER.EVICT", "ALLKEYS", "f", "a")
	e.do("FLUSHALL")
	e.wantRecords("f", "event=rpush key=a old_type=none type=list value.0=p value.1=q", `event=json.set key=b old_type=none type=ReJSON-RL value={"n":1}`,
		"event=set key=a old.0=p old.1=q old_type=list truncated=value type=string", "event=evicted key=a old_type=string truncated=old type=none", "event=flush slots=0-16383")
	e.want(":1", "DBSIZE")
}

// TestFeedFiltersEventsAndNeverFeedsAFeed checks that a feed records only the event classes in its definition, and that writes to a
// feed's own stream are never recorded.
func TestFeedFiltersEventsAndNeverFeedsAFeed(t *testing.T) {
	d := testFeed("deletions")
	d.Classes, d.NewValues = keyspace.ClassGeneric, false
	e := openWithFeed(t, d)
	e.want(":1", createFeed(testFeed("all"))...)
	e.do("SADD", "s", "m")
	e.do("SREM", "s", "m")
	e.wantRecords("deletions", "event=del key=s type=none")
	e.wantRecords("all", "event=sadd key=s partial=1 type=set value.m=", "event=srem key=s type=none")
	e.wantRecords("all")
}

// TestFeedReadsOldValuesOfColdKeys checks that records contain the old values of cold keys that expire, or are deleted,
// evicted or overwritten.
func TestFeedReadsOldValuesOfColdKeys(t *testing.T) {
	d := testFeed("f", "k")
	d.NewValues, d.OldValues = false, true
	e := openWithFeed(t, d)
	val := strings.Repeat("v", 300)
	for _, key := range []string{"k1", "k2", "k3", "k4"} {
		e.do("SET", key, val, "PX", key[1:]+"0")
	}
	e.do("XTRIM", "f", "MAXLEN", "0")
	e.commit()
	e.chill()
	e.clock += 15
	e.do("EVAL", "redis.call('TYPE', 'k1') redis.call('DEL', 'k2')", "0") // undeclared keys are not prefetched
	e.do("LARDER.EVICT", "ALLKEYS", "k3")
	e.do("SET", "k4", "new")
	old := " old=" + val + " old_type=string type="
	e.wantRecords("f", "event=expired key=k1"+old+"none", "event=del key=k2"+old+"none", "event=evicted key=k3"+old+"none", "event=set key=k4"+old+"string")
}

// TestFeedDefinitions checks the rules for creating and dropping feeds: names, repeated creation and the maximum number. Ordinary
// commands cannot modify a feed's stream, and definitions survive a restart.
func TestFeedDefinitions(t *testing.T) {
	fs := vfs.NewMem()
	e := openTest(t, fs)
	e.do("SET", "taken", "1")
	e.wantError("is not an empty stream", createFeed(testFeed("taken"))...)
	e.wantError("malformed", command.CreateFeed, "x")
	e.do("XGROUP", "CREATE", "f", "early", "$", "MKSTREAM")
	e.want(":1", createFeed(testFeed("f"))...)
	e.want(":0", createFeed(testFeed("f"))...)
	e.wantError("other options", createFeed(testFeed("f", "p"))...)
	for _, words := range [][]string{{"DEL", "f"}, {"SET", "f", "1"}, {"XADD", "f", "*", "a", "b"}, {"EXPIRE", "f", "1"}, {"RENAME", "f", "g"}, {"MOVE", "f", "1"}, {"COPY", "taken", "f", "REPLACE"}} {
		e.wantError("stream of a feed", words...)
	}
	e.wantError("cannot be swapped", "SWAPDB", "0", "1")
	e.commit()
	e.close()

	e = openTest(t, fs)
	defer e.close()
	e.do("SET", "a", "1")
	if got := e.do("XREADGROUP", "GROUP", "early", "c", "STREAMS", "f", ">"); !strings.Contains(got, "$key\n$a") {
		t.Fatalf("after a restart: got %q, want a record", got)
	}
	for i := 1; i < keyspace.MaxFeeds; i++ {
		e.want(":1", createFeed(testFeed(fmt.Sprint("f", i)))...)
	}
	e.wantError("at most 32 feeds", createFeed(testFeed("g"))...)
	e.want(":1", command.DropFeed, "0", "f")
	e.want(":0", command.DropFeed, "0", "f")
	e.want(":0", "EXISTS", "f")
}

// TestFeedRetention checks that a feed's stream is trimmed to its maximum length and by the age of its records.
func TestFeedRetention(t *testing.T) {
	d := testFeed("f")
	d.MaxLen, d.Retain = 3, 100
	e := openWithFeed(t, d)
	for i := range 5 {
		e.clock += 10
		e.do("SET", "a", fmt.Sprint(i))
	}
	e.want(":3", "XLEN", "f")
	e.clock += 95
	e.want(":2", command.TrimFeeds)
	if got := e.do("XRANGE", "f", "-", "+"); !strings.Contains(got, "$seq\n$5\n") {
		t.Fatalf("got %q, want the fifth record", got)
	}
}

// TestFullFeedRejectsWrites checks that a full feed with ONFULL REJECT refuses writes, scripts and transactions on its keys until
// records are acknowledged. Other keys, expiry and scripts that have already written are unaffected.
func TestFullFeedRejectsWrites(t *testing.T) {
	d := testFeed("f", "k")
	d.MaxLen, d.Retain, d.Reject = 2, 1, true
	e := openWithFeed(t, d)
	e.do("XGROUP", "CREATE", "f", "g", "0")
	e.do("SET", "k1", "1", "PX", "5")
	e.want("+OK", "EVAL", "redis.call('SET', 'k2', 1) return redis.call('SET', 'k3', 1)", "0") // not stopped halfway
	e.wantError("FEEDFULL", "SET", "k4", "1")
	e.wantError("FEEDFULL", "EVAL", "redis.call('SET', 'other', 1) redis.call('SET', KEYS[1], 1)", "1", "k4")
	exec := command.AppendNested(command.AppendNested(command.BeginExec(command.Guard{}, 2), 0, byteArgs("SET", "other", "1")), 0, byteArgs("DEL", "k2"))
	var words []string
	for _, a := range exec {
		words = append(words, string(a))
	}
	e.wantError("FEEDFULL", words...)
	e.want(":0", "EXISTS", "other", "k4")
	e.want("+OK", "SET", "other", "1")
	e.clock += 10
	e.want(":1", "LARDER.EXPIRE", "k1")
	e.want(":0", command.TrimFeeds)

	e.do("XREADGROUP", "GROUP", "g", "c", "STREAMS", "f", ">")
	e.wantError("FEEDFULL", "SET", "k4", "1")
	list, err := e.Keys().FeedStatuses(e.clock)
	if s := list[0].Streams[0]; err != nil || !s.Full || s.Lag != 4 || s.LagMillis != 10 {
		t.Fatalf("got %+v, %v; want a full stream with a lag of 4 records and 10 ms", s, err)
	}
	e.want(":3", "XACK", "f", "g", "1000000-0", "1000000-1", "1000000-2")
	e.want("+OK", "SET", "k4", "1")
	e.want(":2", "XLEN", "f")
}

// TestScriptsPayForFeedValues checks that the values that a feed reads for a script's writes count against the script's budget, even if
// no record results. The script's reads cost nothing extra.
func TestScriptsPayForFeedValues(t *testing.T) {
	cost := func(prefix string, oldValues bool, call string) int64 {
		d := testFeed("f", prefix)
		d.NewValues, d.OldValues, d.MaxValue = !oldValues, oldValues, 20_000
		e := openWithFeed(t, d)
		e.want(":5000", append([]string{"RPUSH", "list"}, slices.Repeat([]string{"x"}, 5000)...)...)
		before := e.done.commands.Load()
		e.want("_", "EVAL", "for i = 1, 20 do redis.call("+call+") end", "0")
		return e.done.commands.Load() - before
	}
	for _, c := range []struct {
		call            string
		oldValues, pays bool
	}{
		{"'LSET', 'list', 0, i", false, true},
		{"'LPOP', 'list', 0", true, true}, // changes nothing
		{"'LLEN', 'list'", true, false},
	} {
		plain, matching := cost("other", c.oldValues, c.call), cost("list", c.oldValues, c.call)
		if c.pays && matching < 10*plain || !c.pays && matching > 2*plain {
			t.Errorf("%s costs as much as %d SETs, and %d if no feed matches", c.call, matching, plain)
		}
	}
}

// exceedMemoryInRead returns a script that sets the key a, and is then aborted while GET writes the value of key.
func exceedMemoryInRead(key string) []string {
	return words(withAllowance("redis.call('SET', 'a', 1) local t = {} for i = 1, 100 do t[i] = redis.call('GET', '"+key+"') end", 0))
}

// TestFeedContinuesAfterAbortedScript checks that a feed records the writes around a script that is aborted at its memory limit, and those
// of the script only if they remain.
func TestFeedContinuesAfterAbortedScript(t *testing.T) {
	for level, values := range map[uint8]string{keyspace.UndoLevel - 1: "0 1 2", keyspace.UndoLevel: "0 2"} {
		e := openUndoing(t)
		e.want(":1", createFeed(testFeed("f", "a"))...)
		e.do("SET", "big", strings.Repeat("v", 100_000))
		exec := command.BeginExec(command.Guard{}, 3)
		exec = command.AppendNested(exec, 0, byteArgs("SET", "a", "0"))
		exec = command.AppendNested(exec, 0, byteArgs(exceedMemoryInRead("big")...))
		exec = command.AppendNested(exec, 0, byteArgs("SET", "a", "2"))
		if got := e.doAt(level, 0, words(exec)...); !strings.Contains(got, "memory") {
			t.Fatalf("got %.200q, want an error about the script's memory", got)
		}
		var want []string
		for v := range strings.FieldsSeq(values) {
			want = append(want, "event=set key=a type=string value="+v)
		}
		e.wantRecords("f", want...)
	}
}

// TestFeedWithManyPrefixes checks that a feed with many overlapping prefixes records exactly the keys that match one of them.
func TestFeedWithManyPrefixes(t *testing.T) {
	prefixes := []string{"ba", "abc", "ab", "bcb", "c", "aab", "ca", "bb"}
	e := openWithFeed(t, testFeed("f", prefixes...))
	keys := []string{""}
	for i := 0; len(keys[i]) < 4; i++ {
		keys = append(keys, keys[i]+"a", keys[i]+"b", keys[i]+"c")
	}
	var want []string
	for _, key := range keys {
		if e.do("SET", key, "1"); slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) }) {
			want = append(want, "event=set key="+key+" type=string value=1")
		}
	}
	e.wantRecords("f", want...)
}

// BenchmarkFeedSet applies SETs of 64 bytes: without a feed, beside feeds that they do not match, and with feeds that
// record them.
func BenchmarkFeedSet(b *testing.B) {
	withOld := testFeed("changes", "key")
	withOld.OldValues = true
	var similar []string
	for i := range keyspace.MaxFeedPrefixes {
		similar = append(similar, fmt.Sprint("key:", i))
	}
	for _, c := range []struct {
		name string
		feed keyspace.FeedDefinition
	}{
		{name: "plain"}, {"unmatched", testFeed("changes", "session:")}, {"similar", testFeed("changes", similar...)},
		{"new", testFeed("changes", "key")}, {"both", withOld},
	} {
		b.Run(c.name, func(b *testing.B) {
			e := openTest(b, vfs.NewMem())
			defer e.close()
			fillBench(b, e, 1<<20)
			if c.feed.MaxLen = 100_000; c.feed.Name != "" {
				e.want(":1", createFeed(c.feed)...)
			}
			desc, args := lookup("SET"), byteArgs("SET", "key00000000", strings.Repeat("w", 64))
			batch := Batch{Replies: silent{}}
			b.ReportAllocs()
			for i := uint64(0); b.Loop(); i++ {
				keyOf(args[1], i)
				if batch.AddWrite(desc, 0, args); batch.Writes() == benchBatch {
					e.applyBench(b, &batch)
				}
			}
		})
	}
}
