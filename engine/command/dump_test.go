package command

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/long"
)

var collectionKinds = []string{"list", "set", "hash", "zset"}

// forms is the number of kinds of elements that Fill can generate.
const forms = 5

// Fill creates a collection of n elements on redis-server, and restores its dump on our side. form selects the kind of elements.
func (o *oracle) Fill(key, kind string, n, form int) {
	o.t.Helper()
	o.FillTheirs(key, kind, n, form)
	if got := o.Ours("RESTORE", key, "0", o.dumped(key), "REPLACE"); got != "+OK\r\n" {
		o.t.Fatalf("%s of %d, form %d: RESTORE returned %s, want OK", kind, n, form, shorten(got))
	}
}

// FillTheirs is like Fill, but only for redis-server.
func (o *oracle) FillTheirs(key, kind string, n, form int) {
	rng := rand.New(rand.NewPCG(uint64(n), uint64(form)))
	element := func(i int) string {
		switch form % forms {
		case 0:
			return strconv.Itoa(i - n/2)
		case 1:
			return "element:" + strconv.Itoa(i)
		case 2:
			return strconv.Itoa(i) + strings.Repeat("x", rng.IntN(64))
		case 3:
			return strconv.FormatInt(int64(rng.Uint64()), 10)
		}
		return strconv.Itoa(i) + strings.Repeat("larder ", rng.IntN(20000)/n)
	}
	o.Theirs("DEL", key)
	verb := map[string]string{"list": "RPUSH", "set": "SADD", "hash": "HSET", "zset": "ZADD"}[kind]
	for from := 0; from < n; from += 500 {
		args := []string{verb, key}
		for i := from; i < min(n, from+500); i++ {
			switch kind {
			case "hash":
				args = append(args, element(i), element(i+n))
			case "zset":
				score := []float64{float64(i), -1.5 * float64(i), rng.NormFloat64(), 1e300 * rng.NormFloat64()}[i%4]
				args = append(args, strconv.FormatFloat(score, 'g', -1, 64), element(i))
			default:
				args = append(args, element(i))
			}
		}
		if got := o.Theirs(args...); got[0] != ':' {
			o.t.Fatalf("%s: %s", verb, got)
		}
	}
}

// dumped returns redis-server's DUMP payload of a key.
func (o *oracle) dumped(key string) string { return o.bulk(o.Theirs("DUMP", key)) }

// bulk returns the contents of a bulk string reply.
func (o *oracle) bulk(reply string) string {
	o.t.Helper()
	at := strings.Index(reply, "\r\n")
	n, err := strconv.Atoi(reply[1:at])
	if reply[0] != '$' || err != nil || n < 0 {
		o.t.Fatalf("got %s, want a bulk string", shorten(reply))
	}
	return reply[at+2 : at+2+n]
}

// Collections of all kinds and sizes round-trip from redis-server to our side and back.
func TestDumpsRoundTripThroughRedis(t *testing.T) {
	long.Costly(t, "exchanges collections of every size with Redis")
	o := newOracle(t)
	for _, kind := range collectionKinds {
		for _, n := range []int{1, 2, 127, 128, 129, 512, 513, 4000} {
			for form := range forms {
				name := fmt.Sprintf("%s:%d:%d", kind, n, form)
				o.Fill(name, kind, n, form)
				o.CompareKey(name)
				o.Do("OBJECT", "ENCODING", name)
				if got := o.Theirs("RESTORE", "back", "0", o.bulk(o.Ours("DUMP", name)), "REPLACE"); got != "+OK\r\n" {
					t.Fatalf("%s: redis-server's RESTORE returned %s, want OK", name, shorten(got))
				}
				was, is := o.Theirs("DEBUG", "DIGEST-VALUE", name), o.Theirs("DEBUG", "DIGEST-VALUE", "back")
				if was != is {
					t.Errorf("%s: the digest after the round trip is %q, want %q", name, is, was)
				}
				if was, is := o.Theirs("OBJECT", "ENCODING", name), o.Theirs("OBJECT", "ENCODING", "back"); was != is {
					t.Errorf("%s: the encoding after the round trip is %q, want %q", name, is, was)
				}
			}
		}
	}
}

