package simulation

import (
	"io"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDiskKeepsWhatWasSynced(t *testing.T) {
	d := newDisk(vfs.NewCrashableMem(), newLatencies(1))
	root, err := d.OpenDir("/")
	if err != nil {
		t.Fatal(err)
	}
	f, err := d.Create("/f", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	write := func(text string, sync func() error) {
		t.Helper()
		if _, err := f.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
		if err := sync(); err != nil {
			t.Fatal(err)
		}
	}
	write("synced", f.Sync)
	if names, err := d.afterCrash(0, 1).List("/"); err != nil || len(names) > 0 {
		t.Errorf("an unsynced directory entry survives: %v, %v", names, err)
	}
	write(", not", root.Sync)
	for kept, want := range map[int]string{0: "synced", 100: "synced, not"} {
		survivor, err := d.afterCrash(kept, 1).Open("/f")
		if err != nil {
			t.Fatal(err)
		}
		if text, err := io.ReadAll(survivor); err != nil || string(text) != want {
			t.Errorf("with %d%% kept, the file has %q, %v", kept, text, err)
		}
	}

	if d.isFaulty() {
		t.Error("a new disk is faulty")
	}
	d.full.Store(true)
	_, err = d.Create("/g", vfs.WriteCategoryUnspecified)
	wantError(t, "a new file on a full disk", err, syscall.ENOSPC)
	_, err = f.WriteAt([]byte("more"), 11)
	wantError(t, "a file that grows on a full disk", err, syscall.ENOSPC)
	_, err = f.WriteAt([]byte("S"), 0)
	wantError(t, "a write within a file on a full disk", err, nil)
	d.free()
	d.failNextSync.Store(true)
	wantError(t, "a sync while no server runs", f.Sync(), nil)
	d.inUse.Store(true)
	wantError(t, "the next sync", f.Sync(), syscall.EIO)
	wantError(t, "the one after it", f.Sync(), nil)
	if !d.isFaulty() {
		t.Error("a disk whose sync has failed is not faulty")
	}
}
