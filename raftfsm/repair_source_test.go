package raftfsm

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A source may replace an entry with a placeholder after it has forked its store at the entry before.
func TestForkDoesNotAdvanceOverAPlaceholder(t *testing.T) {
	f, err := openStorage(vfs.NewMem(), func(err error) { t.Error(err) })
	must(t, err)
	defer f.close(t)
	f.apply(t, 1, 1, entryOf([]string{"SET", "k", "v"}))
	from, _ := f.engine.Store().Meta()
	log := f.aof.Shard(7)
	must(t, log.Reset(2, 1))
	g := &Group{opts: Options{Log: log}}
	if err := g.replayAndCheckpoint(t.Context(), f.engine, from, 2, 1, func() {}); err == nil {
		t.Error("the fork has reached index 2 without the write of that entry")
	}
}
