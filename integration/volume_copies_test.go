package integration

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// snapshotVolume copies the data directory of a running server, as consistently as a volume snapshot.
func snapshotVolume(t *testing.T, s *server, to string) {
	t.Helper()
	if err := s.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.cmd.Process.Signal(syscall.SIGCONT) }()
	if out, err := exec.Command("cp", "-a", s.dir+"/.", to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestCopyOfARunningMemberIsRefused(t *testing.T) {
	members := startMembers(t, 3)
	tell(t, members[0], "order", "production")
	for i, original := range members[:long.Or(3, 1)] {
		for _, knowsAddress := range long.Or([]bool{true, false}, []bool{true}) {
			clone := newMember(t, nil)
			snapshotVolume(t, original, clone.dir)
			if clone.port = freePort(t); !knowsAddress { // as in a directory of 0.7.0: the meta group's leader must refuse it
				if err := os.Remove(filepath.Join(clone.dir, "node.json-address")); err != nil {
					t.Fatal(err)
				}
			}
			if said := clone.refusedLater(); !strings.Contains(said, "is already running at") {
				t.Errorf("the copy of node %d has exited with:\n%s", i, said)
			}
		}
	}
	for _, m := range members {
		knows(t, m, "order", "production")
	}

	// The same copy may take the place of a node that has stopped.
	moved := newMember(t, nil)
	members[2].terminate()
	if err := os.CopyFS(moved.dir, os.DirFS(members[2].dir)); err != nil {
		t.Fatal(err)
	}
	moved.start()
	knows(t, moved, "order", "production")
}

func TestCopyOfASingleNodeStarts(t *testing.T) {
	original, clone := startMembers(t, 1)[0], newMember(t, nil)
	tell(t, original, "order", "production")
	snapshotVolume(t, original, clone.dir)
	clone.start()
	tell(t, clone, "order", "staging")
	knows(t, original, "order", "production")
}

func TestNewestOfRestoredVolumesExitsWithAdvice(t *testing.T) {
	long.Test(t, "waits for an election")
	members := startMembers(t, 3, failover)
	snapshots := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	snapshotVolume(t, members[0], snapshots[0])
	snapshotVolume(t, members[1], snapshots[1])
	for range 10 {
		tell(t, members[0], "order", "between the snapshots")
	}
	settle(t, members[0], 3)
	knows(t, members[2], "order", "between the snapshots")
	if err := clientOf(t, members[2]).Save(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	snapshotVolume(t, members[2], snapshots[2])
	for i, m := range members {
		m.kill()
		if err := errors.Join(os.RemoveAll(m.dir), os.CopyFS(m.dir, os.DirFS(snapshots[i]))); err != nil {
			t.Fatal(err)
		}
	}
	members[0].start()
	members[1].start()
	tell(t, members[0], "order", "after the restore")
	if said := members[2].refusedLater(); !strings.Contains(said, "restored from older volume snapshots") {
		t.Errorf("the node has exited with:\n%s", said)
	}
	knows(t, members[1], "order", "after the restore")
}
