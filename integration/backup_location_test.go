package integration

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

func awaitArchiveError(t *testing.T, s *nodes.Server, text string) {
	t.Helper()
	c := connect(t, s)
	eventually(t, "the archive reports "+text, func() bool { return strings.Contains(c.do(t, "INFO", "persistence"), text) })
}

func TestVanishedBackupLocationIsAnError(t *testing.T) {
	t.Parallel()
	share := filepath.Join(t.TempDir(), "share")
	location := filepath.Join(share, "larder")
	s := startLarder(t, "--backup-to", location, "--backup-log-interval", "1", "--backup-interval", "0")
	mustRunLarder(t, "backup", "now", "--addr", s.Addr())
	s.Terminate()
	if err := errors.Join(os.Rename(share, share+"-unmounted"), os.Mkdir(share, 0o700)); err != nil {
		t.Fatal(err)
	}
	s.Start()
	awaitArchiveError(t, s, "have vanished")
	if left, _ := os.ReadDir(share); len(left) > 0 {
		t.Errorf("the mount point has %v", left)
	}
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	mustRunLarder(t, "backup", "now", "--addr", s.Addr())
}

func TestCopyOfARunningNodeNeitherStopsNorReplacesIt(t *testing.T) {
	t.Parallel()
	t.Run("readable location", func(t *testing.T) { testCopyOfARunningNode(t, false) })
	t.Run("location that is unreadable at the start", func(t *testing.T) { testCopyOfARunningNode(t, true) })
}

func testCopyOfARunningNode(t *testing.T, isUnreadable bool) {
	location := filepath.Join(t.TempDir(), "backups")
	if fsutil.BirthTime(filepath.Dir(location)) == 0 {
		t.Skip("the file system has no birth times")
	}
	args := []string{"--backup-to", location, "--backup-interval", "0"}
	original, clone := startLarder(t, args...), newLarder(t, t.TempDir(), args...)
	mustSet(t, original, "owner", "production")
	mustRunLarder(t, "backup", "now", "--addr", original.Addr())
	snapshotVolume(t, original, clone.Dir)
	move := func(from, to string) {
		if !isUnreadable {
			return
		}
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	move(location, location+"-unmounted")
	clone.Start()
	move(location+"-unmounted", location)
	mustSet(t, clone, "owner", "staging")
	mustRunLarder(t, "backup", "now", "--addr", clone.Addr())

	original.Terminate()
	original.Start() // renews the claim without the wait of a minute
	mustRunLarder(t, "backup", "now", "--addr", original.Addr())
	wantContains(t, newLarder(t, t.TempDir(), "--restore-from", location).WantRefusal(), "several clusters")
	wantValue(t, startLarder(t, "--restore-from", location+"#"+clusterStatus(t, original).ClusterID), "owner", "production")
}

func TestEmptyNodeExitsIfBackupsCannotBeRead(t *testing.T) {
	t.Parallel()
	damaged := t.TempDir()
	if err := os.WriteFile(filepath.Join(damaged, "larder.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	for location, cause := range map[string]string{damaged: "is damaged", "s3://bucket?endpoint=http://127.0.0.1:1": "no credentials"} {
		s := newLarder(t, t.TempDir(), "--backup-to", location)
		s.Wrapper = []string{"env", "-i", "HOME=" + s.Dir} // without credentials, the server sends no request
		refusal := s.WantRefusal()
		wantContains(t, refusal, "backup-to cannot be checked")
		wantContains(t, refusal, cause)
	}
}
