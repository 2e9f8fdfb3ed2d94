package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// These tests send the same commands to redis-server and to Larder, and require identical replies. For replies that depend on time or
// randomness, a comparison specifies which parts must match.

type comparison int

const (
	exact    comparison = iota
	near                // integers may differ by clockTolerance, because the servers read their clocks at different times
	anyOrder            // elements of aggregates in any order
	shape               // only the type of the reply, and whether it is null or an error
	encoding            // exact, except that small lists and sets are listpacks as in Redis 7.2, and redis-server's SORT converts a small sorted set to a skiplist
	strict              // exact, except that Larder validates all arguments, like Redis 7.2, and so may return an error instead of "no bit"
)

// clockTolerance is the allowed difference between times, in the unit of the reply: milliseconds or seconds.
const clockTolerance = 20_000

// serverPair is a redis-server and a Larder server, with one connection to each.
type serverPair struct {
	t                     testing.TB
	larderConn, redisConn *respConn
	larder, redis         *nodes.Server
	proto                 int
	pending               []string // the commands since the last comparison, for failure messages
	comparisons           []comparison
	compared              int
	mismatches            int
}

func startServerPair(t testing.TB, directives ...string) *serverPair {
	t.Helper()
	w := &serverPair{t: t, proto: 2, redis: nodes.StartRedis(t), larder: startLarder(t, directives...)}
	w.larderConn, w.redisConn = connect(t, w.larder), connect(t, w.redis)
	return w
}

// enqueue queues a command for both servers. The next call to compare sends it.
func (w *serverPair) enqueue(mode comparison, args ...string) {
	w.larderConn.enqueue(args...)
	w.redisConn.enqueue(args...)
	w.pending = append(w.pending, quoteArgs(args))
	w.comparisons = append(w.comparisons, mode)
}

// compare sends the queued commands, and compares all replies.
func (w *serverPair) compare() {
	w.t.Helper()
	for _, side := range []*respConn{w.larderConn, w.redisConn} {
		if err := side.flush(); err != nil {
			w.t.Fatal(err)
		}
	}
	for i, command := range w.pending {
		want, err := w.redisConn.readReply()
		if err != nil {
			w.t.Fatalf("redis-server, %s: %v", command, err)
		}
		got, err := w.larderConn.readReply()
		if err != nil {
			w.t.Fatalf("larder, %s: %v; its output:\n%s", command, err, w.larder.Output())
		}
		w.compared++
		if w.repliesMatch(w.comparisons[i], got, want) {
			continue
		}
		before := strings.Join(w.pending[max(0, i-3):i], "\n    ")
		w.t.Errorf("RESP%d %s\n  larder %s\n  redis  %s\n  before:\n    %s", w.proto, command, shorten(got), shorten(want), before)
		if w.mismatches++; w.mismatches == 20 {
			w.t.Fatal("too many mismatches")
		}
	}
	w.pending, w.comparisons = w.pending[:0], w.comparisons[:0]
}

func (w *serverPair) repliesMatch(mode comparison, got, want string) bool {
	switch {
	case got == want:
		return true
	case mode == exact:
		return shortenFloats(got) == shortenFloats(want)
	case mode == strict:
		const number, syntax = "-ERR value is not an integer or out of range\r\n", "-ERR syntax error\r\n"
		lenient := want == ":0\r\n" || want == ":-1\r\n" || strings.HasPrefix(want, "-WRONGTYPE") || got == syntax && want == number
		return lenient && (got == number || got == syntax)
	case mode == encoding:
		return got == bulk("listpack") && (want == bulk("skiplist") || want == bulk("quicklist") || want == bulk("hashtable"))
	case mode == anyOrder:
		return inAnyOrder(w.t, got) == inAnyOrder(w.t, want)
	case mode == near:
		return nearlyEqual(got, want)
	}
	null := func(reply string) bool { return strings.HasPrefix(reply, "$-1") || reply[0] == '_' }
	return got[0] == want[0] && null(got) == null(want) && got[0] != '-'
}

var numberReply = regexp.MustCompile(`(\$\d+\r\n|,)(-?\d[\d.]*(?:e[+-]\d+)?)\r\n`)

// shortenFloats rewrites the 17-digit floats of redis-server 7.0 in the shortest form, as 7.2 prints them.
func shortenFloats(text string) string {
	return numberReply.ReplaceAllStringFunc(text, func(found string) string {
		parts := numberReply.FindStringSubmatch(found)
		f, err := strconv.ParseFloat(parts[2], 64)
		if err != nil || strconv.FormatFloat(f, 'g', 17, 64) != parts[2] {
			return found
		}
		text := string(reply.AppendDouble(nil, f))
		if parts[1] != "," {
			return bulk(text)
		}
		return "," + text + "\r\n"
	})
}

