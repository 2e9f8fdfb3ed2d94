package command

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

func TestDocumentedStreams(t *testing.T) { testDocumented(t, "streams.txt") }

// streamSteps generates random commands on a few streams and groups. It uses explicit IDs, because the two sides' clocks differ.
type streamSteps struct {
	rng  *rand.Rand
	last uint64 // the highest timestamp used so far
}

func (g *streamSteps) of(words ...string) string { return words[g.rng.IntN(len(words))] }

func (g *streamSteps) key() string      { return g.of("s", "s", "t", "u") }
func (g *streamSteps) group() string    { return g.of("g", "g", "h", "i") }
func (g *streamSteps) consumer() string { return g.of("alice", "bob", "carol", "dave", "") }

// id returns an ID that may exist.
func (g *streamSteps) id() string {
	switch g.rng.IntN(30) {
	case 0:
		return "0"
	case 1:
		return strconv.FormatUint(g.last+1, 10)
	}
	back := uint64(g.rng.IntN(1 + int(min(g.last, 400))))
	return fmt.Sprint(g.last-back, "-", g.rng.IntN(3))
}

func (g *streamSteps) ids() (ids []string) {
	for range 1 + g.rng.IntN(4) {
		ids = append(ids, g.id())
	}
	return ids
}

func (g *streamSteps) count() string { return strconv.Itoa(1 + g.rng.IntN(12)) }

func (g *streamSteps) add() []string {
	g.last += uint64(g.rng.IntN(2))
	args := []string{"XADD", g.key()}
	if g.rng.IntN(12) == 0 {
		args = append(args, g.of("MAXLEN", "MAXLEN"), strconv.Itoa(100+g.rng.IntN(500)))
	}
	args = append(args, fmt.Sprint(g.last, g.of("-*", "-*", "-*", "-1")))
	for range 1 + g.rng.IntN(3) {
		args = append(args, g.of("a", "a", "b", ""), g.of("1", "value", "-77", "123456", strings.Repeat("long", g.rng.IntN(400))))
	}
	return args
}

func (g *streamSteps) command() []string {
	k := g.key()
	switch n := g.rng.IntN(60); {
	case n < 22:
		return g.add()
	case n < 24:
		return append([]string{"XDEL", k}, g.ids()...)
	case n < 25:
		return []string{"XTRIM", k, "MINID", g.id()}
	case n < 27:
		return []string{"XRANGE", k, g.of("-", g.id(), "("+g.id()), g.of("+", g.id()), "COUNT", g.count()}
	case n < 28:
		return []string{"XREVRANGE", k, g.of("+", g.id(), "("+g.id()), g.id()}
	case n < 30:
		return []string{"XGROUP", "CREATE", k, g.group(), g.of("$", "0", g.id()), "MKSTREAM"}
	case n < 31 && g.rng.IntN(4) == 0:
		return []string{"XGROUP", "DESTROY", k, g.group()}
	case n < 32:
		return []string{"XGROUP", "SETID", k, g.group(), g.of("$", g.id())}
	case n < 33:
		return []string{"XGROUP", "DELCONSUMER", k, g.group(), g.consumer()}
	case n < 42:
		return []string{"XREADGROUP", "GROUP", g.group(), g.consumer(), "COUNT", g.count(), "STREAMS", k, g.of(">", ">", ">", "0", g.id())}
	case n < 43:
		return []string{"XREADGROUP", "GROUP", g.group(), g.consumer(), "COUNT", g.count(), "NOACK", "STREAMS", k, g.key(), ">", ">"}
	case n < 49:
		return append([]string{"XACK", k, g.group()}, g.ids()...)
	case n < 51:
		return append([]string{"XCLAIM", k, g.group(), g.consumer(), "0"}, append(g.ids(), g.of("JUSTID", "FORCE"))...)
	case n < 53:
		return []string{"XAUTOCLAIM", k, g.group(), g.consumer(), "0", g.id(), "COUNT", g.count()}
	case n < 55:
		return []string{"XPENDING", k, g.group()}
	case n < 56:
		return []string{"XREAD", "COUNT", g.count(), "STREAMS", k, g.key(), g.id(), g.id()}
	case n < 57:
		return []string{"XINFO", "GROUPS", k}
	case n < 58 && g.rng.IntN(20) == 0:
		return []string{"DEL", k}
	case n < 59:
		return []string{"COPY", k, "u", "REPLACE"}
	}
	return []string{"XLEN", k}
}

