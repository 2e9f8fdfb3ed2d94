package engine

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
)

// breakpoint is Lua code that runs long enough to admit readers, and then stops in a pausingWriter.
const breakpoint = " for i = 1, 25000 do end redis.call('PING') "

// pausingWriter blocks a script at each PING that it calls.
type pausingWriter struct {
	script
	paused, resume chan struct{}
}

func (w *pausingWriter) Begin(int) reply.Writer { return w }
func (w *pausingWriter) Catching()              {}
func (w *pausingWriter) Calling(int)            {}
func (w *pausingWriter) ErrorAgain(msg string)  { w.Error(msg) }

func (w *pausingWriter) Called(_ int, args [][]byte, _ bool, _ string) {
	if string(args[0]) == "PING" {
		w.paused <- struct{}{}
		<-w.resume
	}
}

// applyPaused adds a script with one breakpoint to b, and applies b up to the breakpoint. finish completes the entry.
func (e *testEngine) applyPaused(b *Batch, source string) (finish func()) {
	e.t.Helper()
	w := &pausingWriter{paused: make(chan struct{}), resume: make(chan struct{})}
	b.Replies = w
	addTo(b, 0, byteArgs("EVAL", source, "0"))
	e.index++
	done := make(chan error)
	go func() { done <- e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock, Seed: 7}), b) }()
	select {
	case <-w.paused:
	case err := <-done:
		e.t.Fatalf("the script has ended before its breakpoint: %v, %s", err, w.take())
	}
	return func() {
		close(w.resume)
		if err := <-done; err != nil {
			e.t.Fatal(err)
		}
	}
}

// readAsLoop answers a read as an event loop does, and loads its cold data. If the read conflicts with a long entry, it
// waits for that only if wait is set, and otherwise returns ok = false.
func readAsLoop(e *Engine, now int64, db int, wait bool, words ...string) (text string, ok bool, err error) {
	args := byteArgs(words...)
	desc, r := command.Lookup(args[0]), e.NewReader()
	for {
		var out script
		var cold keyspace.ColdSet
		r.Begin(now, 1)
		if !wait && r.Conflicts(desc, db, args) {
			r.End()
			return "", false, nil
		}
		outcome, err := r.DoPast(desc, db, args, &out)
		if outcome == Cold {
			r.CollectCold(&cold, desc, db, args)
		}
		r.End()
		if err != nil || outcome != Cold {
			return strings.TrimSuffix(out.take(), "\n"), true, err
		}
		if cold.Len() == 0 {
			return "", false, nil // it needs a worker
		}
		fetched := make(chan error, 1)
		e.Keys().StartFetch(&cold, func(err error) { fetched <- err })
		if err := <-fetched; err != nil {
			return "", false, err
		}
	}
}

// wantAdmitted checks that a read is answered without waiting for the long entry.
func (e *testEngine) wantAdmitted(line, want string) {
	e.t.Helper()
	if got, ok, err := readAsLoop(e.Engine, e.clock, 0, false, strings.Fields(line)...); !ok || err != nil || got != want {
		e.t.Errorf("%s: got %q (answered: %t, error: %v), want %q", line, got, ok, err, want)
	}
}

func (e *testEngine) wantConflict(line string) {
	e.t.Helper()
	if got, ok, err := readAsLoop(e.Engine, e.clock, 0, false, strings.Fields(line)...); ok || err != nil {
		e.t.Errorf("%s: got %q and error %v, want a conflict", line, got, err)
	}
}

func (e *testEngine) addLargeHash(key string) {
	words := []string{"HSET", key}
	for i := range 600 {
		words = append(words, fmt.Sprint("f", i), "old")
	}
	e.want(":600", words...)
}

