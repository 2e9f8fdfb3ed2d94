package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// fillHash creates a hash whose field "soon" expires in 1000 ms and "later" in 5000 ms. It has the given number of other
// fields, without a TTL.
func fillHash(e *testEngine, key string, others int) {
	e.t.Helper()
	words := []string{"HSET", key, "soon", "1", "later", "2"}
	for i := range others {
		words = append(words, fmt.Sprint("field ", i), "v")
	}
	e.want(fmt.Sprint(":", others+2), words...)
	e.want("*1\n:1", "HPEXPIRE", key, "1000", "FIELDS", "1", "soon")
	e.want("*1\n:1", "HPEXPIRE", key, "5000", "FIELDS", "1", "later")
}

// TestHashFieldsExpireInEveryStorageState checks that hash fields expire on time, and that the search for expired keys finds them,
// whether the hash is small or large, in memory, cold, reopened or installed from a snapshot.
func TestHashFieldsExpireInEveryStorageState(t *testing.T) {
	for _, others := range []int{0, 5, 3000} {
		for name, move := range map[string]func(e *testEngine, fs *vfs.MemFS) *testEngine{
			"in memory":                 func(e *testEngine, _ *vfs.MemFS) *testEngine { return e },
			"checkpointed":              func(e *testEngine, _ *vfs.MemFS) *testEngine { e.commit(); return e },
			"on disk":                   func(e *testEngine, _ *vfs.MemFS) *testEngine { e.commit(); e.chill(); return e },
			"reopened":                  func(e *testEngine, fs *vfs.MemFS) *testEngine { e.commit(); e.close(); return openTest(t, fs) },
			"installed from a snapshot": viaSnapshot,
		} {
			t.Run(fmt.Sprintf("%s, %d others", name, others), func(t *testing.T) {
				fs := vfs.NewMem()
				e := openTest(t, fs)
				fillHash(e, "h", others)
				e = move(e, fs)
				defer func() { e.close() }()
				if n := e.Keys().Stats().Fields[0]; n != 1 {
					t.Fatalf("%d hashes have field TTLs, want 1", n)
				}
				e.clock = 1_001_000
				wantDue(e, "")
				e.want("*3\n:0\n:4000\n:-2", "HPTTL", "h", "FIELDS", "3", "soon", "later", "missing")
				e.clock++
				wantDue(e, "h")
				e.want(fmt.Sprint(":", others+1), "HLEN", "h")
				e.want(":0", "LARDER.EXPIRE", "h")
				wantDue(e, "")
				e.want(fmt.Sprint(":", others+1), "HLEN", "h")
				e.clock = 1_005_001
				wantDue(e, "h")
				e.want(fmt.Sprint(":", min(others, 1)), "EXISTS", "h")
				e.want(fmt.Sprint(":", 1-min(others, 1)), "LARDER.EXPIRE", "h")
				e.want(fmt.Sprint(":", others), "HLEN", "h")
				wantDue(e, "")
				if n := e.Keys().Stats().Fields[0]; n != 0 {
					t.Fatalf("%d hashes have field TTLs, want 0", n)
				}
			})
		}
	}
}

// viaSnapshot closes e, and returns a new engine in which e's state has been installed.
func viaSnapshot(e *testEngine, _ *vfs.MemFS) *testEngine {
	e.commit()
	other := openTest(e.t, vfs.NewMem())
	if err := transfer(e.Engine, other.Engine); err != nil {
		e.t.Fatal(err)
	}
	other.index = e.index
	e.close()
	return other
}

// wantDue searches the whole keyspace for expired data. It must find only the key want, or nothing if want is empty.
func wantDue(e *testEngine, want string) {
	e.t.Helper()
	found := map[string]bool{}
	for range 3 {
		keys, err := e.dueKeys(e.clock, 100, 1<<20)
		if err != nil {
			e.t.Fatal(err)
		}
		for _, k := range keys {
			found[string(k.Key)] = true
		}
	}
	if want == "" && len(found) > 0 || want != "" && (len(found) != 1 || !found[want]) {
		e.t.Fatalf("at %d: the due keys are %v, want %q", e.clock, found, want)
	}
}

