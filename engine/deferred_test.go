package engine

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// countsKeys is a script that stores what it observes of the number of keys, and its cost.
const countsKeys = `
	redis.call('SET', ARGV[1], 'v')
	redis.call('SET', 'seen', redis.call('DBSIZE') .. ' ' .. (redis.call('RANDOMKEY') or '') .. ' ' .. os.clock())`

// overwriteOrCount returns a random command that may defer a lookup, or meet a deferred one.
func (g *generator) overwriteOrCount() []string {
	k, other := g.key(), g.key()
	switch n := g.r.IntN(1000); {
	case n < 400:
		return []string{"SET", k, g.value()}
	case n < 650:
		return []string{"SET", k, g.value(), "PX", fmt.Sprint(1 + g.r.IntN(3000))}
	case n < 750:
		return []string{"MSET", k, g.value(), other, g.value()}
	case n < 850:
		return []string{"DEL", k, other}
	case n < 880:
		return []string{"RENAME", k, other}
	case n < 910:
		return []string{"PEXPIRE", k, g.number(3000)}
	case n < 930:
		return []string{"LARDER.EXPIRE", k, other}
	case n < 950:
		return []string{"SADD", k, g.member()}
	case n < 980:
		return []string{"APPEND", k, g.value()}
	case n < 984:
		return []string{"SETRANGE", k, "100000", "x"}
	case n < 988:
		return []string{"CACHE.LOCK", k, "owner", "100"}
	case n < 992:
		return []string{"DBSIZE"}
	case n < 996:
		return []string{"EVAL", countsKeys, "0", k}
	case n < 999:
		return []string{"SWAPDB", "0", "1"}
	}
	return []string{"FLUSHDB"}
}

func (w *twins) deferLookups() {
	w.lookups = keyspace.DeferAlways
	w.troubled.Keys().SetLookupPolicy(w.lookups)
}

