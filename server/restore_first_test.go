package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestRestoreFrom checks that a server with restore-from starts with the backup's data, and fails rather than starting empty or half
// restored if the backup is missing, damaged or incompatible. Later starts keep their own data.
func TestRestoreFrom(t *testing.T) {
	const format = "format1"
	location, dir := filepath.Join(t.TempDir(), "place"), t.TempDir()
	for _, name := range []string{"larder.log", "larder.conf"} { // files that may exist before the first start
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	directives := []string{"dir " + dir, "cluster-enabled yes", "enable-debug-command yes", "restore-from " + location}
	fails := func(want string, directives ...string) {
		t.Helper()
		for range 2 {
			if _, err := tryStart(t, directives...); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("wanted %q, got %v", want, err)
			}
		}
		if _, err := os.Stat(filepath.Join(dir, "larder.conf")); err != nil {
			t.Fatal(err)
		}
	}
	fails("larder.json is missing", directives...)
	if err := os.CopyFS(location, os.DirFS(filepath.Join("..", "backup", "testdata", format))); err != nil {
		t.Fatal(err)
	}
	fails("there is no such backup", "dir "+dir, "restore-from "+location+"#0123")
	parts, err := filepath.Glob(filepath.Join(location, "*", "backups", "*", "shard-2", "*.part"))
	if err != nil || len(parts) == 0 {
		t.Fatal(parts, err)
	}
	intact, err := os.ReadFile(parts[0])
	if err != nil {
		t.Fatal(err)
	}
	damaged := append([]byte(nil), intact...)
	damaged[len(damaged)/2] ^= 1
	if err := os.WriteFile(parts[0], damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	fails("was not restored", directives...)
	if err := os.WriteFile(parts[0], intact, 0o600); err != nil {
		t.Fatal(err)
	}
	s := start(t, directives...)
	c := s.dial()
	c.Must("DEBUG DIGEST", "+"+keptBackups[format]+"\r\n")
	plain := start(t, "dir "+t.TempDir(), "restore-from "+location) // the backup has several shards
	plain.dial().Must("DBSIZE", c.Do("DBSIZE"))
	plain.end(false)
	c.Must("SET later data", "+OK\r\n")
	s.end(false)
	if err := os.RemoveAll(location); err != nil {
		t.Fatal(err)
	}
	start(t, directives...).dial().Must("GET later", "$4\r\ndata\r\n")
}

// A start that is refused because of backups names restore-from as its remedy, and must leave nothing that prevents a restore.
func TestRestoreAfterARefusedStart(t *testing.T) {
	t.Parallel()
	const format = "format1"
	location := filepath.Join(t.TempDir(), "place")
	if err := os.CopyFS(location, os.DirFS(filepath.Join("..", "backup", "testdata", format))); err != nil {
		t.Fatal(err)
	}
	refusedDir := func() string {
		dir := t.TempDir()
		if _, err := tryStart(t, "dir "+dir, "backup-to "+location); err == nil || !strings.Contains(err.Error(), "set restore-from") {
			t.Fatalf("got %v, want an error that names restore-from", err)
		}
		return dir
	}
	s := start(t, "dir "+refusedDir(), "restore-from "+location, "enable-debug-command yes")
	s.dial().Must("DEBUG DIGEST", "+"+keptBackups[format]+"\r\n")

	dir := refusedDir()
	if err := restore(t, buckettest.Of(kept(t, format)), dir); err != nil {
		t.Fatal(err)
	}
	holds(t, dir, keptBackups[format])
}
