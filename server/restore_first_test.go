package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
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
