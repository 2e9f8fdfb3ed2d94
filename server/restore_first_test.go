package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestRestoreFrom has a server begin with a backup. It never starts without: neither empty, nor on half a restore.
func TestRestoreFrom(t *testing.T) {
	const format = "format1"
	place, dir := filepath.Join(t.TempDir(), "place"), t.TempDir()
	for _, name := range []string{"larder.log", "larder.conf"} { // what a server has in its folder before it has data
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	directives := []string{"dir " + dir, "cluster-enabled yes", "enable-debug-command yes", "restore-from " + place}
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
	if err := os.CopyFS(place, os.DirFS(filepath.Join("..", "backup", "testdata", format))); err != nil {
		t.Fatal(err)
	}
	fails("cluster-enabled yes", "dir "+dir, "restore-from "+place)
	fails("there is no such backup", "dir "+dir, "restore-from "+place+"#0123")
	parts, err := filepath.Glob(filepath.Join(place, "*", "backups", "*", "shard-2", "*.part"))
	if err != nil || len(parts) == 0 {
		t.Fatal(parts, err)
	}
	whole, err := os.ReadFile(parts[0])
	if err != nil {
		t.Fatal(err)
	}
	damaged := append([]byte(nil), whole...)
	damaged[len(damaged)/2] ^= 1
	if err := os.WriteFile(parts[0], damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	fails("was not restored", directives...)
	if err := os.WriteFile(parts[0], whole, 0o600); err != nil {
		t.Fatal(err)
	}
	s := start(t, directives...)
	c := s.dial()
	c.Must("DEBUG DIGEST", "+"+keptBackups[format]+"\r\n")
	c.Must("SET later data", "+OK\r\n")
	s.end(false)
	if err := os.RemoveAll(place); err != nil {
		t.Fatal(err)
	}
	start(t, directives...).dial().Must("GET later", "$4\r\ndata\r\n")
}
