package integration

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/datadir"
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

// The copies name each other in cluster-join, like the nodes of a cluster that has moved.
func TestCopiesOfAllVolumesAreRefused(t *testing.T) {
	members := startMembers(t, 3)
	mustSet(t, members[0], "order", "production")
	var clones []*nodes.Server
	for _, original := range members {
		clone := newMember(t, nil)
		snapshotVolume(t, original, clone.Dir)
		clone.Port = nodes.LocalPort(t)
		clones = append(clones, clone)
	}
	for _, clone := range clones {
		clone.Directives = append(clone.Directives, "--cluster-join", strings.Join(addrsOf(clones), ","))
		clone.Launch()
	}
	for _, clone := range clones {
		if err := clone.Wait(t); err == nil {
			t.Error("a copy has exited without an error")
		}
		wantContains(t, clone.Output(), "is already running at")
	}
	for _, m := range members {
		wantValue(t, m, "order", "production")
	}
}

// wantRefusedCopy starts a server that must exit as a copy, and returns the directive that overrides the refusal.
func wantRefusedCopy(t *testing.T, s *nodes.Server, reason string) []string {
	t.Helper()
	out := s.WantFailure()
	ids := regexp.MustCompile(`cluster-accept-copy ([0-9a-f]{8})`).FindAllStringSubmatch(out, -1)
	if code := s.Cmd.ProcessState.ExitCode(); code != 78 || ids == nil || !strings.Contains(out, reason) { // see larder.service
		t.Fatalf("exit status %d, want 78, %q and an override:\n%s", code, reason, out)
	}
	return []string{"--cluster-accept-copy", ids[len(ids)-1][1]}
}

// awaitGeneration waits until the metadata of a node has a member with a generation.
func awaitGeneration(t *testing.T, s *nodes.Server, generation int64) {
	t.Helper()
	eventually(t, "the restart is counted", func() bool {
		return slices.ContainsFunc(clusterStatus(t, s).Nodes, func(n status.NodeReport) bool { return n.Generation == generation })
	})
}

func TestCopiesStayOutWhileTheOriginalRestarts(t *testing.T) {
	members := startMembers(t, 3)
	mustSet(t, members[0], "order", "production")
	original, refused, outdated := members[2], newMember(t, nil), newMember(t, nil)
	for _, clone := range []*nodes.Server{refused, outdated} {
		snapshotVolume(t, original, clone.Dir)
		clone.Port = nodes.LocalPort(t)
	}
	refused.Directives = append(refused.Directives, wantRefusedCopy(t, refused, "is already running at")...)
	wantRefusedCopy(t, refused, "is already running at") // which also invalidates the override
	original.Terminate()
	wantRefusedCopy(t, refused, "an earlier start was refused")
	original.Start()
	awaitGeneration(t, members[0], 1)
	original.Terminate()
	outdated.Directives = append(outdated.Directives, wantRefusedCopy(t, outdated, "an outdated copy")...)
	if !long.Or(true, false) {
		return
	}

	outdated.Start()
	awaitGeneration(t, members[0], 2)
	wantValue(t, outdated, "order", "production")
	outdated.Terminate()
	wantRefusedCopy(t, original, "an outdated copy")

	// A refused copy can still become a cluster of its own.
	if out, err := exec.Command(larderProgram, "cluster", "recover", "--clone", "--dir", refused.Dir, "--accept-data-loss").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	refused.Start()
	mustSet(t, refused, "order", "staging")
	wantValue(t, members[0], "order", "production")
}