// nearlyEqual reports whether both replies are integers of the same sign that differ by at most clockTolerance.
func nearlyEqual(got, want string) bool {
	if got[0] != ':' || want[0] != ':' {
		return false
	}
	a, err := strconv.ParseInt(strings.TrimSpace(got[1:]), 10, 64)
	b, err2 := strconv.ParseInt(strings.TrimSpace(want[1:]), 10, 64)
	return err == nil && err2 == nil && (a < 0) == (b < 0) && max(a-b, b-a) <= clockTolerance
}

// do sends one command, and compares the replies.
func (w *serverPair) do(args ...string) {
	w.t.Helper()
	w.enqueue(comparisonOf(args), args...)
	w.compare()
}

// useProtocol flushes both servers, and switches to the given protocol version.
func (w *serverPair) useProtocol(version int) {
	w.t.Helper()
	for _, side := range []*respConn{w.larderConn, w.redisConn} {
		if reply := side.do(w.t, "HELLO", strconv.Itoa(version)); reply[0] == '-' {
			w.t.Fatalf("HELLO %d: %s", version, reply)
		}
		side.want(w.t, "+OK\r\n", "FLUSHALL")
		side.want(w.t, "+OK\r\n", "SELECT", "0")
	}
	w.proto = version
}

// wantSameData compares the digests of all data.
func (w *serverPair) wantSameData() {
	w.t.Helper()
	if got, want := digestOf(w.t, w.larderConn), digestOf(w.t, w.redisConn); got != want {
		w.t.Errorf("the digest is %s, want redis-server's %s", shorten(got), shorten(want))
	}
}

// comparisonOf returns the comparison for a command's replies.
func comparisonOf(args []string) comparison {
	switch strings.ToUpper(args[0]) {
	case "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME":
		return near
	case "KEYS", "HGETALL", "HKEYS", "HVALS", "SMEMBERS", "SPOP", "SINTER", "SUNION", "SDIFF":
		return anyOrder
	case "HRANDFIELD", "SRANDMEMBER", "HSCAN", "SSCAN", "ZRANDMEMBER", "ZSCAN", "RANDOMKEY", "DUMP", "TIME", "LASTSAVE":
		return shape
	case "BITCOUNT", "BITPOS":
		return strict
	case "OBJECT":
		if len(args) > 1 && strings.EqualFold(args[1], "IDLETIME") {
			return near
		}
		if len(args) > 1 && strings.EqualFold(args[1], "ENCODING") {
			return encoding
		}
	case "MEMORY":
		if len(args) > 2 && strings.EqualFold(args[1], "USAGE") {
			return shape
		}
	}
	return exact
}

// Sends the command tables of engine/command and of this package to both servers.
func TestCommandTablesMatchRedis(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../engine/command/testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no tables: %v", err)
	}
	own, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(own) == 0 {
		t.Fatalf("no tables: %v", err)
	}
	for _, file := range append(files, own...) {
		for _, version := range []int{2, 3} {
			if version == 2 && !long.All() && !slices.Contains(own, file) {
				continue // the tests of engine/command run these tables, too
			}
			t.Run(fmt.Sprintf("%s RESP%d", filepath.Base(file), version), func(t *testing.T) {
				t.Parallel()
				w := startServerPair(t)
				w.useProtocol(version)
				content, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				for line := range strings.Lines(string(content)) {
					w.runTableLine(strings.TrimSpace(line))
				}
				w.wantSameData()
			})
		}
	}
}

// runTableLine runs one line of a table. "%key k" compares k's value, TTL, encoding and digest; "%list k" replaces k with a list.
func (w *serverPair) runTableLine(line string) {
	w.t.Helper()
	word, key, _ := strings.Cut(line, " ")
	switch {
	case line == "" || line[0] == '#':
	case word == "%list":
		w.do("DEL", key)
		w.do("RPUSH", key, "x")
	case word == "%key":
		for _, args := range [][]string{{"GET", key}, {"PTTL", key}, {"OBJECT", "ENCODING", key}, {"DEBUG", "DIGEST-VALUE", key}} {
			w.do(args...)
		}
	default:
		w.do(redistest.Words(w.t, line)...)
	}
}

