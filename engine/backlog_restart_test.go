package engine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/keyspace"
)

// crashedLog is the log of an engine without checkpoints.
type crashedLog struct {
	original *testEngine
	entries  [][]byte

	afterEntry func(e *testEngine) // is called during a replay; may be nil
}

func newCrashedLog(t *testing.T) *crashedLog {
	l := &crashedLog{original: openTest(t, vfs.NewMem())}
	t.Cleanup(l.original.close)
	return l
}

// add applies one entry with the given commands to the original engine.
func (l *crashedLog) add(lines ...string) {
	var b Batch
	for _, line := range lines {
		addTo(&b, 0, byteArgs(strings.Fields(line)...))
	}
	l.addBatch(&b)
}

func (l *crashedLog) addBatch(b *Batch) {
	e := l.original
	e.index++
	e.clock++
	l.entries = append(l.entries, slices.Clone(b.Seal(Header{Clock: e.clock})))
	if err := e.Apply(e.index, 1, l.entries[len(l.entries)-1], nil); err != nil {
		e.t.Fatal(err)
	}
}

// replay passes the log to a new engine, which has the given options and hints.
func (l *crashedLog) replay(t *testing.T, o Options, hints []byte) *testEngine {
	engine, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	e := &testEngine{Engine: engine, t: t, clock: l.original.clock, index: l.original.index}
	t.Cleanup(e.close)
	if hints != nil {
		h, err := e.DecodeReplayHints(hints)
		if err != nil {
			t.Fatal(err)
		}
		e.UseReplayHints(h)
	}
	e.keepHistory().PutOff(e.index, 1)
	for i, entry := range l.entries {
		if err := e.Apply(uint64(i+1), 1, entry, nil); err != nil {
			t.Fatal(err)
		}
		if l.afterEntry != nil {
			l.afterEntry(e)
		}
	}
	return e
}

func (l *crashedLog) compare(t *testing.T, e *testEngine) {
	t.Helper()
	if got, want := digest(t, e.Engine), digest(t, l.original.Engine); got != want {
		t.Fatalf("the digest is %x, want %x", got, want)
	}
	compareRanges(t, l.original.Keys(), e.Keys(), "the replay")
}

func TestEntriesBeyondTheBacklogAreAppliedAtOnce(t *testing.T) {
	const entries, perEntry = 100, 50
	l := newCrashedLog(t)
	for i := range entries {
		lines := []string{fmt.Sprint("SET {big}", i%7, " ", strings.Repeat("v", 20_000+i)), fmt.Sprint("PEXPIRE {big}", i%5, " 100000")}
		for j := range perEntry {
			lines = append(lines, fmt.Sprint("INCRBY count", (i*j)%300, " ", i), fmt.Sprint("SET last", j, " ", i))
		}
		l.add(lines...)
	}
	o := testOptions(vfs.NewMem())
	o.Budget = 2 << 20
	var peak int64
	l.afterEntry = func(e *testEngine) { peak = max(peak, e.backlog.bytes) }
	e := l.replay(t, o, nil)
	if applied := e.done.commands.Load(); applied == 0 || peak == 0 || peak > o.Budget/backlogShare {
		t.Errorf("%d commands have been applied, and the backlog has taken %d bytes", applied, peak)
	}
	if _, replay := e.ReplayCost(); e.RestartCost(true) < replay/2 {
		t.Errorf("a restart is estimated at %v, although most of the replay's %v cannot be deferred", e.RestartCost(true), replay)
	}
	e.want(fmt.Sprint(":", entries), "INCR", "last3")
	l.original.do("INCR", "last3")
	l.compare(t, e)
}

// Only an empty shard may follow a log from its beginning. Keys in the backlog count too.
func TestBacklogPrecedesFollowing(t *testing.T) {
	l := newCrashedLog(t)
	l.add("SET k v")
	l.addBatch(Follow(0, nil, &keyspace.Followed{Cluster: "source"}))
	e := l.replay(t, testOptions(vfs.NewMem()), nil)
	if got := e.Keys().Following(); got != nil {
		t.Errorf("after the replay, the shard follows %v", got)
	}
	l.compare(t, e)
}

