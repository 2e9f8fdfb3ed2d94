package keyspace

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// limitedFS fails writes to tables and value files once they have used up the free bytes.
type limitedFS struct {
	vfs.FS
	free *atomic.Int64
}

func (fs limitedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !store.IsDataFile(name) {
		return f, err
	}
	return limitedFile{f, fs.free}, nil
}

type limitedFile struct {
	vfs.File
	free *atomic.Int64
}

func (f limitedFile) Write(b []byte) (int, error) {
	if f.free.Load() < int64(len(b)) {
		return 0, syscall.ENOSPC
	}
	f.free.Add(-int64(len(b)))
	return f.File.Write(b)
}

// FLUSHALL does not replace the namespace of an empty database, so it cannot discard these tombstones.
func TestEmptiedDatabaseNeedsNoRoomForTombstones(t *testing.T) {
	const keys, plenty = 5000, 1 << 40
	var free atomic.Int64
	free.Store(plenty)
	h := open(t, limitedFS{vfs.NewMem(), &free})
	defer func() { h.close() }()
	for i := range keys {
		h.set(fmt.Sprint("key:", i), "old", 0)
	}
	h.write(func(tx *Tx) { tx.Put(1, []byte("other"), Entry{Kind: value.String, Value: []byte("v")}) })
	h.checkpoint()
	for i := range keys {
		h.del(fmt.Sprint("key:", i))
	}

	free.Store(16 << 10)
	c, err := h.BeginCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Commit(h.index+1, 1, nil, 0); err == nil {
		t.Fatalf("%d tombstones fit into 16 KiB", keys)
	}
	free.Store(16 << 10)
	if c, err = h.BeginCheckpoint(); err != nil {
		t.Fatal(err)
	}
	h.set("key:1", "new", 0) // belongs to the next checkpoint
	h.index++
	if err := c.Commit(h.index, 1, nil, 0); err != nil {
		t.Fatalf("second checkpoint: %v", err)
	}

	free.Store(plenty)
	h.checkpoint()
	h.reopen()
	h.want("key:1", "new")
	if got, want := fmt.Sprint(h.storedKeyNames()), "[key:1 other]"; got != want {
		t.Errorf("the store has %.100s, want %s", got, want)
	}
}

// storedKeyNames returns the keys of all records in the store.
func (h *testKeyspace) storedKeyNames() (names []string) {
	h.t.Helper()
	v, err := h.store.View()
	if err != nil {
		h.t.Fatal(err)
	}
	defer v.Close()
	it, err := v.Iter(store.All())
	if err != nil {
		h.t.Fatal(err)
	}
	for it.Next() {
		names = append(names, string(it.Key()))
	}
	if err := it.Close(); err != nil {
		h.t.Fatal(err)
	}
	return names
}
