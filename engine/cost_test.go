package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
)

// randomText returns n bytes that do not compress.
func randomText(seed, n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b) // never fails
	return string(b)
}

// checkpointBytes writes a checkpoint, and returns the bytes that the store has written for it.
func (e *testEngine) checkpointBytes() int64 {
	before := e.Store().Metrics().BytesWritten
	e.commit()
	return e.Store().Metrics().BytesWritten - before
}

// storedNodes returns the number of nodes in the store.
func (e *testEngine) storedNodes() (n int64) {
	e.t.Helper()
	if err := e.Store().ScanHeads(store.All(), func(p store.Position, _ []byte, _ store.Head) bool {
		if p.Namespace&store.Nodes != 0 {
			n++
		}
		return true
	}); err != nil {
		e.t.Fatal(err)
	}
	return n
}

// doAsFollower applies one command without a batch, as a follower does.
func (e *testEngine) doAsFollower(words ...string) {
	e.t.Helper()
	var b Batch
	addTo(&b, 0, byteArgs(words...))
	e.index++
	entry := b.Seal(Header{Clock: e.clock})
	e.Prefetch(entry)
	if err := e.Apply(e.index, 1, entry, nil); err != nil {
		e.t.Fatal(err)
	}
}

func TestKeysThatWereNeverStoredCostNoWrites(t *testing.T) {
	e, _ := openCountingValueReads(t)
	e.do("SET", "{queue}stored", "1")
	e.commit()
	empty := e.checkpointBytes()
	for i := range 2000 {
		key := fmt.Sprint("{queue}", i)
		e.do([][]string{{"HSET", key, "data", randomText(i, 200)}, {"SET", key, "1", "EX", "100"}, {"XADD", key, "*", "a", "b"}}[i%3]...)
		e.want(":1", "DEL", key)
	}
	if got := e.checkpointBytes(); got > empty+200 {
		t.Errorf("the checkpoint has written %d bytes, and one without changes %d", got, empty)
	}
}

func TestDeletedCollectionsLeaveNoNodes(t *testing.T) {
	var many []string
	for i := range 4000 {
		many = append(many, fmt.Sprint(i), fmt.Sprintf("%0100d", i))
	}
	array := `["` + strings.Repeat("x", 300_000) + `","` + strings.Repeat("y", 50_000) + `"]`
	for name, c := range map[string]struct{ stored, unsaved [][]string }{
		"job":         {stored: [][]string{{"HSET", "k", "data", randomText(1, 200)}}},
		"large hash":  {stored: [][]string{append([]string{"HSET", "k"}, many...)}},
		"sorted set":  {stored: [][]string{append([]string{"ZADD", "k"}, many[:400]...)}},
		"stream":      {stored: [][]string{{"XADD", "k", "*", "a", "b"}, {"XGROUP", "CREATE", "k", "g", "0"}}},
		"sparse bits": {stored: [][]string{{"SETBIT", "k", "4000000", "1"}}},
		"popped list": {[][]string{append([]string{"RPUSH", "k"}, many[:800]...)}, [][]string{{"LPOP", "k", "700"}}},
		"shortened document": {
			[][]string{{"JSON.SET", "k", "$", array}, {"JSON.ARRAPPEND", "k", "$", "1"}}, [][]string{{"JSON.DEL", "k", "$[0]"}}},
	} {
		t.Run(name, func(t *testing.T) {
			e, _ := openCountingValueReads(t)
			for _, args := range c.stored {
				e.do(args...)
			}
			if e.commit(); e.storedNodes() == 0 {
				t.Fatal("the value has no nodes")
			}
			e.chill()
			for _, args := range c.unsaved {
				e.do(args...)
			}
			e.want(":1", "DEL", "k")
			if e.commit(); e.storedNodes() != 0 {
				t.Errorf("%d nodes are left in the store", e.storedNodes())
			}
		})
	}
}

