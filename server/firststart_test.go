package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm"
)

// TestInterruptedFirstStart checks that a truncated raft.db, which earlier releases could leave after an interrupted first start, is
// recreated in a new data directory. A node that already has an identity must refuse to start, and leave the file unchanged.
func TestInterruptedFirstStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	existing := filepath.Join(dir, "raft.db")
	start(t, "dir "+dir).end(false)
	unused := filepath.Join(t.TempDir(), "raft.db")
	f, err := raftfsm.OpenStable(unused)
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(unused)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	const page = 4096
	for _, at := range long.Or([]int{0, 1, page - 1, page, 2 * page, 3 * page, 4*page - 1, 4 * page}, []int{0, page, 4*page - 1}) {
		for _, rest := range []int{0, 4*page - at} {
			partial := append(b[:at:at], make([]byte, rest)...)
			fresh := t.TempDir()
			if err := os.WriteFile(filepath.Join(fresh, "raft.db"), partial, 0o600); err != nil {
				t.Fatal(err)
			}
			ts := start(t, "dir "+fresh)
			ts.dial().Must("SET a 1", "+OK\r\n")
			ts.end(false)
			start(t, "dir "+fresh).dial().Must("GET a", servertest.Bulk("1"))
		}
	}
	if err := os.WriteFile(existing, b[:2*page], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := tryStart(t, "dir "+dir); err == nil || !strings.Contains(err.Error(), "raft.db") {
		t.Fatalf("an existing node with a damaged raft.db: got %v, want an error that names the file", err)
	}
	if left, err := os.ReadFile(existing); err != nil || len(left) != 2*page {
		t.Errorf("raft.db was modified: %d bytes, %v", len(left), err)
	}
}
