package server

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestBackupsAndArchivedLogAreEncrypted checks that with backup-encrypt-to, all backup parts and log chunks are encrypted, and that a
// restore succeeds only with the private key.
func TestBackupsAndArchivedLogAreEncrypted(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	text, err := os.ReadFile(privateKey)
	if err != nil {
		t.Fatal(err)
	}
	found, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	location := filepath.Join(t.TempDir(), "place")
	s := start(t, "backup-log-interval 1", "enable-protected-configs yes")
	c := s.dial()
	c.Must("SET key value", "+OK\r\n")
	c.Must("CONFIG SET backup-encrypt-to "+found[0].(*age.X25519Identity).Recipient().String()+" backup-to "+location, "+OK\r\n")
	kinds := func() map[string]int {
		kinds := map[string]int{}
		err := filepath.WalkDir(location, func(path string, e fs.DirEntry, err error) error {
			kind := filepath.Ext(path)
			if err != nil || e.IsDir() || kind != ".part" && kind != ".log" {
				return nil // temporary files may vanish
			}
			object, err := os.ReadFile(path)
			if errors.Is(err, fs.ErrNotExist) { // a longer log chunk has replaced it
				return nil
			}
			if err == nil && !bytes.HasPrefix(object, []byte("age-encryption.org/v1\n")) {
				t.Errorf("%s is not encrypted", path)
			}
			kinds[kind]++
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return kinds
	}
	servertest.Eventually(t, "a backup and a log chunk exist", func() bool {
		info := infoFields(c.Do("INFO", "persistence"))
		c.Must("SET later x", "+OK\r\n")
		return info["backup_last_ok_age"] != "-1" && kinds()[".log"] > 0
	})
	if kinds()[".part"] == 0 {
		t.Error("the backup has no parts")
	}
	s.end(false)
	t.Setenv(backup.IdentityVariable, "")
	if _, err := tryStart(t, "restore-from "+location); err == nil || !strings.Contains(err.Error(), "it is encrypted") {
		t.Errorf("without the private key: %v", err)
	}
	t.Setenv(backup.IdentityVariable, privateKey)
	start(t, "restore-from "+location).dial().Must("GET key", "$5\r\nvalue\r\n")
}
