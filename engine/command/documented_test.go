package command

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/internal/test/redistest"
)

// newStandaloneOracle returns an oracle without a redis-server, for commands that redis-server 7.0 lacks.
func newStandaloneOracle(t *testing.T, proto int) *oracle {
	o := &oracle{t: t, proto: proto, space: newSpace(t), began: time.Now().UnixMilli()}
	o.space.keys.Listen(^(keyspace.ClassOverwritten | keyspace.ClassTypeChanged), &o.events)
	return o
}

// missingInRedis70 reports whether redis-server 7.0 lacks a command: it came with Redis 7.4 or 8, or Valkey 9, or is our own.
func missingInRedis70(c *Command) bool { return c.Since >= "7.4" || c.Since < "1" }

// TestDocumentedStrings compares replies with the documented ones. Lines without a reply prepare the next ones.
func TestDocumentedStrings(t *testing.T) { testDocumented(t, "strings.txt") }

// Runs the examples of Redis's documentation. The clock starts at the time that the example of SPEXPIRETIME shows.
func TestDocumentedExamples(t *testing.T) {
	for _, file := range []string{"examples_json.txt", "examples_sketches.txt", "examples_core.txt"} {
		t.Run(file, func(t *testing.T) { testDocumentedAt(t, file, 1_792_684_127_589) })
	}
}

func testDocumented(t *testing.T, file string) {
	t.Helper()
	testDocumentedAt(t, file, 0)
}

// testDocumentedAt is like testDocumented, but starts the clock at the given time, or at the current time for 0.
func testDocumentedAt(t *testing.T, file string, clock int64) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "documented", file))
	if err != nil {
		t.Fatal(err)
	}
	for proto := 2; proto <= 3; proto++ {
		o := newStandaloneOracle(t, proto)
		o.clock = clock
		for line := range strings.Lines(string(text)) {
			switch line = strings.TrimSpace(line); {
			case line == "" || line[0] == '#':
			case line[0] == '+':
				ms, err := strconv.Atoi(line)
				if err != nil {
					t.Fatal(err)
				}
				o.clock += int64(ms)
			case strings.Contains(line, " => "):
				o.Newer(line)
			default:
				o.Ours(redistest.Words(t, line)...)
			}
		}
	}
}