// Covers the options of RESTORE, and invalid payloads, which must change nothing.
func TestRestoreOptionsOnCollections(t *testing.T) {
	o := newOracle(t)
	for _, kind := range collectionKinds {
		o.FillTheirs("source", kind, 300, 1)
		payload := o.dumped("source")
		o.Do("RESTORE", "k", "0", payload)
		o.CompareKey("k")
		o.Do("RESTORE", "k", "0", payload)
		o.Do("RESTORE", "k", "100000", payload, "REPLACE")
		o.CompareKey("k")
		o.Do("RESTORE", "k", "1", payload, "REPLACE", "ABSTTL")
		o.Do("EXISTS", "k")
		o.Do("RESTORE", "k", "99999999999999", payload, "ABSTTL", "IDLETIME", "1000")
		o.CompareKey("k")
		o.DoNear(clockTolerance/1000, "OBJECT", "IDLETIME", "k")
		o.Do("RESTORE", "k", "0", payload, "REPLACE", "FREQ", "10")
		o.CompareKey("k")
		o.Do("SET", "k", "x")
		o.Do("RESTORE", "k", "0", payload, "REPLACE")
		o.CompareKey("k")
		broken := []byte(payload)
		broken[len(broken)/2] ^= 1
		o.Do("RESTORE", "k", "0", string(broken), "REPLACE")
		o.CompareKey("k")
		o.Do("RESTORE", "k", "0", payload[:len(payload)-1], "REPLACE")
		o.Do("DEL", "k")
	}
}

// TestKeyCommandsOnCollections renames, moves and copies collections, small and large.
func TestKeyCommandsOnCollections(t *testing.T) {
	o := newOracle(t)
	both := func(keys ...string) {
		t.Helper()
		for _, db := range []int{1, 0} {
			o.Select(db)
			for _, key := range keys {
				o.CompareKey(key)
			}
		}
	}
	for _, kind := range collectionKinds {
		for i, n := range []int{3, 1000} {
			o.Flush()
			o.Fill("a", kind, n, i)
			o.Fill("{a}taken", kind, 2*n, i)
			o.Lines(`TYPE a
				EXPIRE a 1000
				RENAME a {a}b
				RENAMENX {a}b {a}taken
				RENAMENX {a}b {a}c
				RENAME {a}c elsewhere
				COPY elsewhere {a}taken
				COPY elsewhere {a}taken REPLACE
				COPY elsewhere there DB 1
				COPY elsewhere there DB 1
				COPY elsewhere gone
				SET string x
				RENAME gone string
				MOVE string 1
				MOVE string 1
				COPY {a}taken a
				RENAME a {a}taken
				COPY {a}taken copy
				DEL {a}taken
				RENAME copy {a}taken`)
			both("a", "{a}b", "{a}c", "{a}taken", "elsewhere", "there", "string", "gone", "copy")
			if got := o.Ours("MEMORY", "USAGE", "elsewhere"); !strings.HasPrefix(got, ":") || got == ":0\r\n" {
				t.Errorf("MEMORY USAGE of a %s returned %q, want a positive integer", kind, got)
			}
		}
	}
}

// With thresholds other than the stored ones, OBJECT ENCODING matches a redis-server whose data was written under those thresholds.
func TestEncodingsByThreshold(t *testing.T) {
	o := newOracle(t)
	for _, limit := range []int64{0, 1, 5, 200, 600} {
		set := func(name string, n int64) { o.Theirs("CONFIG", "SET", name, strconv.FormatInt(n, 10)) }
		thresholds := Thresholds{HashEntries: limit, HashValue: 10, ZSetEntries: limit, ZSetValue: 10, SetIntegers: limit}
		set("hash-max-listpack-entries", limit)
		set("zset-max-listpack-entries", limit)
		set("set-max-intset-entries", limit)
		set("hash-max-listpack-value", 10)
		set("zset-max-listpack-value", 10)
		for _, kind := range collectionKinds {
			for _, n := range long.Shrink([]int{1, 2, 5, 6, 150, 300, 700, 1100}, []int{1, 5, 6, 300}) {
				for form := range 4 {
					o.Fill("k", kind, n, form)
					w := &respWriter{proto: 2}
					o.space.read(time.Now().UnixMilli(), 0, func(tx *keyspace.Tx) {
						w.out = w.out[:0]
						tx.SetLevel(1)
						ObjectEncoding(func() Thresholds { return thresholds })(tx, [][]byte{nil, nil, []byte("k")}, w)
					})
					if theirs := o.Theirs("OBJECT", "ENCODING", "k"); string(w.out) != theirs {
						t.Errorf("%s of %d, form %d, at most %d: ours %q, theirs %q", kind, n, form, limit, w.out, theirs)
					}
				}
			}
		}
	}
}

