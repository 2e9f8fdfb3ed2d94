package aof

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

func TestWriteLogsLeavesTheSyncToItsCaller(t *testing.T) {
	fs := vfs.NewCrashableMem()
	opts, _ := testOptions(fs)
	l := mustOpen(t, opts)
	defer l.Close()
	l.waitForKeeper()
	lastAfterCrash := func(unsyncedPercent int) uint64 {
		opts, _ := testOptions(fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: unsyncedPercent, RNG: rand.New(rand.NewPCG(1, 1))}))
		reopened := mustOpen(t, opts)
		defer reopened.Close()
		last, _ := reopened.Shard(1).LastIndex()
		return last
	}
	finishSync, err := l.Shard(1).WriteLogs(batch(1, 3, 1))
	must(t, err)
	visible, _ := l.Shard(1).LastIndex()
	if written, synced := lastAfterCrash(100), lastAfterCrash(0); written != 3 || synced != 0 || visible != 3 {
		t.Errorf("at first: written up to %d, synced up to %d, visible up to %d; want 3, 0, 3", written, synced, visible)
	}
	must(t, finishSync())
	if synced := lastAfterCrash(0); synced != 3 {
		t.Errorf("afterwards: synced up to %d, want 3", synced)
	}
}

func TestWriteLogsNeedsNoSyncAfterAFailureOrUnderEverySec(t *testing.T) {
	var room atomic.Int64
	room.Store(-1)
	opts, _ := testOptions(copyOnWriteFS{vfs.NewMem(), &room})
	l := mustOpen(t, opts)
	defer l.Close()
	l.waitForKeeper()
	room.Store(2000)
	if finishSync, err := l.Shard(1).WriteLogs([]*raft.Log{longEntry(1, 3000)}); finishSync != nil || !errors.Is(err, ErrNoRoom) {
		t.Errorf("got %v, want ErrNoRoom and no sync", err)
	}
	room.Store(-1)
	must(t, l.SetPolicy(EverySec))
	finishSync, err := l.Shard(1).WriteLogs(batch(1, 3, 1))
	must(t, err)
	if finishSync != nil || l.Stats().Unsynced == 0 {
		t.Error("the entries were synced under EverySec")
	}
}
