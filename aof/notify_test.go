package aof

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

func TestStoreLogsNotifiesBetweenWriteAndSync(t *testing.T) {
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
	calls := 0
	must(t, l.Shard(1).StoreLogsNotifying(batch(1, 3, 1), func() {
		calls++
		visible, _ := l.Shard(1).LastIndex()
		if written, synced := lastAfterCrash(100), lastAfterCrash(0); written != 3 || synced != 0 || visible != 0 {
			t.Errorf("during the call: written up to %d, synced up to %d, visible up to %d; want 3, 0, 0", written, synced, visible)
		}
	}))
	if synced := lastAfterCrash(0); calls != 1 || synced != 3 {
		t.Errorf("afterwards: %d calls, synced up to %d; want 1, 3", calls, synced)
	}
}

// TestStoreLogsDoesNotNotifyWithoutSync checks that the callback is skipped if the write fails or the policy is
// EverySec.
func TestStoreLogsDoesNotNotifyWithoutSync(t *testing.T) {
	var room atomic.Int64
	room.Store(-1)
	opts, _ := testOptions(copyOnWriteFS{vfs.NewMem(), &room})
	l := mustOpen(t, opts)
	defer l.Close()
	l.waitForKeeper()
	unexpected := func() { t.Error("beforeSync was called") }
	room.Store(2000)
	if err := l.Shard(1).StoreLogsNotifying([]*raft.Log{longEntry(1, 3000)}, unexpected); !errors.Is(err, ErrNoRoom) {
		t.Errorf("got %v, want ErrNoRoom", err)
	}
	room.Store(-1)
	must(t, l.SetPolicy(EverySec))
	must(t, l.Shard(1).StoreLogsNotifying(batch(1, 3, 1), unexpected))
	if l.Stats().Unsynced == 0 {
		t.Error("the entries were synced under EverySec")
	}
}
