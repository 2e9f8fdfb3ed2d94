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
	location := newUnreliableDir(t)
	s := newMember(t, nil, "--backup-to", location.path, "--backup-log-interval", "1", "--maxdisk", "64mb") // an eighth of maxdisk is for the log
	s.Start()
	backups := func() int {
		t.Helper()
		list, err := filepath.Glob(filepath.Join(location.path, "*", "backups", "*", "manifest.json"))
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	archived := func() bool {
		out := replyText(t, s, "INFO", "persistence")
		return strings.Contains(out, "backup_log_behind_seconds:0\r\n") && strings.Contains(out, "backup_log_last_error:\r\n")
	}
	eventually(t, "the first backup is complete", func() bool { return backups() == 1 })
	mustSet(t, s, "greeting", "hello")
	s.Kill() // otherwise the whole log is retained for minutes after a backup
	s.Start()
	eventually(t, "the log is archived", archived)
	location.setReachable(false)
	c := newClient(t, s)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 100_000)
	for range 5 {
		for range 60 {
			_, _ = random.Read(value)
			if err := c.Set(context.Background(), "filler", value, 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
		connect(t, s).save(t)
	}
	location.setReachable(true)
	eventually(t, "archiving resumes", archived)
	eventually(t, "there is a backup after the gap", func() bool { return backups() == 2 })
	mustSet(t, s, "greeting", "again")
	restored := newMember(t, nil)
	eventually(t, "the last write can be restored", func() bool {
		return archived() && strings.Contains(mustRunLarder(t, "restore", location.path, "--dir", restored.Dir, "--dry-run"), " of log in ")
	})
	mustRunLarder(t, "restore", location.path, "--dir", restored.Dir)
	restored.Start()
	wantValue(t, restored, "greeting", "again")
	if n := backups(); n != 2 {
		t.Errorf("%d backups were taken, want 2", n)
	}
}