// The last node needs only its saved addresses. Without those, as after a release that saves none, it needs cluster-join.
func TestAllNodesMoveToNewAddresses(t *testing.T) {
	long.Test(t, "restarts each node twice")
	members := startMembers(t, 3, failover)
	mustSet(t, members[0], "order", "paid")
	for _, hasAddresses := range []bool{true, false} {
		for i, old := range members {
			old.Kill()
			members[i] = newMember(t, nil, failover)
			if i == 2 && !hasAddresses {
				members[i] = newMember(t, members[0], failover)
				if err := os.WriteFile(filepath.Join(old.Dir, "node.json-member"), []byte("damaged"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			members[i].Dir = old.Dir
			members[i].Start()
			eventually(t, "the node serves at its new address", func() bool { return newClient(t, members[i]).Get(t.Context(), "order").Val() == "paid" })
			awaitSettled(t, members[i], 3)
		}
	}
}

// An outdated copy gets no chance when its original and another node exchange their addresses.
func TestNodesExchangeAddressesBesideAnOutdatedCopy(t *testing.T) {
	long.Test(t, "restarts nodes without a quorum")
	members := startMembers(t, 3, failover)
	outdated := newMember(t, members[2], failover)
	snapshotVolume(t, members[0], outdated.Dir)
	outdated.Port = nodes.LocalPort(t)
	members[0].Terminate()
	members[0].Start()
	awaitGeneration(t, members[2], 1)
	mustSet(t, members[0], "order", "paid")

	members[0].Kill()
	members[1].Kill()
	wantRefusedCopy(t, outdated, "an outdated copy")
	members[0].Dir, members[1].Dir = members[1].Dir, members[0].Dir
	members[0].Start()
	members[1].Start()
	awaitSettled(t, members[2], 3)
	for _, m := range members {
		wantValue(t, m, "order", "paid")
	}
}

func TestCopyOfASingleNodeStarts(t *testing.T) {
	original, clone := startMembers(t, 1)[0], newMember(t, nil)
	mustSet(t, original, "order", "production")
	snapshotVolume(t, original, clone.Dir)
	clone.Start()
	mustSet(t, clone, "order", "staging")
	wantValue(t, original, "order", "production")
}

// restoreFiles replaces the data directory of a stopped server with a copy of a snapshot.
func restoreFiles(t *testing.T, s *nodes.Server, snapshot string) {
	t.Helper()
	if err := errors.Join(os.RemoveAll(s.Dir), os.CopyFS(s.Dir, os.DirFS(snapshot))); err != nil {
		t.Fatal(err)
	}
}

// The third node is down from before the snapshot, so no running peer has a record that reveals the rollback.
func TestMemberWithRestoredFilesIsSuspect(t *testing.T) {
	long.Test(t, "waits for elections")
	members := startMembers(t, 3, failover)
	if fsutil.BirthTime(members[0].Dir) == 0 {
		t.Skip("the file system has no birth times")
	}
	restored, lagging, snapshot := members[1], members[2], t.TempDir()
	lagging.Terminate()
	snapshotVolume(t, restored, snapshot)
	eventually(t, "a write is acknowledged", func() bool { return newClient(t, restored).Set(t.Context(), "payment", "received", 0).Err() == nil })
	members[0].Kill()
	restored.Kill()
	restoreFiles(t, restored, snapshot)
	restored.Launch()
	lagging.Launch()
	restored.AwaitOutput(t, "its data directory is a copy")
	lagging.AwaitOutput(t, "Ready to accept")
	if got := connect(t, lagging).do(t, "GET", "payment"); got[0] != '-' {
		t.Errorf("the nodes that lack the write reply %q", got)
	}
	members[0].Start()
	eventually(t, "the write is served", func() bool { return newClient(t, lagging).Get(t.Context(), "payment").Val() == "received" })
	if datadir.IsCopy(restored.Dir) {
		t.Error("the next start would be suspect again")
	}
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
		restoreFiles(t, m, snapshots[i])
		if err := datadir.MarkOriginal(m.Dir); err != nil { // a snapshot of the volume preserves birth times
			t.Fatal(err)
		}
	}
	members[0].Start()
	members[1].Start()
	mustSet(t, members[0], "order", "after the restore")
	wantContains(t, members[2].WantFailure(), "restored from older volume snapshots")
	wantValue(t, members[1], "order", "after the restore")
}
