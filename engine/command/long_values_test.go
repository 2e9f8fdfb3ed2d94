package command

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/test/long"
)

// longDocument is a JSON text whose tree has about size bytes, nearly all of them in $.rows.
func longDocument(size int) string {
	rows := make([]string, size/1000)
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"id":%d,"on":true,"tags":[1,[2]],"text":"%s"}`, i, strings.Repeat("x", 930))
	}
	return `{"n":1,"s":"a","list":[1,2,3],"rows":[` + strings.Join(rows, ",") + `],"last":{"log":[]}}`
}

// TestLongDocumentsInPlace checks that documents which are changed in place, warm or cold, give the replies and events of those that entries of level 3
// join and store whole. They grow and shrink across the size at which they are cut into pieces.
func TestLongDocumentsInPlace(t *testing.T) {
	lines := strings.Split(`JSON.GET k $.n $.last $.rows[-1].id
		JSON.GET k INDENT __ $.rows[?(@.id>$.rows[-1].id-2)]
		JSON.MGET k k $.list
		JSON.RESP k $.rows[7]
		JSON.OBJKEYS k $.rows[500:502]
		JSON.ARRINDEX k $..tags [2]
		JSON.GET k $.rows.length()
		JSON.NUMINCRBY k $..id 1
		JSON.NUMMULTBY k .n 2
		JSON.TOGGLE k $.rows[::100].on
		JSON.STRAPPEND k $.s "`+strings.Repeat("y", 20_000)+`"
		JSON.SET k $.s "b"
		JSON.SET k $.rows[3].more {}
		JSON.SET k $.rows[::9].tags [[],4]
		JSON.MSET k $.last.a {} k $.last.a.b 1 k $.list [4,5]
		JSON.MERGE k $ {"last":{"a":null,"b":{"c":null}},"m":1}
		JSON.MERGE k $.rows[*] {"more":null,"seen":1}
		JSON.MERGE k $..seen null
		JSON.ARRAPPEND k $.last.log "`+strings.Repeat("z", 30_000)+`"
		JSON.ARRAPPEND k $.rows[1]..* 1
		JSON.ARRINSERT k $.list 0 0 0
		JSON.ARRPOP k $.rows 2
		JSON.ARRPOP k $.rows[0]..*
		JSON.ARRTRIM k $.rows 10 -10
		JSON.CLEAR k $.last.log
		JSON.DEL k $.rows[?(@.id%90==0)]`, "\n")
	joined, inPlace := newStandaloneOracle(t, 2), newStandaloneOracle(t, 2)
	joined.space.level = 3
	r := rand.New(rand.NewPCG(1, 1))
	for i := range long.Shrink(200, 40) {
		args := strings.Fields(lines[r.IntN(len(lines))])
		switch {
		case i%100 == 0:
			args = []string{"JSON.SET", "k", "$", longDocument(collection.LargeString + 20_000)}
		case i%100 == 1:
			args = []string{"PEXPIRE", "k", "100000"}
		case i%10 == 9:
			args = []string{"JSON.GET", "k"}
		case i%20 == 8:
			args = []string{"PTTL", "k"}
			inPlace.space.makeCold()
		}
		if got, want := inPlace.Ours(args...), joined.Ours(args...); got != want || got[0] == '-' && args[2] != "$..seen" || fmt.Sprint(inPlace.events.ours) != fmt.Sprint(joined.events.ours) {
			t.Fatalf("%s: got %s and %v, want %s and %v", quoteArgs(args), shorten(got), inPlace.events.ours, shorten(want), joined.events.ours)
		}
	}
}

// fillLongValues stores a value of each kind that may be in pieces, with about size bytes.
func fillLongValues(o *oracle, size int) {
	o.Ours("SET", "s", strings.Repeat("\x55", size))
	o.Ours("JSON.SET", "j", "$", longDocument(size))
	o.Ours("BF.RESERVE", "bf", "0.01", strconv.Itoa(size*8/11))
	o.Ours("CF.RESERVE", "cf", strconv.Itoa(size))
	o.Ours("CMS.INITBYDIM", "cms", strconv.Itoa(size/8), "2")
	o.Ours("TOPK.RESERVE", "top", "10", strconv.Itoa(size/16), "2", "0.9")
}

// TestLongValuesAreNotJoined checks that commands on a part of a long value touch few pieces, and that those on all of it do not copy it.
func TestLongValuesAreNotJoined(t *testing.T) {
	const size = 8 << 20
	o := newStandaloneOracle(t, 2)
	fillLongValues(o, size)
	o.Ours("SET", "short", "abc")
	run := func(line string) (effort int, allocated uint64) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := o.Ours(strings.Fields(line)...)
		runtime.ReadMemStats(&after)
		if got[0] == '-' && strings.Fields(line)[1] != "s" { // s is neither a number nor a HyperLogLog
			t.Errorf("%s: %s", line, got)
		}
		return o.space.tx.Effort(), after.TotalAlloc - before.TotalAlloc
	}
	for line := range strings.Lines(`BITCOUNT s 5000000 5000009
		BITPOS s 1 5000000
		BITRANGEINTARRAY s 5000000 -1 LIMIT 3
		GETRANGE s 5000000 5000009
		SETRANGE s 5000000 abc
		BITFIELD s INCRBY u8 40000000 1
		INCR s
		INCRBYFLOAT s 1
		INCREX s
		PFADD s a
		PFCOUNT s
		CL.THROTTLE s 1 1 1
		JSON.GET j $.n $.last
		JSON.TYPE j $.rows
		JSON.ARRLEN j $.rows
		JSON.GET j $.rows.length()
		JSON.NUMINCRBY j $.n 1
		JSON.SET j $.s "b"
		JSON.MSET j $.n 5 j $.last.a 1
		JSON.MERGE j $ {"last":{"b":1}}
		JSON.ARRAPPEND j $.rows 1
		JSON.DEL j $.last.a
		BF.ADD bf a
		CF.ADD cf a
		CMS.INCRBY cms a 1
		TOPK.ADD top a`) {
		if effort, allocated := run(line); effort > size/8 || allocated > size/8 {
			t.Errorf("%s touched %d bytes and allocated %d, want at most %d", strings.TrimSpace(line), effort, allocated, size/8)
		}
	}
	for line := range strings.Lines(`BITCOUNT s
		BITOP NOT t s
		BITOP XOR s s t short
		LCS s missing
		JSON.GET j $..nothing
		JSON.SET j $.s "longer"
		JSON.DEL j $.rows[?(@.id==7)]
		JSON.ARRTRIM j $.rows 1 -1`) {
		if _, allocated := run(line); allocated > size/4 {
			t.Errorf("%s allocated %d bytes, want at most %d", strings.TrimSpace(line), allocated, size/4)
		}
	}
}

// TestLongBitmapsAgainstRedis covers ranges across pieces, holes, and results that replace a source.
func TestLongBitmapsAgainstRedis(t *testing.T) {
	o := newOracle(t)
	r := rand.New(rand.NewPCG(6, 6))
	edge := func() int { return (60+r.IntN(8))*collection.PieceSize + r.IntN(5) - 2 }
	key := func() string { return []string{"a", "b", "c", "short", "none"}[r.IntN(5)] }
	o.Do("SET", "short", "\x0f\xf0")
	for i := range long.Shrink(200, 50) {
		switch target := []string{"a", "b", "c"}[r.IntN(3)]; r.IntN(8) {
		case 0, 1:
			o.Do("SETRANGE", target, strconv.Itoa(edge()), strings.Repeat("\xfe", 1+r.IntN(20_000)))
			o.Do("EXPIRE", target, "100000")
		case 2:
			o.Do("BITCOUNT", target, strconv.Itoa(edge()*8+r.IntN(8)), strconv.Itoa(edge()*8+r.IntN(8)), "BIT")
		case 3:
			o.Do("BITPOS", target, strconv.Itoa(r.IntN(2)), strconv.Itoa(edge()*8+r.IntN(8)), strconv.Itoa(edge()*8+r.IntN(8)), "BIT")
			o.Do("BITPOS", target, strconv.Itoa(r.IntN(2)), strconv.Itoa(edge()))
		case 4:
			o.Do("BITOP", []string{"AND", "OR", "XOR"}[r.IntN(3)], target, key(), key(), key())
			o.CompareKey(target)
		case 5:
			o.Do("BITOP", "NOT", target, key())
			o.Do("BITCOUNT", target)
		case 6:
			o.Do([]string{"INCR", "PFCOUNT", "PFADD"}[r.IntN(3)], target)
		}
		if i%40 == 0 {
			o.space.makeCold()
		}
	}
}

// TestLongBitOpsOfRedis8 compares the operations that redis-server 7.0 lacks with the results for joined strings.
func TestLongBitOpsOfRedis8(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	o.Ours("SETRANGE", "a", "1100000", "\x3c\x3c")
	o.Ours("SET", "b", strings.Repeat("\x0f", 1100001))
	o.Ours("SET", "c", strings.Repeat("\x55", 30000))
	for _, op := range []string{"DIFF", "DIFF1", "ANDOR", "ONE"} {
		for _, sources := range []string{"'a','b','c'", "'c','none','a','b'", "'b','c','c','c'"} {
			script := fmt.Sprintf("redis.call('BITOP','%s','d',%s) return redis.call('DIGEST','d')", op, sources)
			o.space.level = 3
			want := o.Ours("EVAL", script, "0")
			o.space.level = 0
			if got := o.Ours("EVAL", script, "0"); got != want || got[0] != '$' {
				t.Errorf("%s of %s: got %q, want %q", op, sources, got, want)
			}
		}
	}
}

// TestOldScriptsPayTheSame freezes what scripts in entries of level 3 are charged for long values: the charge decides where a script stops.
func TestOldScriptsPayTheSame(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	o.space.level = 3
	fillLongValues(o, 1200_000)
	o.Ours("SETBIT", "sparse", "10000000", "1")
	o.Ours("BITOP", "AND", "and", "s", "sparse")
	for _, c := range []struct {
		line   string
		effort int
	}{
		{"BITCOUNT and 0 9", 6289638},
		{"BITPOS sparse 1", 6260286},
		{"BITRANGEINTARRAY s 0 9", 6038134},
		{"BITOP OR t s sparse", 21087900},
		{"LCS s missing", 6038094},
		{"INCR s", 6038094},
		{"PFCOUNT s", 6038094},
		{"JSON.GET j $.rows[?(@.id==$.rows[-1:].id)].id $.n", 6177901},
		{"JSON.MGET j j $.rows[0].tags.first()", 12125610},
		{"JSON.ARRINDEX j $..tags 1", 6158725},
		{"JSON.MSET j $.new 1 j $.rows[*].on 2", 15855673},
		{"JSON.MERGE j $.rows[*] {\"a\":1}", 15991147},
		{"JSON.NUMINCRBY j $..id 1", 16144140},
		{"JSON.DEL j $.rows[?($.rows[*].id<0)]", 109867344},
		{"CMS.MERGE cms 2 cms cms", 124298},
		{"TOPK.INFO top", 10150},
	} {
		var args [][]byte
		for word := range strings.FieldsSeq(c.line) {
			args = append(args, []byte(word))
		}
		o.space.write(o.now(), 0, func(tx *keyspace.Tx) {
			tx.SetCalled()
			Lookup(args[0]).Run(tx, args, &respWriter{proto: 2})
			if got := tx.Effort(); got != c.effort {
				t.Errorf("%s costs %d, want %d", c.line, got, c.effort)
			}
		})
	}
}