// A range deletion would count as a block of garbage.
func TestExpiredJobsLeaveGarbageOfTheirOwnSize(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	const jobs = 300
	for i := range 10 * jobs {
		e.do("HSET", fmt.Sprint("job", i), "data", randomText(i, 70))
	}
	e.commit()
	for i := range jobs {
		e.do("PEXPIRE", fmt.Sprint("job", i), "1")
		e.clock += 2
		e.want(":1", "LARDER.EXPIRE", fmt.Sprint("job", i))
	}
	e.commit()
	if got := e.storedNodes(); got != 9*jobs {
		t.Fatalf("the store has %d nodes, want %d", got, 9*jobs)
	}
	for {
		if u, ok := e.Store().Usage(18 * jobs); ok && u.Settled { // Pebble has no event for its statistics
			break
		}
		runtime.Gosched()
	}
	if m := e.Store().Metrics(); m.GarbageBytes > m.LiveBytes/3 {
		t.Errorf("a tenth of the keys has left %d bytes of garbage beside %d live ones", m.GarbageBytes, m.LiveBytes)
	}
}

// Each collection with resident nodes has a segment on the Go heap.
func TestColdCollectionsTakeNoMemory(t *testing.T) {
	e, _ := openCountingValueReads(t)
	const jobs = 2000
	for i := range jobs {
		e.do("HSET", fmt.Sprintf("{%d}%d", i%3, i), "data", randomText(i, 70))
	}
	e.commit()
	if counted := e.Keys().Live() - e.Keys().Stats().Live; counted < 48*jobs {
		t.Errorf("%d bytes are counted for the segments of %d collections", counted, jobs)
	}
	for range 2 {
		if e.chill(); e.Keys().Stats().Segments > 30 {
			t.Errorf("%d segments are left", e.Keys().Stats().Segments)
		}
		for i := range jobs {
			e.want("$"+randomText(i, 70), "HGET", fmt.Sprintf("{%d}%d", i%3, i), "data")
		}
	}
}

const (
	sessions    = 100
	sessionSize = 10_000
)

func (e *testEngine) setSessions() {
	for i := range sessions {
		e.want("+OK", "SET", fmt.Sprint("session", i), randomText(i, sessionSize), "EX", "100")
	}
	e.commit()
}

func (e *testEngine) wantSessions(ttl string) {
	e.t.Helper()
	e.chill()
	for i := range sessions {
		e.want("$"+randomText(i, sessionSize), "GET", fmt.Sprint("session", i))
		e.want(ttl, "TTL", fmt.Sprint("session", i))
	}
}

func TestNewTTLsLeaveValuesAlone(t *testing.T) {
	for _, c := range []struct{ command, ttl string }{{"EXPIRE # 900", ":900"}, {"GETEX # EX 900", ":900"}, {"PERSIST #", ":-1"}} {
		for _, cold := range []bool{false, true} {
			e, reads := openCountingValueReads(t)
			e.Store().SetLocationLimit(1 << 20)
			if e.setSessions(); cold {
				e.chill()
			}
			for i := range sessions {
				e.doAsFollower(strings.Fields(strings.Replace(c.command, "#", fmt.Sprint("session", i), 1))...)
			}
			if written := e.checkpointBytes(); written > 200*sessions || reads.Load() > 0 {
				t.Errorf("%s, cold %t: %d bytes written and %d values read for %d keys", c.command, cold, written, reads.Load(), sessions)
			}
			e.wantSessions(c.ttl)
			e.wantSessions(c.ttl) // from the cache of locations, if the first reads have filled it
		}
	}
}

func TestNewTTLsWaitForTheirLevel(t *testing.T) {
	e, _ := openCountingValueReads(t)
	e.setSessions()
	e.chill()
	for i := range sessions {
		e.doAt(9, 1, "EXPIRE", fmt.Sprint("session", i), "900")
	}
	if written := e.checkpointBytes(); written < sessions*sessionSize {
		t.Errorf("%d bytes were written, but 0.9.0 reads the TTL from the value", written)
	}
}