// newerCommandEvents lists commands that Redis 7.0 lacks, with their keyspace events.
var newerCommandEvents = []struct{ setup, command, events string }{
	{"SET k v", "SET k w IFEQ v EX 100", "set k, expire k"},
	{"SET k v", "SET k w IFEQ x", ""},
	{"SET l v", "SET k w IFNE x", "new k, set k"},
	{"SET l v", "SET k w IFEQ x GET", "keymiss k"},
	{"SET k v", "DELEX k", "del k"},
	{"SET k v", "DELEX k IFNE w", "del k"},
	{"SET k v", "DELEX k IFNE v", ""},
	{"SET l v", "DELEX k", ""},
	{"SET k v", "DELIFEQ k v", "del k"},
	{"SET k v", "DELIFEQ k w", ""},
	{"SET k v", "MSETEX 2 k v l w PX 100", "set k, expire k, new l, set l, expire l"},
	{"SET k v", "MSETEX 2 k v l w NX", ""},
	{"SET k v EX 5", "MSETEX 1 k v KEEPTTL", "set k"},
	{"SET k 1", "INCREX k", "incrby k"},
	{"SET k 1 EX 5", "INCREX k BYFLOAT 1.5 PERSIST", "incrbyfloat k, persist k"},
	{"SET k 1", "INCREX k PERSIST", "incrby k"},
	{"SET l 1", "INCREX k EX 100", "new k, incrby k, expire k"},
	{"SET k 1 EX 5", "INCREX k EX 100 ENX", "incrby k"},
	{"SET k 1", "INCREX k EXAT 1", "del k"},
	{"SET l 1", "INCREX k EXAT 1", ""},
	{"SET k 1", "INCREX k UBOUND 1 EX 100", ""},
	{"HSET k a 1 b 2", "HPEXPIRE k 100000 FIELDS 2 a b", "hexpire k"},
	{"HSET k a 1 b 2", "HPEXPIREAT k 1 FIELDS 1 a", "hdel k"},
	{"HSET k a 1 b 2", "HEXPIREAT k 1 FIELDS 2 a b", "hdel k, del k"},
	{"HSET k a 1 b 2", "HEXPIRE k 100 XX FIELDS 2 a c", ""},
	{"HSET k a 1 b 2", "HEXPIRE k 100 NX FIELDS 2 a b", "hexpire k"},
	{"HSETEX k EX 100 FIELDS 1 a 1", "HPERSIST k FIELDS 2 a b", "hpersist k"},
	{"HSET k a 1 b 2", "HPERSIST k FIELDS 2 a b", ""},
	{"HSET k a 1 b 2", "HGETDEL k FIELDS 2 a c", "hdel k"},
	{"HSET k a 1 b 2", "HGETDEL k FIELDS 2 a b", "hdel k, del k"},
	{"HSET k a 1 b 2", "HGETDEL k FIELDS 1 c", ""},
	{"HSET k a 1 b 2", "HGETEX k FIELDS 2 a b", ""},
	{"HSET k a 1 b 2", "HGETEX k EX 100 FIELDS 2 a b", "hexpire k"},
	{"HSET k a 1 b 2", "HGETEX k EXAT 1 FIELDS 2 a b", "hdel k, del k"},
	{"HSETEX k EX 100 FIELDS 1 a 1", "HGETEX k PERSIST FIELDS 2 a b", "hpersist k"},
	{"HSET k a 1 b 2", "HSETEX k FIELDS 1 a 1", "hset k"},
	{"HSET l a 1 b 2", "HSETEX k EX 100 FIELDS 2 a 1 b 2", "new k, hset k, hexpire k"},
	{"HSET k a 1 b 2", "HSETEX k EXAT 1 FIELDS 1 a 1", "hset k, hdel k"},
	{"HSET l a 1 b 2", "HSETEX k EXAT 1 FIELDS 2 a 1 b 2", "new k, hset k, hdel k, del k"},
	{"HSETEX k EX 100 FIELDS 2 a 1 b 2", "HSETEX k KEEPTTL FIELDS 1 a 1", "hset k"},
	{"HSETEX k EX 100 FIELDS 2 a 1 b 2", "HSETEX k FNX FIELDS 1 a 1", ""},
	{"SET l v", "CACHE.LIMIT k 1 FIXED 5 1000", "new k, set k"},
	{"CACHE.LIMIT k 5 FIXED 5 1000", "CACHE.LIMIT k 1 FIXED 5 1000", ""},
	{"CACHE.LIMIT k 5 FIXED 5 1000", "CACHE.LIMIT k -5 FIXED 5 1000", "del k"},
	{"SET l v", "CL.THROTTLE k 1 1 1", "new k, set k"},
	{"SET l v", "CACHE.FILL k 0 60000 v GRACE 60000", "new k, set k, expire k"},
	{"SET k v", "CACHE.FILL k 0 60000", "del k"},
	{"CACHE.FILL k 0 60000 v GRACE 60000", "EXPIRE k 0", "del k"},
	{"CACHE.FILL k 0 60000", "DEL k", ""},
	{"SET l v", "CACHE.LOCK k me 60000", "new k, set k, expire k"},
	{"CACHE.LOCK k me 60000", "CACHE.LOCK k me 70000", "expire k"},
	{"CACHE.LOCK k me 60000", "CACHE.LOCK k you 70000", ""},
	{"XADD k 1-1 a 1", "XDELEX k IDS 1 1-1", "xdel k"},
	{"XADD k 1-1 a 1", "XDELEX k IDS 1 1-2", ""},
	{"XADD k 1-1 a 1; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >", "XACKDEL k g IDS 1 1-1", "xdel k"},
	{"SET l v", `JSON.SET k $ {"a":[1]}`, "new k, json.set k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.SET k $.a.b 1", ""},
	{`JSON.SET k $ {"a":[1]}`, "JSON.MSET k $.b 1", "json.mset k"},
	{`JSON.SET k $ {"a":[1]}`, `JSON.MERGE k $ {"b":1}`, "json.merge k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.ARRAPPEND k $.a 1", "json.arrappend k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.ARRAPPEND k $.b 1", ""},
	{`JSON.SET k $ {"a":[1]}`, "JSON.ARRINSERT k $.a 0 1", "json.arrinsert k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.ARRPOP k $.a", "json.arrpop k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.ARRTRIM k $.a 0 0", "json.arrtrim k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.CLEAR k $.a", "json.clear k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.NUMINCRBY k $.a[0] 1", "json.numincrby k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.NUMMULTBY k $.a[0] 2", "json.nummultby k"},
	{`JSON.SET k $ "x"`, `JSON.STRAPPEND k $ "y"`, "json.strappend k"},
	{"JSON.SET k $ true", "JSON.TOGGLE k $", "json.toggle k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.DEL k $.a[0]", "json.del k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.DEL k $.a", "json.del k, del k"},
	{`JSON.SET k $ {"a":[3]}`, "JSON.NUMPOWBY k $.a[0] 2", "json.numpowby k"},
	{`JSON.SET k $ {"a":[1]}`, "JSON.FORGET k", "del k"},
	{"SET l v", "CMS.INITBYDIM k 10 2", "new k, cms.init k"},
	{"SET l v", "CMS.INITBYPROB k 0.1 0.1", "new k, cms.init k"},
	{"CMS.INITBYDIM k 10 2", "CMS.INCRBY k a 1", "cms.incrby k"},
	{"CMS.INITBYDIM k 10 2", "CMS.INCRBY k a 0", ""},
	{"CMS.INITBYDIM k 10 2", "CMS.MERGE k 1 k WEIGHTS 2", "cms.merge k"},
	{"SET l v", "TOPK.RESERVE k 3", "new k, topk.reserve k"},
	{"TOPK.RESERVE k 3", "TOPK.ADD k a", "topk.add k"},
	{"TOPK.RESERVE k 3", "TOPK.INCRBY k a 3", "topk.incrby k"},
	{"XADD k 1-0 a b", "XCFGSET k IDMP-MAXSIZE 5", ""},
	{"XADD k 1-0 a b, XGROUP CREATE k g 0", "XNACK k g FAIL IDS 1 1-0 FORCE", ""},
	{"RPUSH k a b", "LMOVEM k l LEFT RIGHT COUNT 2 BULK", "new l, rpush l, lpop k, del k"},
	{"RPUSH k a b", "BLMOVEM k k LEFT LEFT 0 COUNT 2 OBO", "lpush k, lpop k"},
	{"ZADD k 1 a 2 b", "ZMOVE k l BYSCORE -inf +inf", "zrem k, del k, new l, zadd l"},
	{"ZADD k 1 a 2 b", "ZMOVE k l MAX", "zpopmax k, new l, zadd l"},
	{"ZADD k 1 a 2 b", "BZMOVE k l MIN 0", "zpopmin k, new l, zadd l"},
	{"ZADD k 1 a 2 b", "ZMOVEMEMBER k l MEMBERS 1 b", "zrem k, new l, zadd l"},
	{"SET k v", "HIMPORT PAIRS k a 1", "hset k"},
	{"SET k v", "BLESS SET k NO-EVICT", "bless k"},
	{"SET k v; BLESS SET k NO-EVICT", "BLESS CLEAR k NO-EVICT", "unbless k"},
	{"SET l v", "SADDEX k EX 10 MEMBERS 1 a", "new k, sadd k, sexpire k"},
	{"SADD k a b", "SADDEX k EXAT 1 MEMBERS 1 a", "srem k"},
	{"SADD k a b", "SADDEX k EXAT 1 MEMBERS 2 a b", "srem k, del k"},
	{"SADD k a b", "SADDEX k MNX EX 10 MEMBERS 1 a", ""},
	{"SADD k a b", "SEXPIRE k 10 MEMBERS 1 a", "sexpire k"},
	{"SADD k a b", "SPEXPIRE k 10 MEMBERS 1 a", "sexpire k"},
	{"SADD k a b", "SEXPIREAT k 9999999999 MEMBERS 1 a", "sexpire k"},
	{"SADD k a b", "SPEXPIREAT k 1 MEMBERS 1 a", "srem k"},
	{"SADD k a b", "SPEXPIREAT k 9999999999999 MEMBERS 1 a", "sexpire k"},
	{"SADDEX k EX 10 MEMBERS 1 a", "SPERSIST k MEMBERS 1 a", "spersist k"},
	{"SADDEX k EX 10 MEMBERS 1 a", "SMOVE k l a", "srem k, del k, new l, sadd l, sexpire l"},
	{"SADDEX k EX 10 MEMBERS 1 a; SADD l a", "SMOVE l k a", "srem l, del l, spersist k"},
	{"SET l v", "TDIGEST.CREATE k", "new k, tdigest.create k"},
	{"TDIGEST.CREATE k", "TDIGEST.ADD k 1 2", "tdigest.add k"},
	{"TDIGEST.CREATE k", "TDIGEST.RESET k", "tdigest.reset k"},
	{"TDIGEST.CREATE l", "TDIGEST.MERGE k 1 l", "keymiss k, new k, tdigest.merge k"},
	{"SET l v", "CF.RESERVE k 10", "new k, cf.reserve k"},
	{"SET l v", "CF.ADD k a", "new k, cf.add k"},
	{"CF.ADD k a", "CF.ADDNX k a", ""},
	{"CF.ADD k a", "CF.ADDNX k b", "cf.add k"},
	{"CF.ADD k a", "CF.INSERT k ITEMS a", "cf.add k"},
	{"CF.ADD k a", "CF.INSERTNX k ITEMS b", "cf.add k"},
	{"CF.ADD k a", "CF.DEL k a", "cf.del k"},
	{"CF.ADD k a", "CF.COMPACT k", "cf.compact k"},
	{"CF.ADD k a", "CF.LOADCHUNK k 3 xx", "cf.loadchunk k"},
	{"SET l v", "BF.ADD k a", "new k, bf.add k"},
	{"BF.ADD k a", "BF.MADD k a", ""},
	{"BF.ADD k a", "BF.MADD k a b", "bf.add k"},
	{"BF.ADD k a", "BF.INSERT k ITEMS b", "bf.add k"},
	{"BF.ADD k a", "BF.LOADCHUNK k 3 xx", "bf.loadchunk k"},
	{"SET l v", "BF.RESERVE k 0.1 10", "new k, bf.reserve k"},
}

