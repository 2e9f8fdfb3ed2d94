package engine

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// openCountingValueReads opens an engine without garbage collection, and counts its reads of value files.
func openCountingValueReads(t *testing.T) (*testEngine, *atomic.Int64) {
	reads := new(atomic.Int64)
	e := openTest(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".val") {
			reads.Add(1)
		}
		return nil
	})))
	t.Cleanup(e.close)
	e.Store().StopBackground()
	return e, reads
}

// setColdKeys stores a string, a string with a TTL and a hash, and drops them from memory.
func (e *testEngine) setColdKeys() {
	long := strings.Repeat("v", 60)
	e.do("FLUSHALL")
	e.want("+OK", "SET", "string", long)
	e.want("+OK", "SET", "timed", long, "PX", "5000")
	e.want(":1", "HSET", "hash", "field", long)
	e.commit()
	e.chill()
}

// TestBlindCommandsReadNoValue checks that commands that do not need a cold key's old value, such as SET, DEL, TTL and STRLEN, reply
// correctly without reading a value file.
func TestBlindCommandsReadNoValue(t *testing.T) {
	e, reads := openCountingValueReads(t)
	for _, c := range []struct {
		command, want string
		keys          int
		later         int64 // milliseconds by which the clock advances
	}{
		{"SET string new", "+OK", 3, 0},
		{"SET hash new EX 10", "+OK", 3, 0},
		{"SET timed new NX", "_", 3, 0},
		{"SET timed new XX KEEPTTL", "+OK", 3, 0},
		{"SET timed new NX", "+OK", 3, 6000},
		{"SETEX string 10 new", "+OK", 3, 0},
		{"SETNX string new", ":0", 3, 0},
		{"MSET string 1 timed 2 other 3", "+OK", 4, 0},
		{"MSETNX other 1 string 2", ":0", 3, 0},
		{"DEL string timed other string", ":2", 1, 0},
		{"UNLINK hash timed", ":1", 1, 6000},
		{"EXISTS string hash other", ":2", 3, 0},
		{"EXISTS timed", ":0", 3, 6000},
		{"TYPE hash", "+hash", 3, 0},
		{"PTTL timed", ":5000", 3, 0},
		{"TTL string", ":-1", 3, 0},
		{"STRLEN timed", ":60", 3, 0},
		{"STRLEN hash", "-WRONGTYPE Operation against a key holding the wrong kind of value", 3, 0},
		{"EVAL return(redis.call('del','string')+redis.call('strlen','timed')) 0", ":61", 2, 0},
	} {
		e.setColdKeys()
		e.clock += c.later
		before := reads.Load()
		e.want(c.want, strings.Fields(c.command)...)
		e.want(fmt.Sprint(":", c.keys), "DBSIZE")
		if n := reads.Load() - before; n != 0 {
			t.Errorf("%s: %d reads of value files", c.command, n)
		}
	}
	e.setColdKeys()
	before := reads.Load()
	if e.want("$"+strings.Repeat("v", 60), "SET", "string", "new", "GET"); reads.Load() == before {
		t.Error("the value was not in a value file")
	}
}

func TestMemoryUsageReadsNoValue(t *testing.T) {
	e, reads := openCountingValueReads(t)
	for _, key := range []string{"string", "timed", "hash"} {
		e.setColdKeys()
		before := reads.Load()
		cold := e.do("MEMORY", "USAGE", key)
		if n := reads.Load() - before; n != 0 {
			t.Errorf("%s: %d reads of value files", key, n)
		}
		e.do("DUMP", key)
		if loaded := e.do("MEMORY", "USAGE", key); loaded != cold {
			t.Errorf("%s takes %q while it is cold, and %q in memory", key, cold, loaded)
		}
	}
}

// TestBlindReadsOnALoop checks that STRLEN of a cold key on an event loop is answered after fetching only the key's metadata, and that
// the cached metadata is discarded when the key changes.
func TestBlindReadsOnALoop(t *testing.T) {
	e, reads := openCountingValueReads(t)
	e.setColdKeys()
	r, desc, args := e.NewReader(), command.Lookup([]byte("STRLEN")), byteArgs("STRLEN", "string")
	for _, want := range []string{":60\n", ":70\n"} {
		before := reads.Load()
		for _, wantOutcome := range []Outcome{Cold, Answered} {
			var set keyspace.ColdSet
			r.Begin(e.clock, 1)
			outcome, err := r.Do(desc, 0, args, &e.out)
			r.CollectCold(&set, desc, 0, args)
			r.End()
			if got := e.out.take(); err != nil || outcome != wantOutcome || outcome == Answered && got != want {
				t.Fatalf("got %q with outcome %d (%v), want %q with %d", got, outcome, err, want, wantOutcome)
			}
			fetched := make(chan error, 1)
			e.Keys().StartFetch(&set, func(err error) { fetched <- err })
			if err := <-fetched; err != nil {
				t.Fatal(err)
			}
		}
		if n := reads.Load() - before; n != 0 {
			t.Errorf("%d reads of value files", n)
		}
		e.want("+OK", "SET", "string", strings.Repeat("w", 70))
		e.commit()
		e.chill()
	}
}

// TestViewSurvivesBlindWrites checks that a point-in-time view still returns the old values of cold keys that are overwritten or deleted
// without being read.
func TestViewSurvivesBlindWrites(t *testing.T) {
	e, _ := openCountingValueReads(t)
	e.setColdKeys()
	if _, err := e.Keys().DetachWith(keyspace.DetachOptions{Whole: true, Now: e.clock, Seed: 1}, func(tx *keyspace.Tx) {
		e.want("+OK", "SET", "string", "new")
		e.want(":1", "DEL", "timed")
		for _, key := range []string{"string", "timed"} {
			if entry, _ := tx.Get(0, []byte(key)); len(entry.Value) != 60 {
				t.Errorf("%s: the view has %q", key, entry.Value)
			}
		}
	}); err != nil {
		t.Fatal(err)
	}
}

// TestBlindCommandsAgreeWithWarmOnes checks that random commands get the same replies from an engine whose keys are often cold as from
// one that keeps all keys in memory.
func TestBlindCommandsAgreeWithWarmOnes(t *testing.T) {
	cold, _ := openCountingValueReads(t)
	warm, _ := openCountingValueReads(t)
	forms := []string{
		"SET K V", "SET K V PX 40", "SET K V NX", "SET K V XX KEEPTTL", "SET K V PXAT 1", "SETNX K V", "MSETNX K V", "DEL K", "EXISTS K", "TYPE K",
		"PTTL K", "STRLEN K", "GET K", "PEXPIRE K 30", "HSET K f V", "HPEXPIRE K 20 FIELDS 1 f", "RPUSH K V", "DBSIZE",
	}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 3000 {
		fill := strings.NewReplacer("KEEPTTL", "KEEPTTL", "K", fmt.Sprint("{a}", random.IntN(6)), " V", " "+strings.Repeat("v", 1+random.IntN(62)))
		words := strings.Fields(fill.Replace(forms[random.IntN(len(forms))]))
		cold.clock, warm.clock = cold.clock+1, warm.clock+1
		if got, want := cold.do(words...), warm.do(words...); got != want {
			t.Fatalf("command %d, %q: got %q, want %q", i, words, got, want)
		}
		if random.IntN(25) == 0 {
			cold.commit()
		}
		if random.IntN(4) == 0 {
			cold.chill()
		}
	}
}