// A checkpoint needs a new log entry, so data that reads left dirty could never be evicted.
func TestReadsDuringCheckpointLeaveNothingDirty(t *testing.T) {
	for name, later := range map[string][][]string{
		"read":          {{"GET", "#"}},
		"read and set":  {{"GET", "#"}, {"SET", "#", "new"}},
		"read and TTL":  {{"GET", "#"}, {"EXPIRE", "#", "5"}},
		"only replaced": {{"SET", "#", "new"}},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			e := openTest(t, fs)
			defer e.close()
			e.setSessions()
			e.chill()
			for i := range sessions {
				e.want(":1", "EXPIRE", fmt.Sprint("session", i), "900")
			}
			index := e.index
			c, err := e.BeginCheckpoint()
			if err != nil {
				t.Fatal(err)
			}
			for i := range sessions {
				for _, args := range later {
					e.do(append([]string{args[0], fmt.Sprint("session", i)}, args[2:]...)...)
				}
			}
			if err := c.Commit(index, 1, nil, 0); err != nil {
				t.Fatal(err)
			}
			if name == "read" {
				if dirty := e.Keys().Stats().DirtyBytes; dirty != 0 {
					t.Errorf("%d bytes are dirty after the checkpoint", dirty)
				}
				e.commit() // must keep the deadlines in the expiry index
			}

			restarted := openTest(t, fs.CrashClone(vfs.CrashCloneCfg{}))
			defer restarted.close()
			restarted.wantSessions(":900")
			if due, err := restarted.dueKeys(e.clock+901_000, 1000, 1<<20); len(due) != sessions || err != nil {
				t.Errorf("%d keys are due at their new time, want %d (%v)", len(due), sessions, err)
			}
		})
	}
}

func TestNewTTLsSurvive(t *testing.T) {
	fs := vfs.NewCrashableMem()
	e := openTest(t, fs)
	e.setSessions()
	e.chill()
	for i := range sessions {
		e.want(":1", "EXPIRE", fmt.Sprint("session", i), "900")
		e.do("SET", fmt.Sprint("garbage", i), randomText(i, 100))
	}
	due, err := e.dueKeys(e.clock+200_000, 1000, 1<<20)
	if len(due) > 0 || err != nil {
		t.Errorf("%d keys are due at their old time (%v)", len(due), err)
	}
	var out script
	if _, err := e.DetachedScript(command.Lookup([]byte("EVAL_RO")), 0, byteArgs("EVAL_RO", "return {redis.call('TTL', 'session1'), #redis.call('GET', 'session1')}", "0"),
		e.clock, 0, nil, &out); err != nil || out.take() != "*2\n:900\n:10000\n" {
		t.Errorf("a view does not merge the TTL with the value (%v)", err)
	}
	e.commit()
	image := fs.CrashClone(vfs.CrashCloneCfg{})
	e.close()
	e = openTest(t, image)
	defer e.close()
	e.wantSessions(":900")

	for i := 0; i < sessions; i += 2 {
		e.want(":1", "DEL", fmt.Sprint("session", i))
		e.want("+OK", "SET", fmt.Sprint("session", i), randomText(i, sessionSize), "EX", "900")
	}
	e.commit()
	if err := e.Store().Reclaim(context.Background()); err != nil || e.Store().Metrics().CollectedBytes < sessions/4*sessionSize {
		t.Fatalf("garbage collection has copied %d bytes (%v)", e.Store().Metrics().CollectedBytes, err)
	}
	e.wantSessions(":900")

	replica := openTest(t, vfs.NewMem())
	defer replica.close()
	if err := transfer(e.Engine, replica.Engine); err != nil {
		t.Fatal(err)
	}
	replica.index = e.index
	replica.wantSessions(":900")
}

// partialWrites has a command that creates a value of several hundred kilobytes, and one that changes a part of it.
var partialWrites = [][2][]string{
	{{"SET", "k", randomText(1, 500_000)}, {"SETBIT", "k", "#00000", "1"}},
	{{"SET", "k", randomText(1, 900_000)}, {"SETRANGE", "k", "#0000", "#"}},
	{{"SET", "k", randomText(1, 500_000)}, {"APPEND", "k", "#"}},
	{{"SET", "k", randomText(1, 500_000)}, {"BITFIELD", "k", "INCRBY", "u8", "#0000", "1"}},
	{{"BF.RESERVE", "k", "0.1", "1000000"}, {"BF.ADD", "k", "#"}},
	{{"CF.RESERVE", "k", "500000"}, {"CF.ADD", "k", "#"}},
	{{"CMS.INITBYDIM", "k", "50000", "3"}, {"CMS.INCRBY", "k", "#", "1"}},
	{{"TOPK.RESERVE", "k", "5", "20000", "3", "0.9"}, {"TOPK.ADD", "k", "#"}},
	{{"JSON.SET", "k", "$", `{"n":0,"text":"` + strings.Repeat("t", 500_000) + `"}`}, {"JSON.NUMINCRBY", "k", "$.n", "#"}},
}