// writesWithoutEvents are the writes that emit no event, either as in Redis or because they affect no key.
var writesWithoutEvents = map[string]bool{"IMPORT.SET": true, "XCFGSET": true, "XNACK": true}

// Checks the events of newer commands, whose order follows that of SET and INCRBY.
func TestDocumentedStringEvents(t *testing.T) {
	emitted := map[string]bool{}
	for _, x := range newerCommandEvents {
		o := newStandaloneOracle(t, 2)
		for line := range strings.SplitSeq(x.setup, "; ") {
			o.Ours(strings.Fields(line)...)
		}
		args := strings.Fields(x.command)
		o.Ours(args...)
		got := strings.ReplaceAll(strings.Join(o.events.ours, ", "), "0 ", "")
		if got != x.events {
			t.Errorf("%s, then %s: %q, want %q", x.setup, x.command, got, x.events)
		}
		emitted[args[0]] = emitted[args[0]] || got != ""
	}
	for _, desc := range Table() {
		if missingInRedis70(&desc) && desc.Flags&Write != 0 && !desc.Internal() && !emitted[desc.Name] && !writesWithoutEvents[desc.Name] {
			t.Errorf("%s: no event", desc.Name)
		}
	}
}

// A string that is stored in pieces compares and hashes like a contiguous one.
func TestLongStringsAreCompared(t *testing.T) {
	o, r := newStandaloneOracle(t, 2), rand.New(rand.NewPCG(1, 1))
	for _, size := range []int{collection.LargeString, collection.LargeString + 1, 2_000_003} {
		long := randomOf(r, "ab", size)
		for _, at := range []int{0, size / 2, size - 1} {
			other := long[:at] + "c" + long[at+1:]
			o.Ours("SET", "k", "")
			o.Ours("APPEND", "k", long[:at])
			o.Ours("APPEND", "k", long[at:])
			o.Ours("SET", "same", long)
			o.space.makeCold()
			digest := o.Ours("DIGEST", "k")
			if digest != o.Ours("DIGEST", "same") || digest == o.Ours("DIGEST", "missing") {
				t.Errorf("%d bytes: digests differ", size)
			}
			for _, x := range []struct{ want, value string }{{":0\r\n", other}, {":0\r\n", long[1:]}, {":0\r\n", long + "a"}, {":1\r\n", long}} {
				if got := o.Ours("DELIFEQ", "k", x.value); got != x.want {
					t.Errorf("DELIFEQ with %d bytes of %d: %q, want %q", len(x.value), size, got, x.want)
				}
			}
			if got := o.Ours("DELEX", "same", "IFDEQ", digest[5:21]); got != ":1\r\n" {
				t.Errorf("DELEX IFDEQ of %d bytes returned %q, want 1", size, got)
			}
		}
	}
}