// envInt returns the integer in an environment variable, or fallback if the variable is not set.
func envInt(t *testing.T, name string, fallback int) int {
	t.Helper()
	set := os.Getenv(name)
	if set == "" {
		return fallback
	}
	n, err := strconv.Atoi(set)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Runs streams of random commands, valid and invalid. LARDER_STEPS sets their length, and LARDER_SEED their seed. The streams are longer in
// make test-all.
func TestRandomStreams(t *testing.T) {
	steps, seed := envInt(t, "LARDER_STEPS", long.Or(100_000, 5_000)), envInt(t, "LARDER_SEED", 1)
	for _, version := range []int{2, 3} {
		t.Run(fmt.Sprintf("RESP%d", version), func(t *testing.T) {
			w := startServerPair(t)
			w.useProtocol(version)
			w.runRandomCommands(uint64(10*seed+version), steps, func(int) {})
		})
	}
}

// Checkpoints, reloads and kills of Larder during a random stream must not change any reply.
func TestRandomStreamAcrossRestarts(t *testing.T) {
	t.Parallel()
	w := startServerPair(t, "--checkpoint-log-bytes", "1mb")
	w.useProtocol(2)
	rng := rand.New(rand.NewPCG(5, 5))
	w.runRandomCommands(uint64(99+envInt(t, "LARDER_SEED", 1)), long.Or(20_000, 5_000), func(db int) {
		switch rng.IntN(6) {
		case 0:
			w.larder.Kill()
			w.larder.Start()
			w.larderConn = connect(t, w.larder)
			w.larderConn.want(t, "+OK\r\n", "SELECT", strconv.Itoa(db))
			w.redisConn.want(t, "+OK\r\n", "CLIENT", "SETNAME", "") // the name was lost with Larder's connection
		case 1:
			w.larderConn.want(t, "+OK\r\n", "DEBUG", "RELOAD")
		case 2:
			w.larderConn.want(t, "+OK\r\n", "DEBUG", "LOADAOF")
		case 3:
			w.larderConn.save(t)
		}
	})
}

// notInScripts are the commands that scripts cannot call, or that would affect a different connection there.
var notInScripts = []string{"SELECT", "CLIENT", "DEBUG", "OBJECT"}

// runRandomCommands runs random commands in pipelines of random depth. It occasionally calls injectFault between two pipelines.
func (w *serverPair) runRandomCommands(seed uint64, steps int, injectFault func(db int)) {
	w.t.Helper()
	g := newGenerator(seed)
	w.t.Logf("seed %d", seed)
	for step := 0; step < steps; {
		depth := 1 + g.rng.IntN(100)
		for range depth {
			args := g.command()
			mode := comparisonOf(args)
			if mode == exact && g.rng.IntN(10) == 0 && !slices.Contains(notInScripts, strings.ToUpper(args[0])) {
				args = append([]string{"EVAL", "return redis.call(unpack(ARGV))", "0"}, args...)
			}
			w.enqueue(mode, args...)
		}
		w.compare()
		step += depth
		if g.rng.IntN(8) == 0 {
			injectFault(g.db)
			w.wantSameData()
		}
		if g.rng.IntN(10) == 0 {
			w.compareScan()
			w.exchangeDumps(g.key())
		}
	}
	w.wantSameData()
	w.t.Logf("%d replies compared", w.compared)
}

// compareScan checks that Larder's SCAN returns exactly the keys of redis-server's KEYS.
func (w *serverPair) compareScan() {
	w.t.Helper()
	keys := inAnyOrder(w.t, w.redisConn.do(w.t, "KEYS", "*"))
	seen := map[string]bool{}
	for cursor := "0"; ; {
		parts := redistest.Parts(w.t, w.larderConn.do(w.t, "SCAN", cursor, "COUNT", "7"))
		for _, key := range redistest.Parts(w.t, parts[1]) {
			if seen[key] {
				w.t.Fatalf("SCAN returned %s twice", key)
			}
			seen[key] = true
		}
		if cursor = bulkText(w.t, parts[0]); cursor == "0" {
			break
		}
	}
	for _, key := range redistest.Parts(w.t, keys) {
		if !seen[key] {
			w.t.Errorf("SCAN missed %s", key)
		}
		delete(seen, key)
	}
	if len(seen) > 0 {
		w.t.Errorf("SCAN returned %d keys that do not exist", len(seen))
	}
}

// exchangeDumps dumps a key on each side and restores it on the other.
func (w *serverPair) exchangeDumps(key string) {
	w.t.Helper()
	got, want := w.larderConn.do(w.t, "DUMP", key), w.redisConn.do(w.t, "DUMP", key)
	if got[0] != '$' || strings.HasPrefix(got, "$-1") || want[0] != '$' {
		return
	}
	w.larderConn.want(w.t, "+OK\r\n", "RESTORE", "exchanged", "0", bulkText(w.t, want), "REPLACE")
	w.redisConn.want(w.t, "+OK\r\n", "RESTORE", "exchanged", "0", bulkText(w.t, got), "REPLACE")
	w.do("GET", "exchanged")
	w.do("DEBUG", "DIGEST-VALUE", "exchanged", key)
	w.do("DEL", "exchanged")
}