// TestReadsHideExpiredFields checks that no read path returns hash fields that have expired but are not yet deleted. If the reply
// depends on such a field and the log's clock has not passed its expiry time, the leader must first delete it through the log.
func TestReadsHideExpiredFields(t *testing.T) {
	for _, others := range []int{0, 3, 3000} {
		e := openTest(t, vfs.NewMem())
		fillHash(e, "h", others)
		fillHash(e, "over", 0)
		e.want("*1\n:1", "HPEXPIRE", "over", "1000", "FIELDS", "1", "later")
		for _, clockAdvanced := range []bool{false, false, true} {
			if e.commit(); clockAdvanced {
				e.clock = 1_001_001
				e.do("SET", "clock", "moves")
			}
			for _, x := range []struct {
				command, want string
				needsDeletion bool
			}{
				{"HLEN h", fmt.Sprint(":", others+1), true},
				{"HGET h soon", "_", true},
				{"HGET h later", "$2", false},
				{"HSTRLEN h soon", ":0", true},
				{"HEXISTS h soon", ":0", true},
				{"HEXISTS h missing", ":0", false},
				{"HPTTL h FIELDS 1 later", "*1\n:3999", false},
				{"HMGET h soon later", "*2\n_\n$2", true},
				{"HRANDFIELD h 0", "*0", true},
				{"EXISTS h", ":1", false},
				{"EXISTS over", ":0", true},
				{"TYPE over", "+none", true},
				{"HGETALL over", "%0", true},
				{"HLEN over", ":0", true},
			} {
				e.checkRead(strings.Fields(x.command), x.want, x.needsDeletion && !clockAdvanced)
			}
			e.chill()
		}
		if s := e.Keys().Stats(); s.Fields[0] != 2 || s.Keys[0] != 3 {
			t.Fatalf("reads changed the data: %d hashes with field TTLs, %d keys", s.Fields[0], s.Keys[0])
		}
		e.close()
	}
}

// checkRead runs a read at time 1_001_001 on every read path. If due is set, the leader must ask for a deletion first.
func (e *testEngine) checkRead(words []string, want string, due bool) {
	e.t.Helper()
	const now = 1_001_001
	desc, args := command.Lookup([]byte(words[0])), byteArgs(words...)
	at := func(do func(r *Reader) (Outcome, error)) func() (bool, error) {
		return func() (bool, error) {
			r := e.NewReader()
			r.Begin(now, 1)
			defer r.End()
			outcome, err := do(r)
			if outcome == Cold {
				e.out.take()
				e.out.add("cold")
			}
			return outcome == Due, err
		}
	}
	for name, answer := range map[string]func() (bool, error){
		"the leader":        at(func(r *Reader) (Outcome, error) { return r.Do(desc, 0, args, &e.out) }),
		"a replica":         at(func(r *Reader) (Outcome, error) { return r.DoPast(desc, 0, args, &e.out) }),
		"the leader's view": func() (bool, error) { return e.Detached(desc, 0, args, now, 1, &e.out) },
		"a replica's view":  func() (bool, error) { return false, e.DetachedPast(desc, 0, args, now, 1, &e.out) },
		"a script on a view": func() (bool, error) {
			eval := byteArgs(append([]string{"EVAL_RO", "return redis.call(unpack(ARGV))", "0"}, words...)...)
			desc, eval := command.ForLog(command.Lookup(eval[0]), eval)
			_, err := e.DetachedScript(desc, 0, eval, now, 1, nil, &e.out)
			return false, err
		},
		"a read in a batch": func() (bool, error) {
			b := Batch{Replies: &e.out}
			b.AddRead(desc, 0, args)
			e.index++
			return false, e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), &b)
		},
	} {
		if name == "a read in a batch" && e.clock < now {
			continue // applying it would advance the clock
		}
		wait, err := answer()
		got := strings.TrimSuffix(e.out.take(), "\n")
		if err != nil || wait != (due && strings.HasPrefix(name, "the leader")) && got != "cold" {
			e.t.Errorf("%s on %s: waits for a deletion: %v, error %v", words, name, wait, err)
		}
		if got = strings.Replace(got, "*0", "%0", 1); !wait && got != "cold" && got != strings.Replace(want, "*0", "%0", 1) {
			e.t.Errorf("%s, for %s: %q, want %q", words, name, got, want)
		}
	}
}

