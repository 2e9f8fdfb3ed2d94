package server

import (
	"bytes"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// repairOffline runs `larder repair --drop-lost`, and returns its report.
func repairOffline(t *testing.T, dir string) string {
	t.Helper()
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--log-segment-size", "1mb", "--maxmemory", "256mb"}})
	if err != nil {
		t.Fatal(err)
	}
	var report bytes.Buffer
	if err := recovery.Repair(t.Context(), c, recovery.RepairOptions{DropLost: true, Out: &report}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatalf("%v\n%s", err, &report)
	}
	return report.String()
}

func startIn(t *testing.T, dir string) *testServer {
	t.Helper()
	return start(t, "dir "+dir, "log-segment-size 1mb", "checkpoint-interval 0")
}

var lostSlotsPattern = regexp.MustCompile(`database 0, unknown keys in slots (\d+) to (\d+)`)

// listsAsLost reports whether the report of a repair names a key of database 0, or its slot.
func listsAsLost(report, key string) bool {
	slot := int(keyspace.Slot([]byte(key)))
	return strings.Contains(report, fmt.Sprintf("database 0, key %q\n", key)) ||
		slices.ContainsFunc(lostSlotsPattern.FindAllStringSubmatch(report, -1), func(m []string) bool {
			from, _ := strconv.Atoi(m[1])
			to, _ := strconv.Atoi(m[2])
			return from <= slot && slot <= to
		})
}

// sweptNode is the data directory of a stopped single node that has every kind of file.
type sweptNode struct {
	dir    string
	keys   []string
	saved  map[string]string // the replies to GET at the last checkpoint
	latest map[string]string // and after the writes that are only in the log
	files  []string          // relative to dir
}

const (
	sweptSmallKeys = 3000
	sweptDocuments = 200 // similar values, which get a dictionary
	sweptRewrites  = 500 // keys of the second checkpoint, whose table spans all others
	nullBulk       = "$-1\r\n"
)

func newSweptNode(t *testing.T) *sweptNode {
	n, rng := &sweptNode{dir: t.TempDir(), latest: map[string]string{}}, rand.New(rand.NewPCG(1, 2))
	ts := startIn(t, n.dir)
	c := ts.dial()
	set := func(prefix string, count, step, words int, text string) {
		args := []string{"MSET"}
		for i := range count {
			key, value := fmt.Sprint(prefix, i*step), text
			for range words {
				value += fmt.Sprintf("%016x", rng.Uint64())
			}
			args, n.latest[key] = append(args, key, value), servertest.Bulk(value)
		}
		if reply := c.Do(args...); reply != "+OK\r\n" {
			t.Fatal(reply)
		}
	}
	remove := func(key string) {
		c.Must("DEL "+key, ":1\r\n")
		n.latest[key] = nullBulk
	}
	c.Must("FT.CREATE people PREFIX 1 person: SCHEMA mail TAG", "+OK\r\n")
	c.Must("HSET person:1 mail someone", ":1\r\n")
	c.Do("FT.SEARCH", "people", "*") // waits for the indexer
	set("small:", sweptSmallKeys, 1, 1, "")
	set("document:", sweptDocuments, 1, 1, `{"description": "a product of the catalogue, available in several colours and sizes", "category":
		"household/kitchen/utensils", "price": {"amount": 17, "currency": "EUR"}, "warehouse": {"city": "Rotterdam", "shelf": 12}, "tags": ["new", "sale"], "id": `)
	c.Must("SAVE", "+OK\r\n")
	set("small:", sweptRewrites, sweptSmallKeys/sweptRewrites, 5, "")
	remove("small:1")
	c.Must("SAVE", "+OK\r\n")
	set("document:", 3, 50, 40, "")
	remove("small:2")
	c.Must("SAVE", "+OK\r\n")
	n.saved = maps.Clone(n.latest)
	set("small:", 5, 7, 1, "")
	set("document:", 2, 9, 30, "")
	remove("small:3")
	awaitMetaCheckpoint(t, ts)
	ts.end(false)
	n.keys = slices.Sorted(maps.Keys(n.latest))
	if err := os.RemoveAll(filepath.Join(n.dir, "reserve")); err != nil { // large, and without contents
		t.Fatal(err)
	}
	n.files = filesIn(t, n.dir)
	return n
}

func awaitMetaCheckpoint(t *testing.T, ts *testServer) {
	t.Helper()
	servertest.Eventually(t, "the cluster metadata has a checkpoint", func() bool {
		return slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool {
			index, _, _, _, _ := sh.Engine.Durable()
			return sh.ID == metadata.MetaGroup && index >= sh.Engine.AppliedIndex()
		})
	})
}

