package engine

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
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

const spillingEntries = 100

// newSpillingLog returns a log whose backlog takes several runs with spillingOptions.
func newSpillingLog(t *testing.T) *crashedLog {
	l := newCrashedLog(t)
	l.addSpilling()
	return l
}

func (l *crashedLog) addSpilling() {
	const perEntry = 50
	for i := range spillingEntries {
		lines := []string{fmt.Sprint("SET {big}", i%7, " ", strings.Repeat("v", 20_000+i)), fmt.Sprint("PEXPIRE {big}", i%5, " 100000")}
		for j := range perEntry {
			lines = append(lines, fmt.Sprint("INCRBY count", (i*j)%300, " ", i), fmt.Sprint("SET last", j, " ", i))
		}
		l.add(lines...)
	}
}

func spillingOptions(dir string) Options {
	o := testOptions(vfs.NewMem())
	o.Budget, o.SpillDir = 2<<20, dir
	o.freeSpace = func(string) (int64, error) { return 1 << 40, nil }
	return o
}

// A backlog that exceeds its memory continues in a file. Without that file, the replay applies the entries at once.
func TestBacklogSpills(t *testing.T) {
	l := newSpillingLog(t)
	for name, dir := range map[string]string{"with a file": t.TempDir(), "without a file": filepath.Join(t.TempDir(), "missing")} {
		t.Run(name, func(t *testing.T) {
			o := spillingOptions(dir)
			e := l.replay(t, o, nil)
			if applied := e.done.commands.Load(); (applied == 0) != (name == "with a file") || e.backlog.bytes > o.Budget/backlogShare {
				t.Errorf("%d commands have been applied, and the backlog takes %d bytes", applied, e.backlog.bytes)
			}
			if size := e.BacklogFileBytes(); (size > 0) != (name == "with a file") {
				t.Errorf("the file has %d bytes", size)
			}
			e.want(fmt.Sprint(":", spillingEntries), "INCR", "last3")
			l.original.do("INCR", "last3")
			if name == "with a file" && !e.Behind() {
				t.Error("one write has applied the whole backlog")
			}
			l.compare(t, e)
			l.original.do("DECR", "last3")
			if e.backlog.spill != nil || e.BacklogFileBytes() != 0 {
				t.Error("the file is still open")
			}
		})
	}
}

func TestBacklogFileLeavesFreeSpace(t *testing.T) {
	l := newSpillingLog(t)
	for _, room := range []int64{0, 2 << 20} {
		var size int64
		l.afterEntry = func(e *testEngine) { size = max(size, e.BacklogFileBytes()) }
		o := spillingOptions(t.TempDir())
		o.freeSpace = func(string) (int64, error) { return spillReserve + room - size, nil }
		e := l.replay(t, o, nil)
		if size > room/2 || (size > 0) != (room > 0) {
			t.Errorf("with %d bytes beyond the reserve, the file has taken %d", room, size)
		}
		l.compare(t, e)
	}
}

// The file fails during the replay, so that later writes to it may fail too, or after it.
func TestBacklogSurvivesItsFile(t *testing.T) {
	l := newSpillingLog(t)
	for name, breakFile := range map[string]func(s *backlogSpill) error{
		"closed":    func(s *backlogSpill) error { return s.file.Close() },
		"truncated": func(s *backlogSpill) error { return s.file.Truncate(s.size / 2) },
		"changed": func(s *backlogSpill) error {
			slot := keyspace.Slot([]byte("big"))
			_, err := s.file.WriteAt([]byte("x"), int64(s.runs[0].starts[slot])+1000) // within a value
			return err
		},
	} {
		for _, at := range []uint64{spillingEntries / 2, spillingEntries} {
			t.Run(fmt.Sprint(name, " after entry ", at), func(t *testing.T) {
				l.afterEntry = func(e *testEngine) {
					if e.AppliedIndex() != at {
						return
					}
					if err := breakFile(e.backlog.spill); err != nil {
						t.Fatal(err)
					}
				}
				e := l.replay(t, spillingOptions(t.TempDir()), nil)
				var settling sync.WaitGroup
				var errs [3]error
				for i := range errs {
					settling.Go(func() { errs[i] = e.Settle() })
				}
				settling.Wait()
				if err := errors.Join(errs[:]...); err != nil || !e.backlog.spillFailed || e.Behind() || e.BacklogFileBytes() != 0 {
					t.Fatalf("Settle returned %v, and left a file of %d bytes; a failure was noticed: %t", err, e.BacklogFileBytes(), e.backlog.spillFailed)
				}
				l.compare(t, e)
				e.want(fmt.Sprint(":", spillingEntries), "INCR", "last3")
				e.commit()
			})
		}
	}
}

// waitsToDefer reports whether a goroutine in tryDefer has examined its entry, and is taking the lock.
func waitsToDefer() bool {
	stacks := make([]byte, 1<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if strings.Contains(stack, "(*Engine).tryDefer(") && strings.Contains(stack, "(*Keyspace).Lock(") {
			return true
		}
	}
	return false
}

// A checkpoint drains the backlog while the replay continues. During the reload, the feed does not exist yet.
func TestReloadHidesNoFeedFromTheReplay(t *testing.T) {
	l := newCrashedLog(t)
	var create Batch
	addTo(&create, 0, byteArgs(createFeed(testFeed("changes", "order:"))...))
	l.addBatch(&create)
	l.addSpilling()
	l.add("SET order:1 paid")

	var settling sync.WaitGroup
	l.afterEntry = func(e *testEngine) {
		if e.AppliedIndex() != uint64(len(l.entries)-1) {
			return
		}
		if err := e.backlog.spill.file.Close(); err != nil {
			t.Fatal(err)
		}
		reloading, notify := context.WithCancel(t.Context())
		e.SetHistory(func(from, to uint64, apply func(index, term uint64, entry []byte) error) (err error) {
			notify()
			for !waitsToDefer() {
				runtime.Gosched()
			}
			for index := from + 1; index <= to && err == nil; index++ {
				err = apply(index, 1, l.entries[index-1])
			}
			return err
		})
		settling.Go(func() {
			defer notify()
			if err := e.Settle(); err != nil {
				t.Error(err)
			}
		})
		<-reloading.Done()
	}
	e := l.replay(t, spillingOptions(t.TempDir()), nil)
	settling.Wait()
	if !e.backlog.lastNotDeferred.Load() {
		t.Error("a write that the feed records was deferred")
	}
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
