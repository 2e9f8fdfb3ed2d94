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

// twins is a redis-server and a Larder server, with one connection to each.
type twins struct {
	t             testing.TB
	ours, theirs  *wire
	larder, redis *server
	proto         int
	asked         []string // the commands since the last comparison, for failure messages
	how           []comparison
	compared      int
	mismatches    int
}

func newTwins(t testing.TB, directives ...string) *twins {
	t.Helper()
	w := &twins{t: t, proto: 2, redis: startRedis(t), larder: startLarder(t, directives...)}
	w.ours, w.theirs = connect(t, w.larder), connect(t, w.redis)
	return w
}

// ask queues a command for both servers. The next call to compare sends it.
func (w *twins) ask(how comparison, args ...string) {
	w.ours.put(args...)
	w.theirs.put(args...)
	w.asked = append(w.asked, quoteArgs(args))
	w.how = append(w.how, how)
}

// compare sends the queued commands, and compares all replies.
func (w *twins) compare() {
	w.t.Helper()
	for _, side := range []*wire{w.ours, w.theirs} {
		if err := side.send(); err != nil {
			w.t.Fatal(err)
		}
	}
	for i, command := range w.asked {
		theirs, err := w.theirs.reply()
		if err != nil {
			w.t.Fatalf("redis-server, %s: %v", command, err)
		}
		ours, err := w.ours.reply()
		if err != nil {
			w.t.Fatalf("larder, %s: %v; its output:\n%s", command, err, w.larder.output.String())
		}
		w.compared++
		if w.agree(w.how[i], ours, theirs) {
			continue
		}
		before := strings.Join(w.asked[max(0, i-3):i], "\n    ")
		w.t.Errorf("RESP%d %s\n  larder %s\n  redis  %s\n  before:\n    %s", w.proto, command, shorten(ours), shorten(theirs), before)
		if w.mismatches++; w.mismatches == 20 {
			w.t.Fatal("too many mismatches")
		}
	}
	w.asked, w.how = w.asked[:0], w.how[:0]
}

func (w *twins) agree(how comparison, ours, theirs string) bool {
	switch {
	case ours == theirs:
		return true
	case how == exact:
		return shortNumbers(ours) == shortNumbers(theirs)
	case how == strict:
		const number, syntax = "-ERR value is not an integer or out of range\r\n", "-ERR syntax error\r\n"
		lenient := theirs == ":0\r\n" || theirs == ":-1\r\n" || strings.HasPrefix(theirs, "-WRONGTYPE") || ours == syntax && theirs == number
		return lenient && (ours == number || ours == syntax)
	case how == encoding:
		return ours == bulk("listpack") && (theirs == bulk("skiplist") || theirs == bulk("quicklist") || theirs == bulk("hashtable"))
	case how == anyOrder:
		return inAnyOrder(w.t, ours) == inAnyOrder(w.t, theirs)
	case how == near:
		return nearlyEqual(ours, theirs)
	}
	null := func(reply string) bool { return strings.HasPrefix(reply, "$-1") || reply[0] == '_' }
	return ours[0] == theirs[0] && null(ours) == null(theirs) && ours[0] != '-'
}

var numberReply = regexp.MustCompile(`(\$\d+\r\n|,)(-?\d[\d.]*(?:e[+-]\d+)?)\r\n`)