// Without options, INCREX adds like INCRBY and INCRBYFLOAT.
func TestIncrExAgainstIncrBy(t *testing.T) {
	o, r := newStandaloneOracle(t, 2), rand.New(rand.NewPCG(2, 2))
	for range 3000 {
		start := randomFloat(r)
		kind, name, by := "BYFLOAT", "INCRBYFLOAT", randomFloat(r)
		if r.IntN(2) == 0 {
			kind, name = "BYINT", "INCRBY"
			start, by = strconv.FormatInt(int64(r.Uint64())>>r.IntN(64), 10), strconv.FormatInt(int64(r.Uint64())>>r.IntN(64), 10)
		}
		o.Ours("SET", "a", start)
		o.Ours("SET", "b", start)
		rejected := o.Ours(name, "a", by)[0] == '-'
		reply := o.Ours("INCREX", "b", kind, by)
		if a, b := o.Ours("GET", "a"), o.Ours("GET", "b"); a != b {
			t.Fatalf("%s %s %s: the classic command stored %q, and INCREX %q", start, kind, by, a, b)
		}
		if rejected && reply[0] != '-' && !strings.HasSuffix(reply, "\r\n0\r\n") && !strings.HasSuffix(reply, ":0\r\n") {
			t.Fatalf("%s %s %s: INCREX returned %q, want an error or no change", start, kind, by, reply)
		}
	}
}