// Runs a long random stream of commands on both sides, and periodically compares the streams' complete state.
func TestRandomStreamsAgainstRedis(t *testing.T) {
	for seed := range uint64(2) {
		o := newOracle(t)
		o.space.level = 1 // as in Redis 7.0
		g := &streamSteps{rng: rand.New(rand.NewPCG(seed, 14)), last: 1000}
		for i := range long.Shrink(long.Or(12_000, 1_200), 400) {
			if o.Do(g.command()...); t.Failed() {
				t.Fatalf("step %d of seed %d", i, seed)
			}
			if i%400 == 0 {
				for _, key := range []string{"s", "t", "u"} {
					o.CompareDigest(key)
					o.compareInfo("XINFO", "STREAM", key, "FULL", "COUNT", "0")
					o.exchangeDumps(key)
				}
			}
		}
		for _, key := range []string{"s", "t", "u"} {
			o.compareInfo("XINFO", "STREAM", key)
			o.compareInfo("XINFO", "CONSUMERS", key, "g")
		}
	}
}

// exchangeDumps restores each side's dump of a stream on the other side.
func (o *oracle) exchangeDumps(key string) {
	o.t.Helper()
	if o.Ours("EXISTS", key) == ":0\r\n" {
		return
	}
	ours, theirs := o.bulk(o.Ours("DUMP", key)), o.dumped(key)
	if a, b := o.Ours("RESTORE", "copy", "0", theirs, "REPLACE"), o.Theirs("RESTORE", "copy", "0", ours, "REPLACE"); a != "+OK\r\n" || b != a {
		o.t.Fatalf("RESTORE: ours %s, theirs %s", a, b)
	}
	o.CompareDigest("copy")
	o.compareInfo("XINFO", "STREAM", "copy", "FULL", "COUNT", "0")
}

// compareInfo is like Do for XINFO. It ignores times, fields of later versions, and the layout of Redis's radix tree.
func (o *oracle) compareInfo(args ...string) {
	o.t.Helper()
	ours, theirs := o.Ours(args...), o.Theirs(args...)
	if a, b := plainInfo(redistest.Parse(o.t, ours)), plainInfo(redistest.Parse(o.t, theirs)); a != b {
		o.t.Fatalf("%s:\n ours   %.3000s\n theirs %.3000s", quoteArgs(args), a, b)
	}
}

func plainInfo(v any) string {
	switch v := v.(type) {
	case []any:
		var b strings.Builder
		for i := 0; i < len(v); i++ {
			switch v[i] {
			case "inactive", "active-time", "radix-tree-keys", "radix-tree-nodes", "idle", "seen-time":
				i++
			default:
				b.WriteString(plainInfo(v[i]) + " ")
			}
		}
		return "[" + b.String() + "]"
	case int:
		if v > 1e12 {
			return "now"
		}
	}
	return fmt.Sprintf("%.50v", v)
}

