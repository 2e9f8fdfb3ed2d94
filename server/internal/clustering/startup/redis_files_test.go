package startup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/config"
)

func findIn(t *testing.T, dir, args string, names ...string) RedisFiles {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("data"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c, _, err := config.Load(config.Options{Args: append([]string{"--dir", dir}, strings.Fields(args)...), Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	return FindRedisFiles(c.Load())
}

const manifest = "appendonlydir/appendonly.aof.manifest"

func TestFindRedisFiles(t *testing.T) {
	for _, c := range []struct {
		args, files string
		state       Files
		current     string
	}{
		{"", "other.rdb appendonlydir/notes", NoFiles, ""},
		{"", "dump.rdb", Loadable, "dump.rdb"},
		{"--dbfilename other.rdb", "dump.rdb other.rdb", Loadable, "other.rdb"},
		{"--appendonly yes", "dump.rdb", Loadable, "dump.rdb"},
		{"", "appendonly.aof", Loadable, "appendonly.aof"},
		{"", "appendonly.aof " + manifest, Loadable, "appendonlydir"},
		{"--appendonly yes", "dump.rdb " + manifest, Loadable, "appendonlydir"},
		{"--appendonly no", "dump.rdb " + manifest, Ambiguous, ""},
		{"--appendonly no", "dump.rdb appendonly.aof", Ambiguous, ""},
		{"--appendonly no", "dump.rdb", Loadable, "dump.rdb"},
		{"", "dump.rdb " + manifest, Ambiguous, ""},
		{"--appendonly no", manifest, Ambiguous, ""},
	} {
		dir := t.TempDir()
		got := findIn(t, dir, c.args, strings.Fields(c.files)...)
		if got.State != c.state || strings.TrimPrefix(got.Current, dir+"/") != c.current {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestSetAsideOverwritesNothing(t *testing.T) {
	dir := t.TempDir()
	renamed, err := findIn(t, dir, "--appendonly yes", "dump.rdb", "dump.rdb.ignored", manifest).SetAside(true)
	if want := []string{"dump.rdb.ignored-2", "appendonlydir.imported"}; err != nil || !slices.Equal(renamed, want) {
		t.Errorf("got %v, %v, want %v", renamed, err, want)
	}
	if left := findIn(t, dir, ""); left.State != NoFiles {
		t.Errorf("got %+v afterwards, want no files", left)
	}
}