// A conditional SET in an older release's log was a syntax error, and must still have no effect. New entries use a name that older releases
// do not know. Scripts get the same command as clients.
func TestRefusedSetsStayRefused(t *testing.T) {
	s := newSpace(t)
	run := func(args [][]byte) string {
		w := &respWriter{proto: 2}
		s.write(1, 0, func(tx *keyspace.Tx) { Lookup(args[0]).Resolve(args).Run(tx, args, w) })
		return string(w.out)
	}
	desc := Lookup([]byte("SET"))
	for _, line := range []string{"SET k v IFNE w", "set k v EX 5 ifdne 0123456789abcdef", "SET k v GET IFNE w"} {
		args := splitBytes(line)
		if got := run(args); got != "-"+reply.Syntax+"\r\n" {
			t.Errorf("%s from an older log returned %q, want a syntax error", line, got)
		}
		logged := desc.Logged(args)
		if string(logged[0]) != "LARDER.SET" || desc.Resolve(logged) != desc || !slices.EqualFunc(args[1:], logged[1:], slices.Equal) {
			t.Errorf("%s is logged as %q", line, logged)
		}
		if got := run(logged); got[0] == '-' {
			t.Errorf("%q returned %q, want success", logged, got)
		}
		if back := Unlogged(logged); Lookup(back[0]) != desc {
			t.Errorf("%s is unlogged as %s", line, back[0])
		}
	}
	for _, line := range []string{"SET k IFEQ", "SET IFEQ IFEQ", "SET k v EX 5", "SET k v EX IFEQ EX 5"} {
		if args := splitBytes(line); string(desc.Logged(args)[0]) != "SET" || desc.Resolve(args) != desc {
			t.Errorf("%s is logged under another name", line)
		}
	}
}

