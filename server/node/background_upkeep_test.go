package node

import (
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// The front's own overhead can exceed its hard limit. Writes must then wait only if enough is dirty to cause a checkpoint.
func TestWritesContinueWhenOverheadFillsTheFront(t *testing.T) {
	const budget = 4 << 10
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet}, Random: RandomID, Reserve: 1 << 30, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}()
	sh, keys := &Shard{Node: &Node{}, Engine: e}, e.Keys()
	sh.jobs[jobMemory].Store(true) // so that manageMemory starts no upkeep
	set := func(key string, size int64) {
		args := [][]byte{[]byte("SET"), []byte(key), make([]byte, size)}
		b := &engine.Batch{Replies: discardedReplies{}}
		b.AddWrite(command.Lookup(args[0]), 0, args)
		keys.SetBudget(0) // so that the write drops no entry
		if err := e.Apply(e.AppliedIndex()+1, 1, b.Seal(engine.Header{Clock: 1}), b); err != nil {
			t.Fatal(err)
		}
		keys.SetBudget(budget)
	}
	set("overhead", 2*budget) // clean after the checkpoint, and never dropped without upkeep
	keys.SetBudget(0)
	c, err := e.BeginCheckpoint()
	if err == nil {
		err = c.Commit(e.AppliedIndex(), 1, nil, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		valueSize int64
		hold      bool
	}{{1, false}, {2 * governor.MinCheckpointBytes(budget), true}} {
		set("key", step.valueSize)
		if keys.Pressure() != keyspace.Hard {
			t.Fatalf("the front is below its hard limit: %+v", keys.Stats().Stats)
		}
		sh.manageMemory()
		if got := sh.heldForMemory.Load(); got != step.hold {
			t.Errorf("with %d dirty bytes, writes are held: %t, want %t", keys.Stats().DirtyBytes, got, step.hold)
		}
	}
}