func numbered(args []string, n int) (out []string) {
	for _, a := range args {
		out = append(out, strings.Replace(a, "#", fmt.Sprint(n), 1))
	}
	return out
}

func TestPartialWritesStoreFewPieces(t *testing.T) {
	for _, c := range partialWrites {
		e, _ := openCountingValueReads(t)
		e.do(c[0]...)
		e.do(numbered(c[1], 1)...)
		e.commit()
		e.chill()
		before := e.Store().Metrics().CheckpointedBytes
		e.do(numbered(c[1], 2)...)
		e.commit()
		if got := e.Store().Metrics().CheckpointedBytes - before; got == 0 || got > 8*16<<10 {
			t.Errorf("%s has stored %d bytes", c[1][0], got)
		}
	}
}

func TestFirstPartialWriteOfALongStringStoresOnePiece(t *testing.T) {
	value := randomText(1, 1_000_000)
	for _, set := range [][]string{{"SET", "k", value}, {"SET", "k", value, "EX", "1000"}, {"MSET", "k", value}} {
		e, _ := openCountingValueReads(t)
		e.do(set...)
		e.commit()
		e.chill()
		e.do("SETBIT", "k", "4000000", "1")
		if got := e.checkpointBytes(); got > 24<<10 {
			t.Errorf("after %s with %d arguments, the store has written %d bytes", set[0], len(set)-1, got)
		}
	}
}

// TestSplitValuesGiveTheSameReplies compares level 10 with level 9, at which the values stay in one piece.
func TestSplitValuesGiveTheSameReplies(t *testing.T) {
	reads := []string{
		"GET k", "STRLEN k", "GETRANGE k 16000 50000", "BITCOUNT k 3 -9", "BITPOS k 0 20000", "DIGEST k", "OBJECT ENCODING k", "PFCOUNT k", "INCR k",
		"LCS k short LEN", "CACHE.FETCH k", "JSON.GET k", "BF.EXISTS k 2", "CF.COUNT k 2", "CMS.QUERY k 2", "TOPK.LIST k", "TTL k", "DUMP k",
		"BITOP XOR out k short", "GET out", "COPY k copy", "DUMP copy", "EVAL return(redis.sha1hex(redis.call('get','k'))) 0", "GETEX k PERSIST", "GETDEL k",
	}
	for _, c := range partialWrites {
		whole, _ := openCountingValueReads(t)
		split, _ := openCountingValueReads(t)
		commands := [][]string{{"SET", "short", "abc"}, c[0], {"EXPIRE", "k", "100"}, numbered(c[1], 1), numbered(c[1], 2), numbered(c[1], 3)}
		for _, line := range reads {
			commands = append(commands, strings.Fields(line))
		}
		for i, args := range commands {
			if want, got := whole.doAt(9, 1, args...), split.doAt(keyspace.NewestLevel, 1, args...); got != want {
				t.Errorf("%.60q after %s: got %.60q, want %.60q", args, c[1][0], got, want)
			}
			if i == 5 && (whole.Keys().Stats().Nodes > 0 || split.Keys().Stats().Nodes == 0) {
				t.Fatalf("%s: %d nodes at level 9, and %d at the newest", c[1][0], whole.Keys().Stats().Nodes, split.Keys().Stats().Nodes)
			}
		}
	}
}