// Compares command descriptors with the documented COMMAND INFO of later Redis versions.
func TestDocumentedDescriptors(t *testing.T) {
	for _, x := range []struct{ name, arity, flags, categories, keys, line, positions string }{
		{"DELEX", "-2", "write fast", "write string fast", "RW delete", "DELEX k IFEQ v", "[1]"},
		{"DELIFEQ", "3", "write", "write string slow", "RM access delete", "DELIFEQ k v", "[1]"},
		{"DIGEST", "2", "readonly fast", "read string fast", "RO access", "DIGEST k", "[1]"},
		{"INCREX", "-2", "write denyoom fast", "write string fast", "RW access update", "INCREX k EX 5", "[1]"},
		{"HEXPIRE", "-6", "write fast", "write hash fast", "RW update", "HEXPIRE h 1 FIELDS 1 a", "[1]"},
		{"HTTL", "-5", "readonly fast", "read hash fast", "RO access", "HTTL h FIELDS 1 a", "[1]"},
		{"HGETDEL", "-5", "write fast", "write hash fast", "RW access delete", "HGETDEL h FIELDS 1 a", "[1]"},
		{"HGETEX", "-5", "write fast", "write hash fast", "RW access update", "HGETEX h FIELDS 1 a", "[1]"},
		{"HSETEX", "-6", "write denyoom fast", "write hash fast", "RW update", "HSETEX h FIELDS 1 a 1", "[1]"},
		{"XACKDEL", "-6", "write fast", "write stream fast", "RW update delete", "XACKDEL k g IDS 1 1", "[1]"},
		{"XDELEX", "-5", "write fast", "write stream fast", "RW delete", "XDELEX k IDS 1 1", "[1]"},
		{"MSETEX", "-4", "write denyoom movablekeys", "write string slow", "OW update", "MSETEX 2 a 1 b 2 EX 5", "[2 4]"},
	} {
		desc := Lookup([]byte(x.name))
		at, err := desc.KeyPositions(splitBytes(x.line), nil)
		got := []string{strconv.Itoa(desc.Arity), strings.Join(desc.Flags.Names(), " "), strings.Join(desc.Categories(), " "),
			strings.Join(desc.Keys[0].Use.Names(), " "), fmt.Sprint(at)}
		if want := []string{x.arity, x.flags, x.categories, x.keys, x.positions}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v, want %q", x.name, got, err, want)
		}
	}
	for _, line := range []string{"MSETEX 2 a 1 b", "MSETEX x a 1", "MSETEX 9223372036854775807 a 1"} {
		if at, err := Lookup([]byte("MSETEX")).KeyPositions(splitBytes(line), nil); err == nil {
			t.Errorf("%s has keys at %v, want an error", line, at)
		}
	}
}

// TestDocumentedHashes compares replies with the documented ones.
func TestDocumentedHashes(t *testing.T) { testDocumented(t, "hashes.txt") }

// TestDocumentedZSets compares replies with the documented ones.
func TestDocumentedZSets(t *testing.T) { testDocumented(t, "zsets.txt") }