// filesIn returns the relative paths of the files in a data directory, without the reserve.
func filesIn(t *testing.T, dir string) (paths []string) {
	t.Helper()
	if err := fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && !strings.HasPrefix(path, "reserve/") {
			paths = append(paths, path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return paths
}

func (n *sweptNode) clone(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(n.dir)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// read returns the replies to GET for all keys.
func (n *sweptNode) read(ts *testServer) map[string]string {
	c, replies := ts.dial(), map[string]string{}
	for keys := range slices.Chunk(n.keys, 500) {
		for _, key := range keys {
			c.Send("GET " + key + "\r\n")
		}
		for _, key := range keys {
			replies[key] = c.Reply()
		}
	}
	return replies
}

// maxLost returns how many keys the damage of a file may cost.
func (n *sweptNode) maxLost(file string, kind damage.Kind) int {
	info, err := os.Stat(filepath.Join(n.dir, file))
	switch inShard := err == nil && filepath.Dir(file) == "shard-1"; {
	case inShard && filepath.Ext(file) == ".val" && kind == damage.Flip:
		return 1
	case inShard && filepath.Ext(file) == ".val":
		return sweptDocuments
	case !inShard || filepath.Ext(file) != ".sst" || info.Size() <= 32<<10:
		return 0
	case kind == damage.Flip:
		return 150 // a block
	case info.Size() < 64<<10:
		return sweptRewrites + sweptSmallKeys/25 // and the false positives of its filter
	}
	return len(n.keys)
}

// eachDamage runs test for each file and kind of damage, or for a few of them in a short run or with the race detector.
func eachDamage(t *testing.T, files []string, test func(t *testing.T, file string, kind damage.Kind, rng *rand.Rand)) {
	sample := regexp.MustCompile(`^(raft\.db|node\.json|shard-1/(MANIFEST-\d+|000005\.sst))$`)
	all := long.All() && !long.RaceEnabled
	if !all { // the number of the other files depends on timing, and must not select the damage
		files = slices.DeleteFunc(slices.Clone(files), func(file string) bool { return !sample.MatchString(file) })
	}
	for i, file := range files {
		for j, kind := range damage.Kinds {
			if all || j == i%len(damage.Kinds) {
				t.Run(fmt.Sprint(kind, " ", file), func(t *testing.T) { test(t, file, kind, rand.New(rand.NewPCG(uint64(i), 3))) })
			}
		}
	}
}

// TestRepairKeepsOrListsEveryKeyAfterDamageToAnyFile damages each file of a stopped node in each way, and runs larder repair. Every key
// must then have its latest value or be listed as lost, and only a bounded number may be lost.
func TestRepairKeepsOrListsEveryKeyAfterDamageToAnyFile(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	n := newSweptNode(t)
	eachDamage(t, n.files, func(t *testing.T, file string, kind damage.Kind, rng *rand.Rand) {
		dir := n.clone(t)
		if err := damage.File(vfs.Default, filepath.Join(dir, file), kind, rng); err != nil {
			t.Fatal(err)
		}
		report, lost := repairOffline(t, dir), 0
		lostLog := regexp.MustCompile(`(?m)^shard 1: .* are lost$`).MatchString(report)
		ts := startIn(t, dir)
		for key, got := range n.read(ts) {
			switch {
			case got == n.latest[key], lostLog && got == n.saved[key]:
			case got == nullBulk && listsAsLost(report, key):
				lost++
			default:
				t.Fatalf("%s is %.40q, want %.40q; the report:\n%s", key, got, n.latest[key], report)
			}
		}
		if limit := n.maxLost(file, kind); lost > limit {
			t.Errorf("%d keys are lost, want at most %d; the report:\n%.2000s", lost, limit, report)
		}
		if reply := ts.dial().Do("FT.SEARCH", "people", "@mail:{someone}", "NOCONTENT"); !strings.Contains(reply, "person:1") && !listsAsLost(report, "person:1") {
			t.Errorf("the search returns %q", reply)
		}
		if s := scrub(t, ts)[0]; s.DamagedFiles > 0 && !strings.Contains(s.Problem, "search") && !strings.Contains(s.Problem, ".log") {
			t.Errorf("damage is left: %s", s.Problem)
		}
	})
}

// TestRestartReadsEveryKeyAfterASuccessfulScrub damages each file of a running node. Once a scrub reports the node as intact, it must
// restart and have every key.
func TestRestartReadsEveryKeyAfterASuccessfulScrub(t *testing.T) {
	long.Costly(t, "scrubs and restarts a node for each damaged file")
	t.Parallel()
	n := newSweptNode(t)
	eachDamage(t, n.files, func(t *testing.T, file string, kind damage.Kind, rng *rand.Rand) {
		dir := n.clone(t)
		ts := startIn(t, dir)
		n.read(ts) // fills the caches, and opens the files
		path := filepath.Join(dir, file)
		if _, err := os.Stat(path); err != nil { // the start has replaced it with a file of the same kind
			numbers := regexp.MustCompile(`[0-9a-f]{6,}.*?(\.[a-z.]+)?$`)
			successors, _ := filepath.Glob(filepath.Join(filepath.Dir(path), numbers.ReplaceAllString(filepath.Base(path), "*$1")))
			if len(successors) == 0 {
				t.Skip("a running node has no such file")
			}
			path = slices.Max(successors)
		}
		if err := damage.File(vfs.Default, path, kind, rng); err != nil {
			t.Fatal(err)
		}
		scrub(t, ts)
		if kind == damage.Flip && n.maxLost(file, kind) > 0 && ts.host.Node.HasDamage() {
			return // the record exists only once
		}
		servertest.Eventually(t, "a scrub finds nothing", func() bool {
			s := scrub(t, ts)[0]
			return s.DamagedFiles == 0 && s.Problem == "" && !ts.host.Node.HasDamage()
		})
		ts.end(false)
		for key, got := range n.read(startIn(t, dir)) {
			if got != n.latest[key] {
				t.Fatalf("%s is %.200q, want %.40q", key, got, n.latest[key])
			}
		}
	})
}

// TestRepairTracesWritesThatDependOnLostKeys checks that larder repair also drops and lists the keys that logged writes derived from a
// lost key, through scripts, COPY, RENAME and other commands. All other keys keep their last value.
func TestRepairTracesWritesThatDependOnLostKeys(t *testing.T) {
	t.Parallel()
	eval := func(script string, args ...string) []string { return append([]string{"EVAL", script}, args...) }
	cases := []struct {
		commands [][]string // @ stands for the case's prefix; the key @lost is damaged
		dropped  string     // names without the prefix; "1:" marks database 1
		unknown  bool       // the report lists the entry
	}{
		{[][]string{eval("if redis.call('EXISTS', ARGV[1]) == 1 then redis.call('DEL', KEYS[1]) end", "1", "@a", "@lost")}, "lost a", true},
		{[][]string{eval("if redis.call('EXISTS', KEYS[1]) == 1 then redis.call('SET', ARGV[1], 'done') end", "1", "@lost", "@a")}, "lost a", true},
		{[][]string{eval("if redis.call('GET', KEYS[1]) then redis.call('SET', '@a', 'done') end", "1", "@lost")}, "lost a", true},
		{[][]string{eval("if redis.call('GET', KEYS[1]) then redis.call('SET', ARGV[1], 5) end", "1", "@lost", "@new"), {"INCR", "@new"}}, "lost new", true},
		{[][]string{eval("redis.call('SET', KEYS[1], #redis.call('KEYS', ARGV[1]))", "1", "@a", "@l*")}, "lost a", true},
		{[][]string{eval("redis.call('SET', KEYS[1], redis.call('GET', KEYS[2]))", "2", "@a", "@b")}, "lost", false},
		{[][]string{{"FCALL", "copy", "0", "@lost", "@a"}}, "lost a", true},
		{[][]string{{"MULTI"}, {"MSETNX", "@lost", "1", "@new", "1"}, {"SET", "@logged", "1"}, {"EXEC"}}, "lost new", false},
		{[][]string{{"SORT", "@list", "BY", "nosort", "GET", "@l*", "STORE", "@a"}}, "lost a", false},
		{[][]string{{"COPY", "@lost", "@a", "DB", "1", "REPLACE"}}, "lost 1:a", false},
		{[][]string{{"MOVE", "@lost", "1"}}, "lost 1:lost", false},
		{[][]string{{"RENAME", "@lost", "@a"}, {"COPY", "@a", "@b", "REPLACE"}}, "lost a b", false},
		{[][]string{{"BITOP", "OR", "@a", "@lost", "@b"}}, "lost a", false},
		{[][]string{{"MULTI"}, {"APPEND", "@lost", "x"}, {"APPEND", "@a", "x"}, {"EXEC"}}, "lost", false},
		{[][]string{{"COPY", "@lost", "@a", "REPLACE"}, {"MSET", "@a", "new", "@lost", "new"}}, "", false},
		{[][]string{{"DEL", "@lost", "@a"}, {"INCR", "@lost"}}, "", false},
		{[][]string{{"SET", "@lost", "refused", "EX", "0"}}, "lost", false},
	}
	dir := t.TempDir()
	ts := startIn(t, dir)
	c, texts := ts.dial(), []string{}
	c.Do("FUNCTION", "LOAD", "#!lua name=test\nredis.register_function('copy', function(_, a) redis.call('SET', a[2], redis.call('GET', a[1]) or '') end)")
	for i := range cases {
		prefix := fmt.Sprint(i, ":")
		texts = append(texts, incompressibleText())
		c.Do("MSET", prefix+"lost", texts[i], prefix+"a", "old", prefix+"b", "old")
		c.Do("RPUSH", prefix+"list", "ost")
		c.Must("COPY "+prefix+"a "+prefix+"a DB 1", ":1\r\n")
	}
	c.Must("SAVE", "+OK\r\n")
	unknown := 0
	for i, tc := range cases {
		for _, command := range tc.commands {
			for j := range command {
				command[j] = strings.ReplaceAll(command[j], "@", fmt.Sprint(i, ":"))
			}
			if reply := c.Do(command...); reply[0] == '-' && !slices.Contains(command, "refused") {
				t.Fatalf("%q: %s", command, reply)
			}
		}
		if tc.unknown {
			unknown++
		}
	}
	contents := func(c *servertest.Client, i int) map[string]string {
		values := map[string]string{}
		for db, mark := range []string{"", "1:"} {
			c.Do("SELECT", strconv.Itoa(db))
			for _, name := range []string{"lost", "a", "b", "list", "new"} {
				values[mark+name] = c.Do("DUMP", fmt.Sprint(i, ":", name))
			}
		}
		return values
	}
	var before []map[string]string
	for i := range cases {
		before = append(before, contents(c, i))
	}
	ts.end(false)
	for _, text := range texts {
		if err := damage.Text(vfs.Default, damage.StoreFiles(vfs.Default, dir), text[100:140]); err != nil {
			t.Fatal(err)
		}
	}
	report := repairOffline(t, dir)
	c = startIn(t, dir).dial()
	for i, tc := range cases {
		for name, got := range contents(c, i) {
			key, other := strings.CutPrefix(name, "1:")
			line := fmt.Sprintf("dropped: database %d, key \"%d:%s\"", map[bool]int{true: 1}[other], i, key)
			want, dropped := before[i][name], slices.Contains(strings.Fields(tc.dropped), name)
			if dropped {
				want = nullBulk
			}
			if got != want || strings.Contains(report, line) != dropped {
				t.Errorf("%q: %s is %.30q, want %.30q; it must be listed: %t", tc.commands, name, got, want, dropped)
			}
		}
	}
	if got := strings.Count(report, "unknown effect: entry"); got != unknown || t.Failed() {
		t.Errorf("%d entries have an unknown effect, want %d; the report:\n%s", got, unknown, report)
	}
}

// TestOneRepairRebuildsStoreAndRaftDB checks that a single larder repair rebuilds both a destroyed store and a destroyed
// raft.db from the log.
func TestOneRepairRebuildsStoreAndRaftDB(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ts := startIn(t, dir)
	ts.dial().Must("SET key value", "+OK\r\n")
	ts.end(false)
	for _, file := range filesIn(t, dir) {
		if file == "raft.db" || strings.HasPrefix(file, "shard-1/") {
			if err := os.WriteFile(filepath.Join(dir, file), bytes.Repeat([]byte("x"), 1<<15), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	if report := repairOffline(t, dir); !strings.Contains(report, "shard 1: rebuilt") {
		t.Fatalf("the store was not rebuilt:\n%s", report)
	}
	startIn(t, dir).dial().Must("GET key", servertest.Bulk("value"))
}

// TestReloadSurvivesDamageThatTheReplayWouldRead checks that DEBUG RELOAD NOSAVE keeps a key whose stored value is damaged, although
// replaying the log would have to read that value.
func TestReloadSurvivesDamageThatTheReplayWouldRead(t *testing.T) {
	t.Parallel()
	dir, text := t.TempDir(), incompressibleText()
	c := start(t, "dir "+dir, "checkpoint-interval 0", "enable-debug-command yes").dial()
	c.Do("SET", "key", text)
	c.Must("SAVE", "+OK\r\n")
	c.Do("APPEND", "key", "more")
	if err := damage.Text(vfs.Default, damage.StoreFiles(vfs.Default, dir), text[100:140]); err != nil {
		t.Fatal(err)
	}
	c.Must("DEBUG RELOAD NOSAVE", "+OK\r\n")
	c.Must("GET key", servertest.Bulk(text+"more"))
}