// shortNumbers rewrites the 17-digit floats of redis-server 7.0 in the shortest form, as 7.2 prints them.
func shortNumbers(answer string) string {
	return numberReply.ReplaceAllStringFunc(answer, func(found string) string {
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
func nearlyEqual(ours, theirs string) bool {
	if ours[0] != ':' || theirs[0] != ':' {
		return false
	}
	a, err := strconv.ParseInt(strings.TrimSpace(ours[1:]), 10, 64)
	b, err2 := strconv.ParseInt(strings.TrimSpace(theirs[1:]), 10, 64)
	return err == nil && err2 == nil && (a < 0) == (b < 0) && max(a-b, b-a) <= clockTolerance
}

// do sends one command, and compares the replies.
func (w *twins) do(args ...string) {
	w.t.Helper()
	w.ask(comparisonOf(args), args...)
	w.compare()
}

// protocol flushes both servers, and switches to the given protocol version.
func (w *twins) protocol(version int) {
	w.t.Helper()
	for _, side := range []*wire{w.ours, w.theirs} {
		if reply := side.do(w.t, "HELLO", strconv.Itoa(version)); reply[0] == '-' {
			w.t.Fatalf("HELLO %d: %s", version, reply)
		}
		side.want(w.t, "+OK\r\n", "FLUSHALL")
		side.want(w.t, "+OK\r\n", "SELECT", "0")
	}
	w.proto = version
}

// sameData compares the digests of all data.
func (w *twins) sameData() {
	w.t.Helper()
	if ours, theirs := digestOf(w.t, w.ours), digestOf(w.t, w.theirs); ours != theirs {
		w.t.Errorf("the data differ: digest %s, redis-server's %s", shorten(ours), shorten(theirs))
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
func TestTablesOverTheWire(t *testing.T) {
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
				w := newTwins(t)
				w.protocol(version)
				content, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				for line := range strings.Lines(string(content)) {
					w.line(strings.TrimSpace(line))
				}
				w.sameData()
			})
		}
	}
}

// line runs one line of a table. "%key k" compares k's value, TTL, encoding and digest; "%list k" replaces k with a list.
func (w *twins) line(line string) {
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

// fromEnvironment returns the integer in an environment variable, or fallback if the variable is not set.
func fromEnvironment(t *testing.T, name string, fallback int) int {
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
	steps, seed := fromEnvironment(t, "LARDER_STEPS", long.Or(100_000, 5_000)), fromEnvironment(t, "LARDER_SEED", 1)
	for _, version := range []int{2, 3} {
		t.Run(fmt.Sprintf("RESP%d", version), func(t *testing.T) {
			w := newTwins(t)
			w.protocol(version)
			w.stream(uint64(10*seed+version), steps, func(int) {})
		})
	}
}

// Checkpoints, reloads and kills of Larder during a random stream must not change any reply.
func TestRandomStreamSurvives(t *testing.T) {
	t.Parallel()
	w := newTwins(t, "--checkpoint-log-bytes", "1mb")
	w.protocol(2)
	rng := rand.New(rand.NewPCG(5, 5))
	w.stream(uint64(99+fromEnvironment(t, "LARDER_SEED", 1)), long.Or(20_000, 5_000), func(db int) {
		switch rng.IntN(6) {
		case 0:
			w.larder.kill()
			w.larder.restart()
			w.ours = connect(t, w.larder)
			w.ours.want(t, "+OK\r\n", "SELECT", strconv.Itoa(db))
			w.theirs.want(t, "+OK\r\n", "CLIENT", "SETNAME", "") // the name was lost with Larder's connection
		case 1:
			w.ours.want(t, "+OK\r\n", "DEBUG", "RELOAD")
		case 2:
			w.ours.want(t, "+OK\r\n", "DEBUG", "LOADAOF")
		case 3:
			w.ours.save(t)
		}
	})
}

// notInScripts are the commands that scripts cannot call, or that would affect a different connection there.
var notInScripts = []string{"SELECT", "CLIENT", "DEBUG", "OBJECT"}

// stream runs random commands in pipelines of random depth. It occasionally calls disturb between two pipelines.
func (w *twins) stream(seed uint64, steps int, disturb func(db int)) {
	w.t.Helper()
	g := newGenerator(seed)
	w.t.Logf("seed %d", seed)
	for step := 0; step < steps; {
		depth := 1 + g.rng.IntN(100)
		for range depth {
			args := g.command()
			how := comparisonOf(args)
			if how == exact && g.rng.IntN(10) == 0 && !slices.Contains(notInScripts, strings.ToUpper(args[0])) {
				args = append([]string{"EVAL", "return redis.call(unpack(ARGV))", "0"}, args...)
			}
			w.ask(how, args...)
		}
		w.compare()
		step += depth
		if g.rng.IntN(8) == 0 {
			disturb(g.db)
			w.sameData()
		}
		if g.rng.IntN(10) == 0 {
			w.scanAll()
			w.exchange(g.key())
		}
	}
	w.sameData()
	w.t.Logf("%d replies compared", w.compared)
}

// scanAll checks that Larder's SCAN returns exactly the keys of redis-server's KEYS.
func (w *twins) scanAll() {
	w.t.Helper()
	keys := inAnyOrder(w.t, w.theirs.do(w.t, "KEYS", "*"))
	seen := map[string]bool{}
	for cursor := "0"; ; {
		parts := redistest.Parts(w.t, w.ours.do(w.t, "SCAN", cursor, "COUNT", "7"))
		for _, key := range redistest.Parts(w.t, parts[1]) {
			if seen[key] {
				w.t.Fatalf("SCAN returned %s twice", key)
			}
			seen[key] = true
		}
		if cursor = text(w.t, parts[0]); cursor == "0" {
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

// exchange dumps a key on each side and restores it on the other.
func (w *twins) exchange(key string) {
	w.t.Helper()
	ours, theirs := w.ours.do(w.t, "DUMP", key), w.theirs.do(w.t, "DUMP", key)
	if ours[0] != '$' || strings.HasPrefix(ours, "$-1") || theirs[0] != '$' {
		return
	}
	w.ours.want(w.t, "+OK\r\n", "RESTORE", "exchanged", "0", text(w.t, theirs), "REPLACE")
	w.theirs.want(w.t, "+OK\r\n", "RESTORE", "exchanged", "0", text(w.t, ours), "REPLACE")
	w.do("GET", "exchanged")
	w.do("DEBUG", "DIGEST-VALUE", "exchanged", key)
	w.do("DEL", "exchanged")
}