// TestReadsOfExpiringFieldsCauseFewEntries checks that reads of a hash in which a field expires every millisecond cause at most one log
// entry per 50 ms, and never see a field that expired more than 50 ms ago.
func TestReadsOfExpiringFieldsCauseFewEntries(t *testing.T) {
	const fields = 1000
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.want(":1", "HSET", "h", "stays", "v")
	for i := range fields {
		e.want(":1", "HSETEX", "h", "PXAT", fmt.Sprint(e.clock+int64(i)), "FIELDS", "1", fmt.Sprint("field ", i), "v")
	}
	start, entries := e.clock, 0
	length, persistent := byteArgs("HLEN", "h"), byteArgs("HGET", "h", "stays")
	for now := start + 1; now <= start+fields; now++ {
		r := e.NewReader()
		r.Begin(now, 1)
		outcome, err := r.Do(command.Lookup(length[0]), 0, length, &e.out)
		got := e.out.take()
		other, err2 := r.Do(command.Lookup(persistent[0]), 0, persistent, &e.out)
		e.out.take()
		r.End()
		if err != nil || err2 != nil || other != Answered {
			t.Fatalf("reading a field without a TTL: %v, %v, %v", other, err, err2)
		}
		if outcome == Due {
			entries++
			e.clock = now
			e.do("LARDER.EXPIRE", "h")
			continue
		}
		var n int64
		if _, err := fmt.Sscanf(got, ":%d", &n); err != nil || n < start+fields-now+1 || n > start+fields-now+51 {
			t.Fatalf("%d ms after the start there are %s fields", now-start, got)
		}
	}
	if entries > fields/50+1 {
		t.Fatalf("the reads caused %d entries", entries)
	}
}

// TestCheckpointVersionRisesOnlyWithFieldTTLs checks that a checkpoint uses the newer format only while hashes with field TTLs exist, so
// that earlier releases can read it otherwise.
func TestCheckpointVersionRisesOnlyWithFieldTTLs(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	version := func() byte {
		e.commit()
		m, _ := e.Store().Meta()
		return m.State[0]
	}
	e.want(":1", "HSET", "h", "a", "1")
	before := version()
	e.want("*1\n:1", "HEXPIRE", "h", "10", "FIELDS", "1", "a")
	if with := version(); with != 7 || before >= 7 {
		t.Fatalf("the format version is %d with field TTLs, and %d without", with, before)
	}
	e.want("*1\n:1", "HPERSIST", "h", "FIELDS", "1", "a")
	if after := version(); after != before {
		t.Fatalf("the format version is %d after removing the last field TTL, want %d", after, before)
	}
}

