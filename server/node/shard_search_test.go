package node

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/search/replica"
)

// Raft commits a checkpoint only after its main goroutine has queued all committed entries, which on a new leader takes
// as long as applying them. Entries must not wait for the checkpoint before then.
func TestEntriesYieldOnlyToACommittingCheckpoint(t *testing.T) {
	const budget = 4 << 10
	quiet := slog.New(slog.DiscardHandler)
	duringCommit := func() {}
	e, err := engine.Open(engine.Options{
		Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet}, Random: RandomID, Reserve: 1 << 30, Logger: quiet,
		Pace: func() { duringCommit() },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}()
	args := [][]byte{[]byte("SET"), []byte("key"), make([]byte, 2*budget)}
	b := &engine.Batch{Replies: discardedReplies{}}
	b.AddWrite(command.Lookup(args[0]), 0, args)
	if err := e.Apply(1, 1, b.Seal(engine.Header{Clock: 1}), b); err != nil {
		t.Fatal(err)
	}
	e.Keys().SetBudget(budget)

	sh := &Shard{Node: &Node{}, Engine: e, Search: &replica.Replica{}}
	expectDelay := func(phase string, want time.Duration) {
		if e.Keys().Pressure() != keyspace.Hard {
			t.Errorf("%s the commit, the front is below its hard limit", phase)
		}
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			if sh.yieldToCheckpoint(); time.Since(begun) != want {
				t.Errorf("%s the commit, an entry is delayed by %v, want %v", phase, time.Since(begun), want)
			}
		})
	}
	c, err := dataMachine{raftfsm.ForEngine(e, "", 1), sh}.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Cancel()
	expectDelay("before", 0)
	steps := 0
	duringCommit = func() {
		if steps++; steps == 1 {
			expectDelay("during", maxApplyYield)
		}
	}
	if err := c.Commit(1, 1, nil, 0); err != nil || steps == 0 {
		t.Fatalf("the commit ended after %d steps: %v", steps, err)
	}
	expectDelay("after", 0)
}