// redis-server restores a stream whose payload states a wrong number of entries. Larder does too, and counts the actual entries.
func TestMiscountedStreams(t *testing.T) {
	o := newOracle(t)
	o.Theirs("CONFIG", "SET", "rdbcompression", "no")
	for _, id := range []string{"1-1", "1-2", "1-3"} {
		o.Theirs("XADD", "source", id, "f", "v")
	}
	payload := o.dumped("source")
	const node = 1 + 1 + 1 + 16 // type, number of nodes, and the node's first ID with its length
	at := node + 1 + int(payload[node])
	if payload[node] >= 1<<6 || payload[at] != 3 {
		t.Fatalf("the entry count is not at offset %d of %q", at, payload)
	}
	for _, announced := range []byte{0, 2, 4} {
		body := []byte(payload[:len(payload)-10])
		body[at] = announced
		miscounted := withFooter(body)
		o.Do("RESTORE", "s", "0", miscounted, "REPLACE")
		o.Do("XRANGE", "s", "-", "+")
		if got := o.Ours("XLEN", "s"); got != ":3\r\n" {
			t.Errorf("stated count %d: XLEN returned %q, want 3", announced, got)
		}
		o.space.level = 1
		if got := o.Ours("RESTORE", "s", "0", miscounted, "REPLACE"); got != "-ERR Bad data format\r\n" {
			t.Errorf("stated count %d at level 1: got %q, want a format error", announced, got)
		}
		o.space.level = 0
	}
	empty := append([]byte{payload[0], 0, 3}, payload[at+1:len(payload)-10]...)
	o.Do("RESTORE", "s", "0", withFooter(empty), "REPLACE")
}

// Older releases rejected every Redis 7.4 payload, even a plain string, so such a RESTORE in their logs must have no effect. New entries
// use a name that older releases do not know.
func TestRefusedRestoresStayRefused(t *testing.T) {
	s := newSpace(t)
	value := []byte("\x00\x03new")
	payload, later := withFooter(value), withVersionFooter(rdb.TimedVersion, value)
	run := func(args [][]byte) string {
		w := &respWriter{proto: 2}
		s.write(1, 0, func(tx *keyspace.Tx) { Lookup(args[0]).Resolve(args).Run(tx, args, w) })
		return string(w.out)
	}
	run(rawArgs([]string{"SET", "k", "old"}))
	for _, name := range []string{"RESTORE", "restore-asking"} {
		desc := Lookup([]byte(name))
		args := rawArgs([]string{name, "k", "0", later, "REPLACE"})
		if got := run(args); got != "-"+errBadPayload+"\r\n" {
			t.Errorf("%s from an older log returned %q, want a payload error", name, got)
		}
		if got := run(rawArgs([]string{"GET", "k"})); got != "$3\r\nold\r\n" {
			t.Errorf("%s from an older log left %q, want the old value", name, got)
		}
		logged := desc.Logged(args)
		if string(logged[0]) != "LARDER."+desc.Name || Lookup(Unlogged(logged)[0]) != desc {
			t.Errorf("%s is logged as %q", name, logged[0])
		}
		if got := run(logged); got != "+OK\r\n" {
			t.Errorf("%s from a current log returned %q, want OK", name, got)
		}
		if got := run(rawArgs([]string{"GETSET", "k", "old"})); got != "$3\r\nnew\r\n" {
			t.Errorf("%s stored %q, want the new value", name, got)
		}
		if args = rawArgs([]string{name, "k", "0", payload, "REPLACE"}); !slices.EqualFunc(desc.Logged(args), args, slices.Equal) || run(args) != "+OK\r\n" {
			t.Errorf("%s of an older Redis payload is logged under another name, or fails", name)
		}
		run(rawArgs([]string{"SET", "k", "old"}))
	}
}

// DUMP and RESTORE preserve the entries that a consumer has released with XNACK.
func TestDumpPreservesReleasedEntries(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	for _, line := range []string{
		"XADD s 1-0 f 1", "XADD s 2-0 f 2", "XGROUP CREATE s g 0", "XREADGROUP GROUP g me STREAMS s >", "XNACK s g FAIL IDS 1 1-0",
	} {
		o.Ours(strings.Fields(line)...)
	}
	if got := o.Ours("RESTORE", "back", "0", o.bulk(o.Ours("DUMP", "s"))); got != "+OK\r\n" {
		t.Fatalf("RESTORE returned %q, want OK", got)
	}
	for _, line := range []string{"XPENDING s g", "XREADGROUP GROUP g me CLAIM 1000000 STREAMS s >"} {
		words := strings.Fields(line)
		want := o.Ours(words...)
		words[slices.Index(words, "s")] = "back"
		if got := strings.ReplaceAll(o.Ours(words...), "$4\r\nback", "$1\r\ns"); got != want {
			t.Errorf("%s:\ngot  %q\nwant %q", line, got, want)
		}
	}
}