// TestWatchStatesOfExpiringFields checks that the key states that WATCH uses report a hash field as expired only once no
// read can still see it.
func TestWatchStatesOfExpiringFields(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	fillHash(e, "h", 1) // at 1_000_000; "soon" expires after 1000 ms, "later" after 5000
	fillHash(e, "over", 0)
	e.want("*1\n:1", "HPEXPIRE", "over", "1000", "FIELDS", "1", "later")
	keys := []keyspace.Key{{Key: []byte("h")}, {Key: []byte("over")}}
	for _, x := range []struct {
		now, clock int64
		h, over    keyspace.KeyState
	}{
		{1_001_000, 0, keyspace.KeyState{Next: 1_001_000}, keyspace.KeyState{Next: 1_001_000}},
		{1_001_050, 0, keyspace.KeyState{Next: 1_001_000}, keyspace.KeyState{Next: 1_001_000}},
		{1_001_051, 0, keyspace.KeyState{EndedFields: true, Next: 1_005_000}, keyspace.KeyState{Due: true, EndedFields: true}},
		{1_001_002, 1_001_001, keyspace.KeyState{EndedFields: true, Next: 1_005_000}, keyspace.KeyState{Due: true, EndedFields: true}},
	} {
		if x.clock != 0 {
			e.clock = x.clock
			e.do("SET", "clock", "moves")
		}
		done, err := e.Keys().States(keys, x.now, true, func(states []keyspace.KeyState) {
			if states[0] != x.h || states[1] != x.over {
				t.Errorf("at %d: %+v, want %+v and %+v", x.now, states, x.h, x.over)
			}
		})
		if !done || err != nil {
			t.Fatal(done, err)
		}
	}
}

// TestTTLOfJustExpiredFieldIsZero checks that a field that reads still see shortly after its expiry time is reported with a TTL of 0,
// rather than as missing.
func TestTTLOfJustExpiredFieldIsZero(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	fillHash(e, "h", 1)
	e.want("*1\n:1", "HPEXPIREAT", "h", "1001010", "FIELDS", "1", "later")
	e.clock = 1_001_001
	e.want(":0", "LARDER.EXPIRE", "h")
	for now := int64(1_001_009); now < 1_001_040; now++ {
		left := max(1_001_010-now, 0)
		for words, want := range map[string]string{
			"HGET h later":           "$2",
			"HPTTL h FIELDS 1 later": fmt.Sprint("*1\n:", left),
			"HTTL h FIELDS 1 later":  fmt.Sprint("*1\n:", min(left, 1)),
		} {
			args := byteArgs(strings.Fields(words)...)
			r := e.NewReader()
			r.Begin(now, 1)
			outcome, err := r.Do(command.Lookup(args[0]), 0, args, &e.out)
			r.End()
			if got := strings.TrimSuffix(e.out.take(), "\n"); outcome != Answered || err != nil || got != want {
				t.Errorf("%s at %d: %q, %v, %v; want %q", words, now, got, outcome, err, want)
			}
		}
	}
}

// TestAnyEntryPostponesFieldDeletion checks that after an entry with only reads or with a script, a read of a hash with newly expired
// fields is answered without another log entry for a short time, but not after 100 ms.
func TestAnyEntryPostponesFieldDeletion(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	length := byteArgs("HLEN", "h")
	desc := command.Lookup(length[0])
	for name, entry := range map[string]func() error{
		"a transaction of reads": func() error {
			b := Batch{Replies: &e.out}
			b.AddRead(desc, 0, length)
			e.index++
			return e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), &b)
		},
		"a script": func() error { e.want(":2", "EVAL", "return redis.call('HLEN', KEYS[1])", "1", "h"); return nil },
	} {
		e.do("DEL", "h")
		e.want(":1", "HSET", "h", "stays", "v")
		for _, after := range []int64{1000, 1010} {
			e.want(":1", "HSETEX", "h", "PXAT", fmt.Sprint(e.clock+after), "FIELDS", "1", fmt.Sprint(after), "v")
		}
		e.clock += 1001
		for now, want := range map[int64]Outcome{e.clock + 20: Answered, e.clock + 100: Due} {
			if err := entry(); err != nil {
				t.Fatal(err)
			}
			e.out.take()
			r := e.NewReader()
			r.Begin(now, 1)
			outcome, err := r.Do(desc, 0, length, &e.out)
			r.End()
			if e.out.take(); err != nil || outcome != want {
				t.Errorf("%d ms after %s: outcome %d, %v, want %d", now-e.clock, name, outcome, err, want)
			}
		}
	}
}
