package integration

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// snapshotVolume copies the data directory of a running server, as consistently as a volume snapshot.
func snapshotVolume(t *testing.T, s *nodes.Server, to string) {
	t.Helper()
	s.Signal(t, syscall.SIGSTOP)
	defer func() { _ = s.Cmd.Process.Signal(syscall.SIGCONT) }()
	if out, err := exec.Command("cp", "-a", s.Dir+"/.", to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestCopyOfARunningMemberIsRefused(t *testing.T) {
	members := startMembers(t, 3)
	mustSet(t, members[0], "order", "production")
	for _, original := range members[:long.Or(3, 1)] {
		for _, hasAddressFile := range long.Or([]bool{true, false}, []bool{true}) {
			clone := newMember(t, nil)
			snapshotVolume(t, original, clone.Dir)
			if clone.Port = nodes.LocalPort(t); !hasAddressFile { // as in a directory of 0.7.0: the meta group's leader must refuse it
				if err := os.Remove(filepath.Join(clone.Dir, "node.json-address")); err != nil {
					t.Fatal(err)
				}
			}
			wantContains(t, clone.WantFailure(), "is already running at")
		}
	}
	for _, m := range members {
		wantValue(t, m, "order", "production")
	}

	// The same copy may replace a node that has stopped.
	moved := newMember(t, nil)
	members[2].Terminate()
	if err := os.CopyFS(moved.Dir, os.DirFS(members[2].Dir)); err != nil {
		t.Fatal(err)
	}
	moved.Start()
	wantValue(t, moved, "order", "production")
}

func TestCopyOfASingleNodeStarts(t *testing.T) {
	original, clone := startMembers(t, 1)[0], newMember(t, nil)
	mustSet(t, original, "order", "production")
	snapshotVolume(t, original, clone.Dir)
	clone.Start()
	mustSet(t, clone, "order", "staging")
	wantValue(t, original, "order", "production")
}

func TestNewestOfRestoredVolumesExitsWithAdvice(t *testing.T) {
	long.Test(t, "waits for an election")
	members := startMembers(t, 3, failover)
	snapshots := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	snapshotVolume(t, members[0], snapshots[0])
	snapshotVolume(t, members[1], snapshots[1])
	for range 10 {
		mustSet(t, members[0], "order", "between the snapshots")
	}
	awaitSettled(t, members[0], 3)
	wantValue(t, members[2], "order", "between the snapshots")
	if err := newClient(t, members[2]).Save(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	snapshotVolume(t, members[2], snapshots[2])
	for i, m := range members {
		m.Kill()
		if err := errors.Join(os.RemoveAll(m.Dir), os.CopyFS(m.Dir, os.DirFS(snapshots[i]))); err != nil {
			t.Fatal(err)
		}
	}
	members[0].Start()
	members[1].Start()
	mustSet(t, members[0], "order", "after the restore")
	wantContains(t, members[2].WantFailure(), "restored from older volume snapshots")
	wantValue(t, members[1], "order", "after the restore")
}
