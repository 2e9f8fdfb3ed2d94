package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/servertest"
)

// Earlier releases could leave a raft.db that was never whole. Where the node has promised nothing yet it is made anew; a
// node that has a name needs the one it had.
func TestInterruptedFirstStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	whole := filepath.Join(dir, "raft.db")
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
			half := append(b[:at:at], make([]byte, rest)...)
			unborn := t.TempDir()
			if err := os.WriteFile(filepath.Join(unborn, "raft.db"), half, 0o600); err != nil {
				t.Fatal(err)
			}
			ts := start(t, "dir "+unborn)
			ts.dial().Must("SET a 1", "+OK\r\n")
			ts.end(false)
			start(t, "dir "+unborn).dial().Must("GET a", servertest.Bulk("1"))
		}
	}
	if err := os.WriteFile(whole, b[:2*page], 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := tryStart(t, "dir "+dir); err == nil || !strings.Contains(err.Error(), "raft.db") {
		t.Fatalf("a node that has promised something starts without its votes: %v", err)
	}
	if left, err := os.ReadFile(whole); err != nil || len(left) != 2*page {
		t.Errorf("its file has changed: %d bytes, %v", len(left), err)
	}
}