// countKeys returns the numbers of keys that a scan finds.
func countKeys(t *testing.T, e *Engine) (keys [keyspace.Databases]int64) {
	t.Helper()
	if err := e.Keys().Each(func(_ *keyspace.Tx, db int, _ []byte, _ keyspace.Entry) error {
		keys[db]++
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return keys
}

// A replica that defers lookups, and resolves them at random times, has the replies, counts and sizes of one that has all keys in memory.
func TestTwinsWithDeferredLookups(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for seed := range uint64(long.Or(12, 2)) {
		w := newTwins(t, seed, []int{40, 1500}[seed%2])
		w.g.stores = true
		w.deferLookups()
		var deferred int64
		for i := range long.Shrink(max(long.Or(150, 40)/long.RaceFactor, 10), 10) {
			if w.g.r.IntN(3) > 0 {
				w.troubled.chill()
			}
			var background sync.WaitGroup
			for range w.g.r.IntN(60) {
				w.apply()
				deferred += w.troubled.Keys().DeferredLookups()
				if keys := w.troubled.Keys(); w.g.r.IntN(50) == 0 {
					background.Go(func() {
						if err := keys.ResolveLookups(func() bool { return true }); err != nil {
							t.Error(err)
						}
					})
				}
			}
			background.Wait()
			if i%3 == 0 {
				w.checkpoint()
			}
			if what := w.trouble(); w.g.r.IntN(4) == 0 {
				w.compare(fmt.Sprint(what, " in round ", i))
			}
		}
		if w.compare("the last round"); deferred == 0 {
			t.Errorf("seed %d: no lookup was deferred", seed)
		}
		w.plain.close()
		w.troubled.close()
	}
}

// openWithColdKeys stores the keys 0 to n with a TTL, and drops them from memory.
func openWithColdKeys(t *testing.T, fs vfs.FS, n int) (e *testEngine, lookups func() int64) {
	e, lookups = openCountingLookups(t, fs)
	args := []string{"MSETEX", fmt.Sprint(n)}
	for i := range n {
		args = append(args, fmt.Sprint("{", i%50, "}k", i), "old")
	}
	e.want(":1", append(args, "EX", "100")...)
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	e.Store().SetIndexLimit(1 << 20)
	return e, lookups
}

// overwrite stores the keys from to to of openWithColdKeys, with one entry.
func (e *testEngine) overwrite(from, to int, valueAndOptions string) {
	e.t.Helper()
	var lines []string
	for i := from; i < to; i++ {
		lines = append(lines, fmt.Sprint("SET {", i%50, "}k", i, " ", valueAndOptions))
	}
	e.applyLines(lines...)
}

// An overwrite reads nothing. Its checkpoint then stores exact counts, and removes the old deadlines from the expiry index.
func TestOverwritesReadNothing(t *testing.T) {
	const stored, added = 10_000, 5
	for name, replaced := range map[string]int{"lookups": 20, "a sweep": 5000} {
		t.Run(name, func(t *testing.T) {
			e, lookups := openWithColdKeys(t, vfs.NewMem(), stored)
			e.Keys().SetLookupPolicy(keyspace.DeferAlways)
			before := lookups()
			e.overwrite(stored-replaced, stored-10, "a-longer-value")
			e.overwrite(stored-10, stored-5, "new EX 100") // the same deadline
			e.overwrite(stored-5, stored+added, "new EX 200")
			if n, deferred := lookups()-before, e.Keys().DeferredLookups(); n != 0 || deferred != int64(replaced+added) {
				t.Fatalf("the overwrites have made %d lookups, and deferred %d", n, deferred)
			}
			if got := e.Keys().Stats().Keys[0]; got != stored {
				t.Errorf("the estimate is %d keys, want %d", got, stored)
			}
			e.commit()
			if n := lookups() - before; n > 100 {
				t.Errorf("the checkpoint has made %d lookups", n)
			}
			timed := int64(stored - replaced + 10 + added)
			due, err := e.Store().Due(math.MaxInt64, store.DueKey{}, 2*stored)
			if err != nil || int64(len(due)) != timed {
				t.Errorf("the expiry index has %d records, want %d: %v", len(due), timed, err)
			}
			tracked := e.countedSizes()[0]
			if err := e.Rollback(); err != nil {
				t.Fatal(err)
			}
			if s, size := e.Keys().Stats(), e.countedSizes()[0]; s.Keys[0] != stored+added || s.Timed[0] != timed || size != tracked {
				t.Errorf("the checkpoint has %d keys, %d with a TTL, of %d bytes; want %d, %d and %d", s.Keys[0], s.Timed[0], size, stored+added, timed, tracked)
			}
		})
	}
}

// takenReads are the replies of a batch that finishes its long reads later.
type takenReads struct {
	*script
	reads []*CapturedRead
}

func (r *takenReads) RestartRead(int) reply.Writer       { r.take(); return r.script }
func (r *takenReads) TryScripts(try func() bool)         { try() }
func (r *takenReads) TakeRead(_ int, read *CapturedRead) { r.reads = append(r.reads, read) }

// Each way to count keys gives the exact number at its own point in time.
func TestCountsWithDeferredLookups(t *testing.T) {
	const stored = 200
	e, _ := openWithColdKeys(t, vfs.NewMem(), stored)
	e.Keys().SetLookupPolicy(keyspace.DeferAlways)
	dbSize, keys := byteArgs("DBSIZE"), stored
	write := func() {
		e.overwrite(keys-stored, keys-stored+10, "v")
		e.overwrite(keys, keys+10, "v")
		if keys += 10; e.Keys().DeferredLookups() != 20 {
			t.Fatalf("%d lookups are deferred, want 20", e.Keys().DeferredLookups())
		}
	}

	write()
	r := e.NewReader()
	r.Begin(e.clock, 1)
	outcome, err := r.Do(lookup("DBSIZE"), 0, dbSize, reply.Discard)
	if r.End(); outcome != Cold || err != nil {
		t.Errorf("on an event loop, DBSIZE has the outcome %d, %v", outcome, err)
	}
	_, err = e.Read(Call{Descriptor: lookup("DBSIZE"), Args: dbSize}, ReadOptions{Now: e.clock}, &e.out)
	if got, want := e.out.take(), fmt.Sprintln(":"+fmt.Sprint(keys)); got != want || err != nil {
		t.Errorf("on a worker: got %q, %v; want %q", got, err, want)
	}

	write()
	if got := e.CountKeysInSlot(0, keyspace.Slot([]byte("{10}"))); got != stored/50+1 {
		t.Errorf("the slot has %d keys, want %d", got, stored/50+1)
	}

	write()
	e.want(fmt.Sprint(":", keys), "EVAL", "redis.call('DEL', 'none') return redis.call('DBSIZE')", "0")

	write()
	replies := &takenReads{script: &e.out}
	b := Batch{Replies: replies}
	addTo(&b, 0, dbSize)
	addTo(&b, 0, byteArgs("MSET", "{0}k150", "v", "{0}later", "v"))
	if e.applyBatch(&b); len(replies.reads) != 1 {
		t.Fatalf("%d reads have been captured, want 1", len(replies.reads))
	}
	read := replies.reads[0]
	if err := read.Run(reply.Discard, CaptureOptions{Brief: true}); !errors.Is(err, keyspace.ErrLongRead) {
		t.Errorf("a brief run returns %v", err)
	}
	e.commit()
	err = errors.Join(read.Run(&e.out, CaptureOptions{}), read.Close())
	if got, want := e.out.take(), fmt.Sprintln(":"+fmt.Sprint(keys)); got != want || err != nil {
		t.Errorf("before a write of its batch: got %q, %v; want %q", got, err, want)
	}
}

// undoScript applies a script that writes and is stopped.
func (e *testEngine) undoScript() {
	e.t.Helper()
	if _, replies := e.logged(limitedScript("redis.call('SET', '{0}k0', 'undone') " + endlessLoop)); !undoneError.MatchString(replies) {
		e.t.Fatalf("the script has not been undone: %s", replies)
	}
}

// The overwrites that precede a stopped script read nothing when they are applied again.
func TestRedoDefersLookups(t *testing.T) {
	const stored, written = 200, 100
	e, _ := openWithColdKeys(t, vfs.NewMem(), stored)
	e.keepHistory().Keys().SetLookupPolicy(keyspace.DeferAlways)
	e.overwrite(0, written/2, "v")
	e.overwrite(stored, stored+written/2, "v")
	e.undoScript()
	if n := e.Keys().DeferredLookups(); n != written {
		t.Errorf("%d lookups are deferred, want %d", n, written)
	}
	if n := e.Keys().Len(0); n != stored+written/2 {
		t.Errorf("the database has %d keys, want %d", n, stored+written/2)
	}
}

func TestUndoInterruptsACapturedCount(t *testing.T) {
	e, _ := openWithColdKeys(t, vfs.NewMem(), 200)
	e.keepHistory().Keys().SetLookupPolicy(keyspace.DeferAlways)
	e.overwrite(0, 10, "v")
	replies := &takenReads{script: &e.out}
	b := Batch{Replies: replies}
	addTo(&b, 0, byteArgs("DBSIZE"))
	addTo(&b, 0, byteArgs("MSET", "{0}k150", "v", "{0}later", "v"))
	if e.applyBatch(&b); len(replies.reads) != 1 {
		t.Fatalf("%d reads have been captured, want 1", len(replies.reads))
	}
	read := replies.reads[0]
	defer read.Close()
	e.undoScript()
	if err := read.Run(reply.Discard, CaptureOptions{}); !errors.Is(err, keyspace.ErrViewInterrupted) {
		t.Errorf("the read returns %v", err)
	}
}

// The lookups of an entry may take long on a slow disk.
func TestResolvingEntryShowsProgress(t *testing.T) {
	e, _ := openWithColdKeys(t, vfs.NewMem(), 200)
	e.Keys().SetLookupPolicy(keyspace.DeferAlways)
	e.overwrite(0, 10, "v")
	polls := &e.Keys().LongScripts().Polls
	before := polls.Load()
	if e.do("EVAL", countsKeys, "0", "k"); polls.Load() == before {
		t.Error("the script has shown no progress")
	}
}

// A flush resolves no lookups, and those that it leaves behind correct only the counts from before it.
func TestFlushResolvesNoLookups(t *testing.T) {
	const stored = 200
	for _, flush := range []string{"FLUSHDB", "FLUSHALL"} {
		for _, during := range []bool{false, true} {
			e, _ := openWithColdKeys(t, vfs.NewMem(), stored)
			e.Keys().SetLookupPolicy(keyspace.DeferAlways)
			e.overwrite(stored-10, stored+10, "v")
			var c *Checkpoint
			var err error
			index, want := e.index, ":1"
			if during {
				if c, err = e.BeginCheckpoint(); err != nil {
					t.Fatal(err)
				}
			}
			e.want("+OK", flush)
			e.want("+OK", "SET", "k", "v")
			if n := e.Keys().DeferredLookups(); n != 20 {
				t.Errorf("%s has left %d lookups, want 20", flush, n)
			}
			if during {
				err, want = c.Commit(index, 1, nil, 0), fmt.Sprint(":", stored+10)
			} else {
				e.commit()
			}
			e.want(":1", "DBSIZE")
			if err := errors.Join(err, e.Rollback()); err != nil {
				t.Fatal(err)
			}
			e.want(want, "DBSIZE")
		}
	}
}

// The steps of a migration find no lookups to resolve, and neither does the freeze that ends an export.
func TestMigrationsDeferNoLookups(t *testing.T) {
	e, _ := openWithColdKeys(t, vfs.NewMem(), 200)
	keys := e.Keys()
	keys.SetLookupPolicy(keyspace.DeferAlways)
	expect := func(when string, from int, want int64) {
		t.Helper()
		if e.overwrite(from, from+10, "v"); keys.DeferredLookups() != want {
			t.Errorf("%s, %d lookups are deferred, want %d", when, keys.DeferredLookups(), want)
		}
	}
	expect("before a migration", 0, 10)
	keys.PrepareMigrationStep()
	expect("before its step", 10, 0)
	export := keys.ExportSlotsIn(keyspace.AllDatabases(), []keyspace.SlotRange{{From: 0, To: 1}})
	keys.SetRecencyClock(100)
	expect("during its export", 20, 0)
	export.Close()
	expect("after it", 30, 10)
}

// Whatever needs the old record gets it at once, and with the batched reads that precede the entry.
func TestOverwritesThatNeedTheOldRecord(t *testing.T) {
	run := func(line string) func(*testEngine) {
		return func(e *testEngine) {
			if got := e.do(strings.Fields(line)...); strings.HasPrefix(got, "-") {
				e.t.Fatal(got)
			}
		}
	}
	for name, prepare := range map[string]func(*testEngine){
		"a note": run("CACHE.LOCK {0}lock owner 1000"),
		"nodes":  run("SETBIT {0}bits 100000000 1"),
		"a renamed collection": func(e *testEngine) {
			run("SETBIT bits 100000000 1")(e)
			e.do("SETRANGE", "bits", "0", strings.Repeat("x", 64<<10))
			run("RENAME bits {0}bits")(e)
		},
		"field TTLs":   run("HSETEX hash EX 100 FIELDS 1 field value"),
		"an event":     func(e *testEngine) { e.Keys().Listen(keyspace.ClassExpired, ignoredEvents{}) },
		"a size limit": func(e *testEngine) { e.Keys().WatchSizes([]int{0}) },
		"a disk limit": func(e *testEngine) { e.Keys().SetLookupPolicy(keyspace.DeferNever) },
		"a feed":       func(e *testEngine) { e.want(":1", createFeed(testFeed("feed"))...) },
	} {
		e, _ := openWithColdKeys(t, vfs.NewMem(), 100)
		e.Keys().SetLookupPolicy(keyspace.DeferAlways)
		prepare(e)
		before := e.Keys().ColdReads().Blocking
		e.overwrite(0, 1, "v")
		if deferred, waits := e.Keys().DeferredLookups(), e.Keys().ColdReads().Blocking-before; deferred != 0 || waits != 0 {
			t.Errorf("with %s, an overwrite defers %d lookups, and waits for %d", name, deferred, waits)
		}
	}
}

func TestRenamedCollectionLetsOtherSlotsDeferLookups(t *testing.T) {
	e, _ := openWithColdKeys(t, vfs.NewMem(), 100)
	e.Keys().SetLookupPolicy(keyspace.DeferAlways)
	e.do("HSET", "a", "field", strings.Repeat("x", 64<<10))
	e.want("+OK", "RENAME", "a", "b")
	e.overwrite(0, 1, "v")
	if isDisplaced, deferred := e.Keys().AnyDisplaced(), e.Keys().DeferredLookups(); !isDisplaced || deferred != 1 {
		t.Errorf("displaced: %v; %d lookups are deferred, want 1", isDisplaced, deferred)
	}
}

// By default, lookups are deferred only while existing keys are overwritten beyond memory, and only up to a limit.
func TestLookupsAreDeferredIfWorthwhile(t *testing.T) {
	const stored, step = 12_000, 200
	e, _ := openWithColdKeys(t, vfs.NewMem(), stored)
	keys := e.Keys()
	keys.SetBudget(128 << 10)
	keys.Measure()
	write := func(from, to int) {
		for i := from; i < to; i += step {
			e.overwrite(i, i+step, "v")
		}
	}
	if write(stored, stored+2000); keys.DeferredLookups() != 0 {
		t.Errorf("%d lookups of new keys are deferred", keys.DeferredLookups())
	}
	if write(0, 2000); keys.DeferredLookups() == 0 || keys.NeedsResolving() {
		t.Errorf("%d lookups are deferred; resolving is due: %t", keys.DeferredLookups(), keys.NeedsResolving())
	}
	if keys.SetRecencyClock(3); !keys.NeedsResolving() {
		t.Error("resolving is not due after the last write")
	}
	if write(2000, stored); keys.DeferredLookups() > 4096+step {
		t.Errorf("%d lookups are deferred", keys.DeferredLookups())
	}
	if err := keys.ResolveLookups(func() bool { return true }); err != nil || keys.Stats().Keys[0] != stored+2000 {
		t.Errorf("there are %d keys, want %d: %v", keys.Stats().Keys[0], stored+2000, err)
	}
}

// A checkpoint that cannot read an old record fails, and stores no estimate.
func TestUnreadableOldRecordsFailTheCheckpoint(t *testing.T) {
	const stored = 200
	var failing atomic.Bool
	e, _ := openWithColdKeys(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && failing.Load() {
			return errorfs.ErrInjected
		}
		return nil
	})), stored)
	e.Keys().SetLookupPolicy(keyspace.DeferAlways)
	e.overwrite(stored-10, stored+10, "v")
	c, err := e.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	failing.Store(true)
	err = c.Commit(e.index, 1, nil, 0)
	failing.Store(false)
	if err == nil || e.Keys().DeferredLookups() != 20 || e.Keys().WouldDeferLookups() {
		t.Fatalf("Commit returns %v, and leaves %d lookups", err, e.Keys().DeferredLookups())
	}
	e.commit()
	if err := e.Rollback(); err != nil {
		t.Fatal(err)
	}
	e.want(fmt.Sprint(":", stored+10), "DBSIZE")
	if e.Keys().Measure(); !e.Keys().WouldDeferLookups() {
		t.Error("lookups are no longer deferred")
	}
}

