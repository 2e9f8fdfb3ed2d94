package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestRestoreFromFollowsSuccessors checks that restore-from picks the newest backup along a chain of clusters that were restored from
// each other, and needs an explicit choice if the original cluster outlived its successor.
func TestRestoreFromFollowsSuccessors(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	location := filepath.Join(t.TempDir(), "place")
	// generation restores a cluster, checks and changes its data, backs it up, and stops it. It returns the cluster's ID.
	generation := func(restoreFrom, want, value string) string {
		t.Helper()
		ts := start(t, `restore-from "`+restoreFrom+`"`, "enable-protected-configs yes", "backup-log-interval 0")
		defer ts.end(false)
		c, id := ts.dial(), ts.host.Node.Member.ID.Cluster
		c.Must("SET key "+value+" GET", want)
		if value != "unsaved" {
			c.Must("CONFIG SET backup-to "+location, "+OK\r\n")
			servertest.Eventually(t, "a backup is taken", func() bool {
				manifests, _ := filepath.Glob(filepath.Join(location, id, "backups", "*", "manifest.json"))
				// A node that stops while it stores the manifest deletes the backup again.
				return len(manifests) > 0 && !strings.Contains(c.Do("INFO", "persistence"), "backup_last_ok_age:-1")
			})
		}
		return id
	}
	first := generation("", "$-1\r\n", "first")
	generation(location, servertest.Bulk("first"), "second")
	generation(location, servertest.Bulk("second"), "third")
	generation(location, servertest.Bulk("third"), "unsaved")

	// A copy of the location has new modification times.
	claims, _ := filepath.Glob(filepath.Join(location, first, "writers", "*", "*"))
	later := time.Now().Add(time.Hour)
	if len(claims) == 0 || os.Chtimes(claims[len(claims)-1], later, later) != nil {
		t.Fatalf("cannot touch one of the claims %v", claims)
	}
	generation(location+"#"+first[:8], servertest.Bulk("third"), "unsaved")

	// If the first cluster has outlived the restore, its successor was only a trial.
	last := claims[len(claims)-1]
	if os.WriteFile(last, []byte(backup.DatedToken(later, "token")), 0o600) != nil || os.Chtimes(last, later, later) != nil {
		t.Fatalf("cannot renew one of the claims %v", claims)
	}
	if _, err := tryStart(t, "restore-from "+location); err == nil || !strings.Contains(err.Error(), "several clusters") {
		t.Errorf("got %v, want an error about several clusters", err)
	}
	generation(location+"#"+first[:8], servertest.Bulk("first"), "unsaved")
}
