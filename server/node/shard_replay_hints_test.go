package node

import (
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/store"
)

// A power failure can take the end of the log, whose indexes then get other entries. The hints about the lost ones must not apply to those.
func TestReplayHintsNeedTheirEntries(t *testing.T) {
	const term = 2
	quiet := slog.New(slog.DiscardHandler)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	openEngine := func() *engine.Engine {
		seed := func() uint64 { return 7 }
		e, err := engine.Open(engine.Options{Store: store.Options{FS: vfs.NewMem(), Dir: "db", Logger: quiet}, Random: seed, Reserve: 1 << 30, Logger: quiet})
		check(err)
		t.Cleanup(func() { check(e.Close()) })
		return e
	}
	var b engine.Batch
	b.AddWrite(command.Lookup([]byte("SADD")), 0, [][]byte{[]byte("SADD"), []byte("set"), []byte("member")})
	entry, path := b.Seal(engine.Header{Clock: 1}), filepath.Join(t.TempDir(), replayHintsName)
	crashed := openEngine()
	check(errors.Join(crashed.Apply(1, term, entry, nil), overwriteFile(vfs.Default, path, crashed.AppendReplayHints(nil))))

	for name, c := range map[string]struct {
		log    []*raft.Log
		defers bool
	}{
		"the same entry": {[]*raft.Log{{Index: 1, Term: term, Data: entry}}, true},
		"another entry":  {[]*raft.Log{{Index: 1, Term: term + 1, Data: entry}}, false},
		"no entry":       {nil, false},
	} {
		log, err := aof.Open(aof.Options{FS: vfs.NewMem(), Dir: "log", SegmentSize: 1 << 20, Ticks: make(chan time.Time), Logger: quiet})
		check(err)
		sh := &Shard{Node: &Node{log: quiet}, Engine: openEngine(), raftLog: log.Shard(1)}
		check(sh.raftLog.StoreLogs(c.log))
		sh.loadReplayHints(path)
		sh.Engine.PutOff(1, 99)
		check(errors.Join(sh.Engine.Apply(1, term, entry, nil), log.Close()))
		if got := sh.Engine.Behind(); got != c.defers {
			t.Errorf("with %s in the log, the write is deferred: %t, want %t", name, got, c.defers)
		}
	}
}