// overwriteDamagedKeys returns an engine that has deferred the lookups of all its keys, some of whose records are damaged.
func overwriteDamagedKeys(t *testing.T, stored int) *testEngine {
	fs := vfs.NewMem()
	e, _ := openWithColdKeys(t, fs, stored)
	e.Keys().SetLookupPolicy(keyspace.DeferAlways)
	e.overwrite(0, stored, "new")
	var largest string
	var size int64
	for _, path := range damage.Files(fs, testOptions(fs).Store.Dir, "*.sst") {
		if info, err := fs.Stat(path); err == nil && info.Size() > size {
			largest, size = path, info.Size()
		}
	}
	file, err := fs.OpenReadWrite(largest, vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = file.WriteAt([]byte("damaged"), size/4)
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// Once a lookup has met damage, overwrites read their records first, so that no further key counts twice.
func TestSoleReplicaStopsDeferringAtDamage(t *testing.T) {
	keys := overwriteDamagedKeys(t, 5000).Keys()
	keys.SetSoleReplica(true)
	if err := keys.ResolveLookups(func() bool { return true }); err != nil {
		t.Fatal(err)
	}
	if keys.WouldDeferLookups() {
		t.Error("lookups are still deferred")
	}
	keys.Measure()
	if keys.WouldDeferLookups() {
		t.Error("lookups are deferred again, although the damage remains")
	}
}

// A shard without other replicas cannot wait for a repair. Its checkpoint keeps the new values, and counts too many keys.
func TestSoleReplicaCheckpointsOverDamagedRecords(t *testing.T) {
	const stored = 5000
	e := overwriteDamagedKeys(t, stored)
	c, err := e.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Commit(e.index, 1, nil, 0); !errors.Is(err, store.ErrCorrupt) {
		t.Fatalf("the checkpoint of a replica that can be repaired returns %v", err)
	}
	e.Keys().SetSoleReplica(true)
	e.commit()
	if n := e.Keys().Len(0); n <= stored || n > stored+stored/4 {
		t.Errorf("the database counts %d keys, want a few more than %d", n, stored)
	}
	e.want("$new", "GET", "{7}k7")
	e.want("+OK", "FLUSHDB")
	e.want(":0", "DBSIZE")
}

// The root of a collection with single leaves names all that its commands need.
func TestSoleLeavesAreFetchedAhead(t *testing.T) {
	e, lookups := openCountingLookups(t, vfs.NewMem())
	element := strings.Repeat("x", 80)
	for i := range 30 {
		e.do("RPUSH", "list", element)
		e.do("ZADD", "zset", "1", fmt.Sprint(element, i%10))
	}
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	keys := []keyspace.Key{{Key: []byte("list")}, {Key: []byte("zset")}}
	before, waits := lookups(), e.Keys().ColdReads().Blocking
	if err := e.Keys().Fetch(keys); err != nil || e.Keys().FetchSoleLeaves(keys) {
		t.Fatalf("the collections need trials, or cannot be read: %v", err)
	}
	if n := lookups() - before; n != 5 {
		t.Errorf("two roots and three leaves have taken %d lookups", n)
	}
	e.applyLines("LPUSH list a", "LTRIM list 0 29", "ZADD zset 2 a")
	if n, waited := lookups()-before, e.Keys().ColdReads().Blocking-waits; n != 5 || waited != 0 {
		t.Errorf("after the commands, there have been %d lookups, and %d waits", n, waited)
	}
}

// BenchmarkColdOverwrites measures random overwrites of 100 bytes in a store of eight times the memory, including their checkpoints.
func BenchmarkColdOverwrites(b *testing.B) {
	const keys, perEntry, perCheckpoint = 400_000, 64, 20_000
	for name, policy := range map[string]keyspace.LookupPolicy{"reading": keyspace.DeferNever, "deferring": keyspace.DeferAlways} {
		b.Run(name, func(b *testing.B) {
			cache := store.NewCache(2 << 20)
			defer cache.Close()
			engine, err := Open(Options{
				Store:  store.Options{Dir: b.TempDir(), Logger: quiet(), Cache: cache},
				Random: func() uint64 { return 42 }, Reserve: 8 << 30, Budget: 8 << 20,
			})
			if err != nil {
				b.Fatal(err)
			}
			e := &testEngine{Engine: engine, t: b, clock: 1_000_000}
			defer e.close()
			e.Keys().PauseSlotFills(true)
			random, value := rand.NewChaCha8([32]byte{}), make([]byte, 100)
			batch, written := Batch{Replies: &e.out}, 0
			set := func(key int) {
				_, _ = random.Read(value) // never fails
				addTo(&batch, 0, [][]byte{[]byte("SETEX"), fmt.Append(nil, "key:", key), []byte("3600"), value})
				if written++; written%perEntry == 0 {
					e.clock++
					e.applyBatch(&batch)
					batch = Batch{Replies: &e.out}
					for e.Keys().Upkeep() {
					}
				}
				if written%perCheckpoint == 0 {
					e.commit()
				}
			}
			e.Keys().SetLookupPolicy(keyspace.DeferAlways)
			for key := range keys {
				set(key)
			}
			e.Keys().SetLookupPolicy(policy)
			before := cache.LookupCounts()
			for b.Loop() {
				set(int(random.Uint64() % keys))
			}
			after := cache.LookupCounts()
			b.ReportMetric(float64(after.Direct+after.InPebble-before.Direct-before.InPebble)/float64(b.N), "lookups/op")
		})
	}
}

// A database defers lookups while it would stay well below its limit even if none of them found a key.
func TestLookupsAreDeferredFarBelowASizeLimit(t *testing.T) {
	const stored, step = 1000, 10
	e, _ := openWithColdKeys(t, vfs.NewMem(), stored)
	keys := e.Keys()
	if err := keys.MeasureDatabase(0, front.Counted, func() bool { return true }); err != nil {
		t.Fatal(err)
	}
	before := keys.DatabaseSize(0).Bytes
	limit := before + 400_000
	keys.SetSizeLimit(0, limit)
	keys.WatchSizes([]int{0})
	keys.SetLookupPolicy(keyspace.DeferAlways)
	value, deferred := strings.Repeat("v", 1000), int64(0)
	for i := 0; i < stored; i += step {
		e.overwrite(i, i+step, value)
		if i == 0 && (keys.DeferredLookups() != step || keys.NeedsResolving()) {
			t.Fatalf("far below the limit, %d of %d lookups are deferred", keys.DeferredLookups(), step)
		}
		deferred = max(deferred, keys.DeferredLookups())
	}
	if hidden := deferred * int64(len(value)); hidden > (limit-before)/2 || !keys.NeedsResolving() {
		t.Errorf("deferred lookups hide %d bytes, with room for %d; resolving is due: %t", hidden, limit-before, keys.NeedsResolving())
	}
	if err := keys.ResolveSize(0); err != nil || keys.DeferredLookups() != 0 || keys.WatchedBytes(0) < stored*int64(len(value)) {
		t.Errorf("resolving returns %v, and leaves %d lookups and a size of %d", err, keys.DeferredLookups(), keys.WatchedBytes(0))
	}
}