// Restores payloads that Redis 8.8 dumped.
func TestRestoreOfRedis8(t *testing.T) {
	o := newStandaloneOracle(t, 2)
	for key, payload := range map[string]string{
		"h": "190038d360ba0100001d1d00000006008161020101f40038d360ba0100000981620202010001ff0e005199efef62c32e62",
		"s": "1b011000000000000000010000000000000001c3212610260000000f000201000101018161020001400a400c00042009000180090101ff02020101010000020101670201020200000000000000010000000000000001" +
			"0000000000000000010000000000000002000000000000000118a67da1a20100000101016318a67da1a201000018a67da1a2010000010000000000000002000000000000000101000000000000000100000000000000013240640000000e0052a4a56113114bae",
	} {
		b, err := hex.DecodeString(payload)
		if err != nil {
			t.Fatal(err)
		}
		if got := o.Ours("RESTORE", key, "0", string(b)); got != "+OK\r\n" {
			t.Errorf("RESTORE of %s returned %s, want OK", key, got)
		}
	}
	for line, want := range map[string]string{
		"HGETALL h": "*4\r\n$1\r\na\r\n$1\r\n1\r\n$1\r\nb\r\n$1\r\n2\r\n", "HPEXPIRETIME h FIELDS 2 a b": "*2\r\n:1900000000000\r\n:-1\r\n",
		"XLEN s": ":2\r\n", "XPENDING s g": "*4\r\n:2\r\n$3\r\n1-1\r\n$3\r\n2-1\r\n*1\r\n*2\r\n$1\r\nc\r\n$1\r\n1\r\n",
	} {
		if got := o.Ours(strings.Fields(line)...); got != want {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
}

// After an element of 16383 bytes, a listpack of Redis 7 has a back length of three bytes, and one of Redis 8.8 or Valkey 9.1 has two
// bytes. Entries of earlier levels reject the short form.
func TestRestoreAcceptsBothBackLengths(t *testing.T) {
	element := strings.Repeat("y", 16383-5)
	for _, c := range []struct {
		back  string
		level uint8
		want  string
	}{
		{"\x00\xff\xff", 0, "+OK\r\n"},
		{"\x00\xff\xff", 1, "+OK\r\n"},
		{"\x7f\xff", 0, "+OK\r\n"},
		{"\x7f\xff", 1, "-ERR Bad data format\r\n"},
		{"\x7f\xff", 2, "-ERR Bad data format\r\n"},
		{"\x7f\xfe", 0, "-ERR Bad data format\r\n"},
	} {
		entries := "\xf0\xfa\x3f\x00\x00" + element + c.back + "\x07\x01\xff"
		size := 6 + len(entries)
		pack := string([]byte{0x80, 0, 0, byte(size >> 8), byte(size), byte(size), byte(size >> 8), 0, 0, 2, 0}) + entries
		for _, head := range []string{"\x12\x01\x02", "\x10"} { // a list of one node, and a hash
			o := newStandaloneOracle(t, 2)
			o.space.level = c.level
			if got := o.Ours("RESTORE", "k", "0", withFooter([]byte(head+pack))); got != c.want {
				t.Errorf("type %d with the length %q at level %d: got %q, want %q", head[0], c.back, c.level, got, c.want)
			}
			if got := o.Ours("HGET", "k", element) + o.Ours("LINDEX", "k", "1"); c.want[0] == '+' && !strings.Contains(got, "$1\r\n7\r\n") {
				t.Errorf("type %d with the length %q: the next element is %q", head[0], c.back, got)
			}
		}
	}
}

// TestRestoreRefusesBitmapsOfEarlyVersions: the releases refuse type 33, so their logs must not restore it when they are replayed.
func TestRestoreRefusesBitmapsOfEarlyVersions(t *testing.T) {
	const oneByteWithoutBits = "\x21\x01\x08\x00\x00\x00\x00\x00\x00\x00\x00"
	for _, level := range []uint8{1, 2, 3} {
		o := newStandaloneOracle(t, 2)
		o.space.level = level
		if got := o.Ours("RESTORE", "k", "0", withFooter([]byte(oneByteWithoutBits))); got != "-ERR Bad data format\r\n" {
			t.Errorf("level %d: got %q, want a format error", level, got)
		}
	}
}