// TestReadsProceedDuringAScript checks that while a long script runs, reads of keys that its entry has not changed are answered, even
// cold ones. Reads of changed keys or of the whole database wait, and then see all of the script's writes.
func TestReadsProceedDuringAScript(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.do("MSET", "cold", "old", "cold:written", "old")
	e.addLargeHash("cold:hash")
	e.commit()
	e.chill()
	e.do("MSET", "{s}first", "old", "{s}second", "old", "{s}other", "old", "deleted", "old", "earlier", "old", "ttl", "old")
	e.addLargeHash("renamed")
	e.do("RENAME", "renamed", "hash") // its nodes stay in another slot
	e.addLargeHash("hash:other")

	b := &Batch{}
	addTo(b, 0, byteArgs("SET", "earlier", "new"))
	finish := e.applyPaused(b, `redis.call('MSET', '{s}first', 'new', 'created', 'new', 'cold:written', 'new') redis.call('DEL', 'deleted')
		redis.call('EXPIRE', 'ttl', 100) redis.call('HSET', 'hash', 'f1', 'new') redis.call('GET', '{s}other')`+breakpoint+`redis.call('SET', '{s}second', 'new')`)
	e.wantAdmitted("GET {s}other", "$old")
	e.wantAdmitted("MGET {s}second {s}other missing", "*3\n$old\n$old\n_")
	e.wantAdmitted("HGET hash:other f1", "$old")
	e.wantAdmitted("GET cold", "$old")
	e.wantAdmitted("HGET cold:hash f1", "$old")
	for _, line := range []string{"GET {s}first", "MGET {s}second {s}first", "EXISTS created", "GET cold:written", "GET deleted", "TTL ttl", "HGET hash f1",
		"GET earlier", "DBSIZE", "RANDOMKEY", "EVAL_RO return 0", "SORT_RO missing BY {s}*"} {
		e.wantConflict(line)
	}

	var woken atomic.Bool
	if !e.Keys().AfterLongEntry(func() { woken.Store(true) }) {
		t.Error("AfterLongEntry has found no long entry")
	}
	r, args := e.NewReader(), byteArgs("MGET", "{s}first", "{s}second")
	begun, result := make(chan struct{}), make(chan string)
	go func() {
		var out script
		r.Begin(e.clock, 1)
		close(begun)
		_, err := r.Do(command.Lookup(args[0]), 0, args, &out)
		r.End()
		result <- fmt.Sprint(out.take(), err)
	}()
	<-begun
	finish()
	if got, want := <-result, "*2\n$new\n$new\n<nil>"; got != want {
		t.Errorf("a read that began during the script: got %q, want %q", got, want)
	}
	if !woken.Load() || e.Keys().AfterLongEntry(func() {}) {
		t.Errorf("after the entry: woken = %t, InLongEntry = %t, want true and false", woken.Load(), e.Keys().InLongEntry())
	}

	defer e.applyPaused(&Batch{}, breakpoint)()
	e.wantAdmitted("GET {s}first", "$new") // the changes of the previous entry are forgotten
}

type ignoredEvents struct{}

func (ignoredEvents) SubkeysChanged(int, []byte, keyspace.Event, [][]byte) {}

func (ignoredEvents) Happened(int, []byte, keyspace.Event) {}

// TestScriptsThatConflictWithAllReads checks that no read is admitted during a long script that has flushed or swapped a database, or
// while keyspace notifications could reveal the writes of its entry. Those of the script itself follow at its end.
func TestScriptsThatConflictWithAllReads(t *testing.T) {
	listen := func(e *testEngine) { e.Keys().Listen(keyspace.ClassString, ignoredEvents{}) }
	for name, test := range map[string]struct {
		source         string
		earlier        []string // a command of the same entry
		before, during func(e *testEngine)
	}{
		"FLUSHALL":         {source: "redis.call('FLUSHALL')"},
		"FLUSHDB":          {source: "redis.call('FLUSHDB')"},
		"SWAPDB":           {source: "redis.call('SWAPDB', 0, 1)"},
		"an event":         {earlier: []string{"SET", "other", "v"}, before: listen},
		"a new subscriber": {during: listen},
	} {
		t.Run(name, func(t *testing.T) {
			e := openTest(t, vfs.NewMem())
			defer e.close()
			e.do("SET", "k", "v")
			if test.before != nil {
				test.before(e)
			}
			b := &Batch{}
			if test.earlier != nil {
				addTo(b, 0, byteArgs(test.earlier...))
			}
			defer e.applyPaused(b, test.source+breakpoint)()
			if test.during != nil {
				test.during(e)
			}
			e.wantConflict("GET k")
		})
	}
}

// TestAdmittedReadsSeeTheStateBeforeTheEntry checks that a read that is admitted during a long entry of random commands always sees the
// state before that entry.
func TestAdmittedReadsSeeTheStateBeforeTheEntry(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	g := &generator{r: rand.New(rand.NewPCG(1, 2)), clock: e.clock, keys: 12, scripts: true}
	keys := map[string]bool{}
	for len(keys) < g.keys {
		keys[g.key()] = true
	}
	dumpAll := func() map[string]string {
		dumps := map[string]string{}
		for key := range keys {
			for _, name := range []string{"DUMP", "PEXPIRETIME"} {
				text, ok, err := readAsLoop(e.Engine, e.clock, 0, false, name, key)
				if err != nil {
					t.Fatal(err)
				}
				if ok {
					dumps[name+" "+key] = text
				}
			}
		}
		return dumps
	}
	compared := 0
	for range 600 / long.RaceFactor {
		before, b := dumpAll(), &Batch{}
		var commands [][]string
		for range 3 {
			commands = append(commands, g.command())
			addTo(b, 0, byteArgs(commands[len(commands)-1]...))
		}
		finish := e.applyPaused(b, breakpoint)
		for read, got := range dumpAll() {
			if want, ok := before[read]; ok && got != want {
				t.Errorf("%s after %.200q: got %.50q, want %.50q", read, commands, got, want)
			}
			compared++
		}
		finish()
	}
	if compared < 1000 {
		t.Errorf("only %d reads were admitted", compared)
	}
}

