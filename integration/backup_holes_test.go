package integration

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// The backup location is unreachable for longer than the node retains its log. When it returns, the node takes a new backup automatically,
// and later writes can be restored.
func TestGapInArchivedLogTriggersBackup(t *testing.T) {
	long.Test(t, "writes more than the node retains of its log")
	location := newComingAndGoing(t)
	s := newMember(t, nil, "--backup-to", location.path, "--backup-log-interval", "1", "--maxdisk", "64mb") // an eighth of maxdisk is for the log
	s.start()
	backups := func() int {
		t.Helper()
		list, err := filepath.Glob(filepath.Join(location.path, "*", "backups", "*", "manifest.json"))
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	stored := func() bool {
		out := asked(t, s, "INFO", "persistence")
		return strings.Contains(out, "backup_log_behind_seconds:0\r\n") && strings.Contains(out, "backup_log_last_error:\r\n")
	}
	eventually(t, "the first backup is complete", func() bool { return backups() == 1 })
	tell(t, s, "greeting", "hello")
	s.kill() // otherwise the whole log is retained for minutes after a backup
	s.restart()
	eventually(t, "the log is archived", stored)
	location.is(".away")
	c := clientOf(t, s)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 100_000)
	for range 5 {
		for range 60 {
			_, _ = random.Read(value)
			if err := c.Set(context.Background(), "much", value, 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
		connect(t, s).save(t)
	}
	location.is(".there")
	eventually(t, "archiving resumes", stored)
	eventually(t, "there is a backup after the gap", func() bool { return backups() == 2 })
	tell(t, s, "greeting", "again")
	restored := newMember(t, nil)
	eventually(t, "the last write can be restored", func() bool {
		return stored() && strings.Contains(larderSays(t, "restore", location.path, "--dir", restored.dir, "--dry-run"), "objects")
	})
	larderSays(t, "restore", location.path, "--dir", restored.dir)
	restored.start()
	knows(t, restored, "greeting", "again")
	if n := backups(); n != 2 {
		t.Errorf("%d backups were taken, want 2", n)
	}
}
