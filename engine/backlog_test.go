package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// TestDeferredReplayIsInvisible checks that an engine that defers commands while it replays the log after a crash gives the same replies
// and digests as one that never crashed, whichever operation accesses the data first (invariants E6 and E8).
func TestDeferredReplayIsInvisible(t *testing.T) {
	behind := 0
	for seed := range long.Or[uint64](4, 2) {
		w := newTwins(t, seed, []int{3000, 60, 800, 10}[seed])
		w.g.short = true
		for i := range long.Shrink(max(long.Or(24, 10)/long.RaceFactor, 2), 2) {
			for range w.g.r.IntN(150) {
				w.apply()
			}
			if w.g.r.IntN(3) == 0 {
				w.checkpoint()
			}
			w.crash()
			if w.troubled.Behind() {
				behind++
			}
			what := "a crash"
			switch w.g.r.IntN(8) {
			case 0:
				if _, err := w.troubled.SettleSome(); err != nil {
					t.Fatal(err)
				}
			case 1:
				w.compareReads()
			case 2, 3:
				what = w.trouble()
			}
			for range w.g.r.IntN(20) {
				w.apply()
			}
			if w.g.r.IntN(2) == 0 {
				w.compare(fmt.Sprint(what, " in round ", i))
			}
		}
		w.compareReads()
		if err := w.troubled.Settle(); err != nil || w.troubled.Behind() {
			t.Errorf("deferred commands remain after Settle: %v", err)
		}
		w.plain.close()
		w.troubled.close()
	}
	if behind == 0 {
		t.Error("no command was deferred")
	}
}

// openBehind returns an engine that has deferred the writes of the keys k0 to k99. The key "stored" is cold.
func openBehind(t *testing.T) *testEngine {
	e := openTest(t, vfs.NewMem())
	t.Cleanup(e.close)
	e.do("SET", "stored", "v")
	e.commit()
	e.chill()
	var b Batch
	for i := range 100 {
		addTo(&b, 0, byteArgs("SET", fmt.Sprint("k", i), "v"))
	}
	e.index++
	e.PutOff(e.index, 1)
	if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), nil); err != nil || !e.Behind() {
		t.Fatalf("the entry was not deferred; error: %v", err)
	}
	return e
}

func TestReadsApplyOnlyTheBacklogThatTheyNeed(t *testing.T) {
	for _, c := range []struct {
		line, want string
		needsAll   bool
	}{
		{line: "GET k1", want: "$v\n"},
		{line: "GET stored", want: "$v\n"},
		{line: "MGET k1 absent stored", want: "*3\n$v\n_\n$v\n"},
		{line: "STRLEN k1", want: ":1\n"},
		{line: "TOUCH k1 k2", want: ":2\n"},
		{line: "OBJECT IDLETIME k1", want: ":"},
		{line: "DBSIZE", want: ":101\n", needsAll: true},
		{line: "KEYS k99", want: "*1\n$k99\n", needsAll: true},
		{line: "SCAN 0 MATCH k99 COUNT 100000", want: "*2\n$0\n*1\n$k99\n", needsAll: true},
		{line: "RANDOMKEY", want: "$", needsAll: true},
	} {
		e, args := openBehind(t), byteArgs(strings.Fields(c.line)...)
		if _, err := e.Read(Call{Descriptor: command.Lookup(args[0]), Args: args}, ReadOptions{Now: e.clock}, &e.out); err != nil {
			t.Fatal(err)
		}
		if got := e.out.take(); !strings.HasPrefix(got, c.want) || e.Behind() == c.needsAll {
			t.Errorf("%s: got %q, and a backlog remains: %t; want %q and %t", c.line, got, e.Behind(), c.want, !c.needsAll)
		}
	}
}

func TestOperationsApplyTheBacklogOnlyIfTheyDependOnKeys(t *testing.T) {
	newVictims := func(ks *keyspace.Keyspace) *keyspace.Victims { return ks.NewVictims(func() uint64 { return 1 }) }
	rule := keyspace.EvictionRule{Prefer: keyspace.AnyKey}
	for _, c := range []struct {
		name     string
		run      func(ks *keyspace.Keyspace)
		needsAll bool
	}{
		{"Seed", func(ks *keyspace.Keyspace) { ks.Seed() }, false},
		{"TimedFields", func(ks *keyspace.Keyspace) { ks.TimedFields() }, false},
		{"HasStreams", func(ks *keyspace.Keyspace) { ks.HasStreams() }, false},
		{"HasForeignKeys", func(ks *keyspace.Keyspace) { ks.HasForeignKeys() }, false},
		{"LastMigration", func(ks *keyspace.Keyspace) { ks.LastMigration() }, false},
		{"Len", func(ks *keyspace.Keyspace) { ks.Len(0) }, true},
		{"ExportSlots", func(ks *keyspace.Keyspace) { ks.ExportSlotsIn(keyspace.AllDatabases(), nil).Close() }, true},
		{"NextDigestPosition", func(ks *keyspace.Keyspace) { ks.NextDigestPosition(keyspace.DigestPosition{}) }, true},
		{"Choose", func(ks *keyspace.Keyspace) { _, _, _ = newVictims(ks).Choose(rule, 1, 1) }, true},
		{"Hand.Next", func(ks *keyspace.Keyspace) { _, _ = newVictims(ks).NewHand().Next(rule, 0.1, 1, 1) }, true},
	} {
		e := openBehind(t)
		if c.run(e.Keys()); e.Behind() == c.needsAll {
			t.Errorf("%s: a backlog remains: %t, want %t", c.name, e.Behind(), !c.needsAll)
		}
	}
}