func TestSplitValuesStayOnTheEventLoop(t *testing.T) {
	e, _ := openCountingValueReads(t)
	text := randomText(1, 100_000)
	e.do("SET", "k", text)
	e.do("APPEND", "k", "x")
	var out script
	r := e.NewReader()
	r.Begin(e.clock, 0)
	outcome, err := r.Do(command.Lookup([]byte("GET")), 0, byteArgs("GET", "k"), &out)
	r.End()
	if outcome != Answered || err != nil || out.take() != "$"+text+"x\n" {
		t.Errorf("GET has the outcome %v (%v), or a wrong reply", outcome, err)
	}
}

// partialReads has a command that reads parts of each value of partialWrites. # stands for its items.
var partialReads = []string{"GETBIT k #", "GETRANGE k 5 #", "STRLEN k", "BITFIELD_RO k GET u8 #", "BF.MEXISTS k #", "CF.MEXISTS k #", "CMS.QUERY k #", "TOPK.QUERY k #", "JSON.GET k $.n"}

// openWholeAndSplit returns two engines with the same value.
func openWholeAndSplit(t *testing.T, create, change []string) (whole, split *testEngine) {
	whole, _ = openCountingValueReads(t)
	split, _ = openCountingValueReads(t)
	for level, e := range map[uint8]*testEngine{9: whole, 10: split} {
		e.doAt(level, 1, create...)
		e.doAt(level, 1, numbered(change, 1)...)
	}
	return whole, split
}

// scriptCost returns the steps of a script that calls a command a hundred times.
func (e *testEngine) scriptCost(level uint8, args []string) (cost int) {
	e.t.Helper()
	const source = `redis.call('INCR','other') for i = 1, 100 do redis.call(unpack(ARGV)) end return math.floor(os.clock() * 1e9)`
	_, logged := command.ForLog(command.Lookup([]byte("EVAL")), byteArgs("EVAL", source, "0"))
	call := append([]string{string(logged[0]), string(logged[1]), source, "0"}, args...)
	if _, err := fmt.Sscanf(e.doAt(level, 1, call...), ":%d", &cost); err != nil || cost == 0 {
		e.t.Fatalf("%q costs %d (%v)", args, cost, err)
	}
	return cost
}

func TestPiecesCostScriptsNothing(t *testing.T) {
	for i, w := range partialWrites {
		whole, split := openWholeAndSplit(t, w[0], w[1])
		for _, args := range [][]string{numbered(strings.Fields(partialReads[i]), 1), numbered(w[1], 2)} {
			if want, got := whole.scriptCost(9, args), split.scriptCost(keyspace.NewestLevel, args); got > want {
				t.Errorf("%q costs %d on a split value, and %d on a whole one", args, got, want)
			}
		}
	}
}

// The costs are those of 0.10.0, whose logged scripts must run out of steps at the same point.
func TestPiecesKeepTheirCostInOldEntries(t *testing.T) {
	want := []int{1390600, 1230600, 1140600, 1870600, 2289000, 24735600, 3080599, 2970600, 157700600}
	for i, w := range partialWrites {
		_, split := openWholeAndSplit(t, w[0], w[1])
		if got := split.scriptCost(10, numbered(strings.Fields(partialReads[i]), 1)) + split.scriptCost(10, numbered(w[1], 2)); got != want[i] {
			t.Errorf("%s and %s cost %d, want %d", partialReads[i], w[1][0], got, want[i])
		}
	}
}

func TestManyLookupsInSplitValuesStayOnTheEventLoop(t *testing.T) {
	for i, w := range partialWrites {
		args := strings.Fields(partialReads[i])
		if len(args) != 3 || args[0] == "GETBIT" || args[2] != "#" {
			continue
		}
		args = args[:2]
		for item := range 500 {
			args = append(args, fmt.Sprint(item))
		}
		whole, split := openWholeAndSplit(t, w[0], w[1])
		var out script
		r := split.NewReader()
		r.Begin(split.clock, 0)
		outcome, err := r.Do(command.Lookup([]byte(args[0])), 0, byteArgs(args...), &out)
		r.End()
		if outcome != Answered || err != nil || out.take() != whole.do(args...)+"\n" {
			t.Errorf("%s has the outcome %v (%v), or a wrong reply", args[0], outcome, err)
		}
	}
}