// TestReadersNeverSeePartOfAnEntry checks that concurrent readers see all or none of the writes of a long script or transaction, and
// never an outdated version, while checkpoints and eviction keep making the keys cold.
func TestReadersNeverSeePartOfAnEntry(t *testing.T) {
	const groups, groupSize, readers = 24, 3, 2
	e := openTest(t, vfs.NewMem())
	defer e.close()
	keyOf := func(group, i int) string { return fmt.Sprintf("{%d}%d", i, group) } // groups share slots
	padding := strings.Repeat(" ", 2000)
	var applied [groups]atomic.Int64 // each group's version in the last completed Apply
	for group := range groups {
		e.do("MSET", keyOf(group, 0), "0", keyOf(group, 1), "0", keyOf(group, 2), "0")
	}
	e.Keys().SetBudget(groups * groupSize * int64(len(padding)) / 2)
	e.Keys().PauseSlotFills(true)

	var stop atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer stop.Store(true)
	running.Go(func() {
		for !stop.Load() {
			e.Keys().Upkeep()
			runtime.Gosched()
		}
	})
	for reader := range readers {
		running.Go(func() {
			for n := reader; !stop.Load(); n += 5 {
				runtime.Gosched()
				group := n % groups
				minVersion := applied[group].Load()
				text, ok, err := readAsLoop(e.Engine, 1, 0, n%7 == 0, "MGET", keyOf(group, 0), keyOf(group, 1), keyOf(group, 2))
				if !ok && err == nil {
					continue
				}
				got := strings.Fields(strings.ReplaceAll(text, "$", ""))
				if err != nil || len(got) != 1+groupSize || got[1] != got[2] || got[1] != got[3] {
					t.Errorf("group %d: got %q and error %v, want equal versions", group, got, err)
					return
				}
				if version, _ := strconv.ParseInt(got[1], 10, 64); version < minVersion {
					t.Errorf("group %d: got version %d, want at least %d", group, version, minVersion)
					return
				}
			}
		})
	}
	for version := 1; version <= long.Shrink(240, 50)/long.RaceFactor && !t.Failed(); version++ {
		group, text := version*7%groups, fmt.Sprint(version, padding)
		if version%2 == 0 {
			e.want("_", "EVAL", "for i = 2, #ARGV do redis.call('SET', ARGV[i], ARGV[1]) for j = 1, 15000 do end end", "0", text, keyOf(group, 0), keyOf(group, 1), keyOf(group, 2))
		} else {
			const fillers = 1100 // enough commands to admit readers
			exec := command.BeginExec(command.Guard{}, groupSize*(1+fillers))
			for i := range groupSize {
				exec = command.AppendNested(exec, 0, byteArgs("SET", keyOf(group, i), text))
				for range fillers {
					exec = command.AppendNested(exec, 0, byteArgs("INCR", "filler"))
				}
			}
			b := &Batch{}
			b.AddWrite(command.Exec(), 0, exec)
			e.index++
			if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), nil); err != nil {
				t.Fatal(err)
			}
		}
		applied[group].Store(int64(version))
		if version%5 == 0 {
			e.commit()
		}
	}
}

// TestFeedConflictsWithItsBufferedRecords checks that a read of a feed's stream waits for a long entry that has buffered records. A client
// may know of their changes from a message, which the keyspace does not notice.
func TestFeedConflictsWithItsBufferedRecords(t *testing.T) {
	for _, write := range [][]string{{"SET", "k", "v"}, {"DEL", "k1"}, {"HSET", "kh", "field", "v"}, {"GETEX", "k1", "EX", "100"}} {
		e := openWithFeed(t, testFeed("f", "k"))
		e.want(":1", createFeed(testFeed("quiet", "other"))...)
		e.do("SET", "k1", "v")
		var b Batch
		addTo(&b, 0, byteArgs(write...))
		finish := e.applyPaused(&b, breakpoint)
		e.wantConflict("XLEN f")
		e.wantConflict("XRANGE f - +")
		e.wantAdmitted("XLEN quiet", ":0")
		finish()
		e.wantAdmitted("XLEN f", ":2")
	}
}
