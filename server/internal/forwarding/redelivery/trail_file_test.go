package redelivery

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

func newTrailFile(t *testing.T, memoryDir string) TrailFile {
	return TrailFile{Node: "a", Path: filepath.Join(t.TempDir(), "trail"), MemoryDir: memoryDir, CacheID: "boot"}
}

// runInMemory runs a process that issues a ticket, and then stops or crashes. It returns whether that knew an earlier ticket.
func runInMemory(t *testing.T, f TrailFile, earlier keyspace.Ticket, crashes bool) (issued keyspace.Ticket, knew bool) {
	t.Helper()
	trail, err := f.OpenInMemory()
	if err != nil {
		t.Fatal(err)
	}
	if !isMissing(f.Path) {
		t.Error("the running node has a trail on its disk")
	}
	o := NewOutbox(f.Node, earlier.Number<<(stateBits+1)+1<<40)
	o.UseTrail(trail)
	issued, knew = o.Issue(), isWithheld(o, earlier)
	if crashes {
		trail.savedPath = ""
	}
	if err := o.CloseTrail(); err != nil {
		t.Fatal(err)
	}
	return issued, knew
}

func wantFiles(t *testing.T, dir string, want int) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != want {
		t.Errorf("the memory has the files %v (%v), want %d", entries, err, want)
	}
}

func TestTrailInMemoryOutlastsCrashesAndStops(t *testing.T) {
	f := newTrailFile(t, t.TempDir())
	if f.Exists() {
		t.Error("a new node has a trail")
	}
	ticket, _ := runInMemory(t, f, keyspace.Ticket{}, true)
	for i, crashes := range []bool{true, false, false, true, false} {
		if !f.Exists() {
			t.Errorf("process %d finds no trail", i)
		}
		var knew bool
		if ticket, knew = runInMemory(t, f, ticket, crashes); !knew {
			t.Errorf("process %d does not know the ticket of the previous one", i)
		}
	}
	wantFiles(t, f.MemoryDir, 0)
}

func TestOnlyAbandonedTrailsAreRemoved(t *testing.T) {
	memory := t.TempDir()
	crashed, deleted, running, replaced := newTrailFile(t, memory), newTrailFile(t, memory), newTrailFile(t, memory), newTrailFile(t, memory)
	for _, f := range []TrailFile{crashed, deleted, replaced} {
		runInMemory(t, f, keyspace.Ticket{}, true)
	}
	trail, err := running.OpenInMemory()
	if err != nil {
		t.Fatal(err)
	}
	defer trail.close()
	for _, f := range []TrailFile{deleted, running} { // the latter as if in another mount namespace
		if err := os.Remove(filepath.Dir(f.Path)); err != nil {
			t.Fatal(err)
		}
	}
	replaced.Node = "b"
	runInMemory(t, replaced, keyspace.Ticket{}, false)
	wantFiles(t, memory, 2)
	if !crashed.Exists() || !running.Exists() {
		t.Errorf("the crashed node has a trail: %t, and the running one: %t; want both", crashed.Exists(), running.Exists())
	}
}

func TestTrailInMemoryIsNotShared(t *testing.T) {
	for name, prepare := range map[string]func(f TrailFile) error{
		"a symbolic link": func(f TrailFile) error { return os.Symlink(f.Path, f.sharedPath()) },
		"a public file": func(f TrailFile) error {
			if err := os.WriteFile(f.sharedPath(), nil, 0o600); err != nil {
				return err
			}
			return os.Chmod(f.sharedPath(), 0o666)
		},
		"the file of a running node": func(f TrailFile) error {
			trail, err := f.OpenInMemory()
			t.Cleanup(func() { _ = trail.close() })
			return err
		},
	} {
		f := newTrailFile(t, t.TempDir())
		if err := prepare(f); err != nil {
			t.Fatal(err)
		}
		if _, err := f.OpenInMemory(); err == nil {
			t.Errorf("%s was opened", name)
		}
	}
}
