package snapshot

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
)

func openEngine(t *testing.T, fs vfs.FS) *engine.Engine {
	t.Helper()
	e, err := engine.Open(engine.Options{Store: store.Options{FS: fs, Dir: "db"}, Random: func() uint64 { return 1 }, Reserve: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// storeCommand applies a command, and writes a checkpoint.
func storeCommand(t *testing.T, e *engine.Engine, line string) {
	t.Helper()
	args, index, b := bytes.Fields([]byte(line)), e.AppliedIndex()+1, new(engine.Batch)
	b.AddWrite(command.Lookup(args[0]), 0, args)
	if err := e.Apply(index, 1, b.Seal(engine.Header{Level: engine.FeatureLevel, Clock: 1000}), nil); err != nil {
		t.Fatal(err)
	}
	c, err := e.BeginCheckpoint()
	if err == nil {
		err = c.Commit(index, 1, nil, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// New replicas and restored shards evict in the same order as their source.
func TestSnapshotsKeepTheOrderOfWrites(t *testing.T) {
	value := strings.Repeat("v", 2000)
	source := openEngine(t, vfs.NewMem())
	defer source.Close()
	for _, line := range []string{"SET refreshed " + value, "SET small 1", "SET idle " + value, "EXPIRE refreshed 100"} {
		storeCommand(t, source, line)
	}
	pinned, err := Pin(source, "", 1)
	if err != nil {
		t.Fatal(err)
	}
	defer pinned.Close()
	for name, write := range map[string]func(io.Writer) (Totals, error){"plain": pinned.Write, "compact": pinned.WriteCompact} {
		var stream bytes.Buffer
		if _, err := write(&stream); err != nil {
			t.Fatal(err)
		}
		fs := vfs.NewMem()
		target := openEngine(t, fs)
		staged, err := Stage(target, "", 1, &stream)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(staged.Install(t.Context()), target.Close()); err != nil {
			t.Fatal(err)
		}
		target = openEngine(t, fs)
		storeCommand(t, target, "SET new "+value)
		stamps := map[string]uint64{}
		err = target.Store().ScanHeads(store.All(), func(_ store.Position, key []byte, head store.Head) bool {
			stamps[string(key)] = head.Stamp
			return true
		})
		if err := errors.Join(err, target.Close()); err != nil || stamps["idle"] >= stamps["refreshed"] || stamps["refreshed"] >= stamps["new"] {
			t.Errorf("%s: the stamps are %v (%v), want the order idle, refreshed, new", name, stamps, err)
		}
	}
}