// With hints, a replay defers the writes to small collections, and large ones still get their numbers in log order.
func TestHintsDeferSmallCollections(t *testing.T) {
	const rounds, smallWrites = 20, 5
	l := newCrashedLog(t)
	for i := range rounds {
		l.add(fmt.Sprint("HSET session", i%8, " seen ", i), fmt.Sprint("EXPIRE session", i%8, " 1000"),
			fmt.Sprint("LPUSH feed", i%3, " ", i), fmt.Sprint("LTRIM feed", i%3, " 0 2"), fmt.Sprint("ZINCRBY ranks 1 ", i%4))
		l.add(fmt.Sprint("HSET large", i, " field ", strings.Repeat("v", 5000)))
	}
	hints := l.original.AppendReplayHints(nil)
	l.add("SADD unhinted member")
	const eager = rounds + 1
	for _, c := range []struct {
		hints   []byte
		applied int
	}{{hints, eager}, {nil, eager + rounds*smallWrites}} {
		e := l.replay(t, testOptions(vfs.NewMem()), c.hints)
		if got := e.done.eager.Load(); got < int64(c.applied) || e.Behind() != (c.hints != nil) {
			t.Errorf("with %d bytes of hints, %d commands were applied at once, want %d; a backlog remains: %t", len(c.hints), got, c.applied, e.Behind())
		}
		l.compare(t, e)
	}
}

func TestHintsForgetOnlyTheOldestEntries(t *testing.T) {
	var h ReplayHints
	const last = 10 * maxHintExceptions
	for index := uint64(1); index <= last; index++ {
		h.add(index, 1, index%3 != 0)
	}
	h.add(last-1, 1, true) // it is applied again
	for index := uint64(1); index <= last+1; index++ {
		isSmall, isRecent := index%3 != 0 && index <= last, index > last-maxHintExceptions
		if got := h.keepsSmall(index); got && !isSmall || isRecent && got != isSmall {
			t.Fatalf("entry %d counts as small: %t", index, got)
		}
	}
}

func TestDamagedHintsAreRejected(t *testing.T) {
	l := newCrashedLog(t)
	l.add("HSET large field " + strings.Repeat("v", 5000))
	e := l.original
	hints := e.AppendReplayHints(nil)
	if h, err := e.DecodeReplayHints(append(slices.Clone(hints), "older hints"...)); err != nil || !slices.Equal(h.exceptions, []uint64{1}) {
		t.Errorf("intact hints decode as %+v, %v", h, err)
	}
	for i := range hints {
		damaged := slices.Clone(hints)
		damaged[i] ^= 1
		for _, b := range [][]byte{damaged, hints[:i]} {
			if _, err := e.DecodeReplayHints(b); !errors.Is(err, errBadHints) {
				t.Errorf("with damage at byte %d, the error is %v", i, err)
			}
		}
	}
}

// The estimate of a restart includes the cold reads only of the commands that it cannot defer.
func TestRestartCostOmitsDeferredCommands(t *testing.T) {
	const keys = 2000
	for command, isDeferred := range map[string]bool{"SET": true, "APPEND": false} {
		e, _ := openWithColdKeys(t, vfs.NewMem(), keys)
		var lines []string
		for i := range keys {
			lines = append(lines, fmt.Sprint(command, " {", i%50, "}k", i, " v"))
		}
		e.applyLines(lines...)
		_, replay := e.ReplayCost()
		if got := e.RestartCost(true); (got < replay/2) != isDeferred || e.RestartCost(false) != replay {
			t.Errorf("after %s, a restart takes %v, or %v without a backlog; the replay takes %v", command, got, e.RestartCost(false), replay)
		}
	}
}
