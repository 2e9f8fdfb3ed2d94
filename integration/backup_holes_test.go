package integration

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// TestHoleInTheLogHeals: the place is away for longer than a node keeps its log. Once it is there again, a backup is taken without anybody
// asking for it, and what came since can be restored.
func TestHoleInTheLogHeals(t *testing.T) {
	long.Test(t, "waits until more is written than a node keeps of its log")
	place := newComingAndGoing(t)
	s := newMember(t, nil, "--backup-to", place.path, "--backup-log-interval", "1", "--maxdisk", "64mb") // an eighth of which is for the log
	s.start()
	backups := func() int {
		t.Helper()
		list, err := filepath.Glob(filepath.Join(place.path, "*", "backups", "*", "manifest.json"))
		if err != nil {
			t.Fatal(err)
		}
		return len(list)
	}
	stored := func() bool {
		said := asked(t, s, "INFO", "persistence")
		return strings.Contains(said, "backup_log_behind_seconds:0\r\n") && strings.Contains(said, "backup_log_last_error:\r\n")
	}
	eventually(t, "there is a first backup", func() bool { return backups() == 1 })
	tell(t, s, "greeting", "hello")
	s.kill() // for minutes after a backup, all of the log is kept
	s.restart()
	eventually(t, "the log is stored", stored)
	place.is(".away")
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
	place.is(".there")
	eventually(t, "the log goes on", stored)
	eventually(t, "there is a backup after the hole", func() bool { return backups() == 2 })
	tell(t, s, "greeting", "again")
	restored := newMember(t, nil)
	eventually(t, "the last write can be restored", func() bool {
		return stored() && strings.Contains(larderSays(t, "restore", place.path, "--dir", restored.dir, "--dry-run"), "objects")
	})
	larderSays(t, "restore", place.path, "--dir", restored.dir)
	restored.start()
	knows(t, restored, "greeting", "again")
	if n := backups(); n != 2 {
		t.Errorf("%d backups were taken", n)
	}
}
