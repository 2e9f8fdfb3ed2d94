package index

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/test/crashtest"
)

// A power failure may keep any subset of the unsynced directory entries. If it kept a marker but not the MANIFEST that the
// marker names, the indexes would have to be rebuilt.
func TestManifestIsDurableBeforeItsMarker(t *testing.T) {
	disk, markers := vfs.NewCrashableMem(), 0
	fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.Contains(op.Path, "marker.manifest.") {
			markers++
			manifest := "search/" + op.Path[strings.Index(op.Path, "MANIFEST-"):]
			if _, err := crashtest.Left(disk, 0, 0, 0).Stat(manifest); err != nil {
				t.Errorf("after a crash at the creation of %s: %v", op.Path, err)
			}
		}
		return nil
	}))
	const opens = 2 // the first creates a MANIFEST, and the second replaces it
	for range opens {
		s, err := Open(Options{FS: fs, Dir: "search", MemTableSize: 256 << 10, Logger: slog.New(slog.DiscardHandler), Yield: func() {}})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Begin().Commit(Progress{}); err != nil {
			t.Error(err)
		}
		if err := s.Flush(t.Context()); err != nil {
			t.Error(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if markers < opens {
		t.Errorf("got %d markers, want at least %d", markers, opens)
	}
}