// With ~, ACKED skips runs of pending entries. It removes the same entries, unless deleted ones are still pending.
func TestApproximateTrimSkipsPendingRuns(t *testing.T) {
	o := newOracle(t)
	rng := rand.New(rand.NewPCG(1, 9))
	for round := range 30 {
		o.Ours("DEL", "s", "t")
		n := 1 + rng.IntN(600)
		id := func() string { return fmt.Sprint(1+rng.IntN(n), "-0") }
		for i := range n {
			o.Ours("XADD", "s", fmt.Sprint(i+1, "-0"), "a", "b")
		}
		for _, g := range []string{"g", "h"}[:1+round%2] {
			o.Ours("XGROUP", "CREATE", "s", g, "0")
			o.Ours("XREADGROUP", "GROUP", g, "c", "COUNT", strconv.Itoa(n-rng.IntN(1+n/4)), "STREAMS", "s", ">")
		}
		for range rng.IntN(1 + n/(1+round)) {
			acknowledged := id()
			o.Ours("XACK", "s", "g", acknowledged, id())
			o.Ours("XACK", "s", "h", acknowledged, id())
		}
		hasDeleted := round%3 == 0
		if hasDeleted {
			o.Ours("XDEL", "s", id(), id(), id())
		}
		o.Ours("COPY", "s", "t")
		length := "0"
		if !hasDeleted {
			length = strconv.Itoa(n - rng.IntN(1+n/10))
		}
		o.Ours("XTRIM", "s", "MAXLEN", "~", length, "ACKED")
		o.Ours("XTRIM", "t", "MAXLEN", length, "ACKED")
		if hasDeleted { // it may have kept more, but nothing else
			o.Ours("XTRIM", "s", "MAXLEN", length, "ACKED")
		}
		if got, want := o.Ours("XRANGE", "s", "-", "+"), o.Ours("XRANGE", "t", "-", "+"); got != want {
			t.Fatalf("round %d: %d entries remain, want %d", round, strings.Count(got, "-0"), strings.Count(want, "-0"))
		}
	}
}

// XTRIM with ACKED or DELREF has the same result as deleting the same entries individually.
func TestTrimWithGroupPolicies(t *testing.T) {
	o := newOracle(t)
	rng := rand.New(rand.NewPCG(1, 8))
	for round := range 60 {
		o.Ours("DEL", "s", "t")
		n := 1 + rng.IntN(120)
		id := func() string { return fmt.Sprint(1+rng.IntN(n), "-0") }
		for i := range n {
			o.Ours("XADD", "s", fmt.Sprint(i+1, "-0"), "a", "b")
		}
		for _, g := range []string{"g", "h"}[:rng.IntN(3)] {
			o.Ours("XGROUP", "CREATE", "s", g, "0")
			o.Ours("XREADGROUP", "GROUP", g, "c", "COUNT", strconv.Itoa(n-rng.IntN(1+n/4)), "STREAMS", "s", ">")
			for range rng.IntN(2 * n) {
				o.Ours("XACK", "s", g, id())
			}
		}
		o.Ours("XDEL", "s", id(), id(), id()) // leaves pending entries that no longer exist
		o.Ours("COPY", "s", "t")
		policy := []string{"ACKED", "DELREF"}[round%2]
		length := rng.IntN(n)
		maxRemoved, removed := len(strings.Split(o.Ours("XRANGE", "t", "-", "+"), "-0\r\n"))-1-length, 0
		for i := 1; i <= n && removed < maxRemoved; i++ {
			at := fmt.Sprint(i, "-0")
			if o.Ours("XRANGE", "t", at, at) != "*0\r\n" && o.Ours("XDELEX", "t", policy, "IDS", "1", at) == "*1\r\n:1\r\n" {
				removed++
			}
		}
		if got := o.Ours("XTRIM", "s", "MAXLEN", strconv.Itoa(length), policy); got != fmt.Sprintf(":%d\r\n", removed) {
			t.Fatalf("round %d: XTRIM %s removed %q, want %d", round, policy, got, removed)
		}
		if got, want := o.Ours("XINFO", "STREAM", "s", "FULL", "COUNT", "0"), o.Ours("XINFO", "STREAM", "t", "FULL", "COUNT", "0"); got != want {
			t.Fatalf("round %d: after XTRIM %s:\n%s\nwant\n%s", round, policy, got, want)
		}
	}
}
