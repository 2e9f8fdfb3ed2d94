package keyspace

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/damage"
)

// sessionValue returns a version of a value that goes to a value file. All versions have the same length.
func sessionValue(i, version int) string {
	b := make([]byte, 300)
	_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(version)}).Read(b) // never fails
	return string(b)
}

// storeSessions writes the keys with the numbers from to to, exclusive, and a checkpoint.
func (h *testKeyspace) storeSessions(from, to, version int) {
	h.write(func(tx *Tx) {
		for i := from; i < to; i++ {
			tx.Put(0, fmt.Append(nil, "k", i), Entry{Kind: value.String, Value: []byte(sessionValue(i, version)), Expire: 100_000})
		}
	})
	h.checkpoint()
}

// refreshSessions gives the first n keys a new expiry time, in an entry of the given level.
func (h *testKeyspace) refreshSessions(n int, at int64, level uint8) {
	h.write(func(tx *Tx) {
		tx.SetLevel(level)
		for i := range n {
			if !tx.SetExpire(0, fmt.Append(nil, "k", i), at) {
				h.t.Fatalf("key %d does not exist", i)
			}
		}
	})
}

// moveValues makes the garbage collector copy the values of all files that have garbage.
func (h *testKeyspace) moveValues() {
	h.t.Helper()
	if err := h.store.CollectGarbage(h.t.Context(), 0); err != nil || h.store.Metrics().CollectedBytes == 0 {
		h.t.Fatalf("garbage collection has copied nothing (%v)", err)
	}
}

func TestRefreshedKeysStayYoungAfterRestart(t *testing.T) {
	const active, idle = 500, 1500
	h := open(t, vfs.NewMem())
	defer func() { h.close() }()
	h.storeSessions(0, active, 0)
	h.storeSessions(active, active+idle+500, 0)
	h.evictAll()
	h.refreshSessions(active, 200_000, NewestLevel)
	h.checkpoint()
	h.reopen()
	h.storeSessions(active+idle, active+idle+500, 1)
	h.moveValues() // the idle keys are now in the newest file
	h.reopen()
	for _, k := range h.evictByHand(newVictims(h).NewHand(), EvictionRule{Prefer: LeastRecent}, idle/3) {
		if n := numberOf(string(k.Key)); n < active || n >= active+idle {
			t.Fatalf("key %d was evicted before the idle keys %d to %d", n, active, active+idle-1)
		}
	}
}

func TestStampsWaitForTheirLevel(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	h.storeSessions(0, 10, 0)
	h.evictAll()
	for _, level := range []uint8{stampsLevel - 1, stampsLevel} {
		h.refreshSessions(10, 200_000+int64(level), level)
		h.checkpoint()
		v, err := h.store.View()
		if err != nil {
			t.Fatal(err)
		}
		if got := v.HasStamps(); v.Close() != nil || got != (level == stampsLevel) {
			t.Errorf("at level %d, the store has stamps: %t", level, got)
		}
	}
}

// flipBit changes a bit in a data block of each of the tables that still exists and is not small.
func (h *testKeyspace) flipBit(tables []string) {
	for _, path := range tables {
		// Pebble deletes obsolete tables in the background, so each is read only once.
		table := damage.Contents(h.fs, []string{path})
		if len(table) < 32<<10 {
			continue
		}
		file, err := h.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			h.t.Fatal(err)
		}
		at := len(table) / 4
		_, err = file.WriteAt([]byte{table[at] ^ 1}, int64(at))
		if err := errors.Join(err, file.Close()); err != nil {
			h.t.Fatal(err)
		}
	}
}

// A checkpoint needs the pointers of cold keys with new TTLs. If their table is damaged, it finds the values in their files.
func TestCheckpointOfHeadsSurvivesDamagedTable(t *testing.T) {
	const keys, garbage = 1500, 250
	for _, moved := range []bool{false, true} {
		t.Run(fmt.Sprint("moved=", moved), func(t *testing.T) {
			h := &testKeyspace{t: t, fs: vfs.NewMem(), now: 1000, cache: store.NewCache(1)}
			defer h.cache.Close()
			h.open()
			defer h.close()
			h.storeSessions(0, keys, 0)
			h.storeSessions(0, keys+garbage, 1)
			h.storeSessions(keys, keys+garbage, 2)
			h.evictAll()
			h.refreshSessions(keys, 150_000, NewestLevel)
			h.refreshSessions(keys, 200_000, NewestLevel)
			if moved {
				h.moveValues()
			}
			for wrapped := false; !wrapped; { // leaves only current pointers
				var err error
				if wrapped, err = h.store.CompactNext(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			tables := damage.Files(h.fs, "db", "*.sst")
			h.flipBit(tables)
			if err := h.store.ScanHeads(store.All(), func(store.Position, []byte, store.Head) bool { return true }); !errors.Is(err, store.ErrCorrupt) {
				t.Fatalf("a scan of the damaged store returns %v", err)
			}

			h.checkpoint()
			h.flipBit(tables)
			for i := range keys {
				key := fmt.Append(nil, "k", i)
				record, _, err := h.store.Get(h.position(h.mu.dbs[0], key), key, nil)
				if it, _ := decodeRecord(record); err != nil || it.Expire != 200_000 || string(it.Value) != sessionValue(i, 1) {
					t.Fatalf("key %d expires at %d, or has a wrong value (%v)", i, it.Expire, err)
				}
			}
		})
	}
}
