package startup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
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

func TestFindClusterPeer(t *testing.T) {
	const own = "aa 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-100\nvars currentEpoch 2 lastVoteEpoch 0\n"
	for text, want := range map[string]string{
		own: "",
		own + "bb 10.0.0.2:6379@16379,,shard-id=cc master - 0 0 2 connected 101-16383\n": "10.0.0.2:6379",
		"bb 10.0.0.3:6380@16380 slave aa 0 0 1 connected\n" + own:                        "10.0.0.3:6380",
		"this file has many words, but none about any nodes\n":                           "",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "nodes-6379.conf"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := findIn(t, dir, "--cluster-config-file nodes-6379.conf").ClusterPeer; got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestFilesAreOldUntilTheyAreWritten(t *testing.T) {
	dir := t.TempDir()
	files := findIn(t, dir, "", manifest)
	imported, now := Database{Imported: files.Versions()}, time.Now()
	longAgo := now.Add(-2 * time.Hour)
	for _, c := range []struct {
		name string
		db   Database
		want Age
	}{
		{"without a database", Database{}, MayBeNewer},
		{"after an import", imported, Older},
		{"beside a later database", Database{Created: now.Add(time.Hour)}, OlderIfUsed},
	} {
		if got := files.Age(c.db); got != c.want {
			t.Errorf("%s: got the age %d, want %d", c.name, got, c.want)
		}
	}
	if findIn(t, dir, "", "appendonlydir/appendonly.aof.2.incr.aof").Age(imported) != MayBeNewer {
		t.Error("the files count as old after Redis has added one")
	}
	files = findIn(t, t.TempDir(), "", "dump.rdb")
	if err := os.Chtimes(files.Current, longAgo, longAgo); err != nil {
		t.Fatal(err)
	}
	if files.Age(Database{Created: now.Add(-time.Hour)}) != MayBeNewer {
		t.Error("a file counts as old after cp -p has put it beside a database")
	}
}

func TestOnlyAnOwnExportIsKnownToBeOld(t *testing.T) {
	for cluster, want := range map[string]Age{"own": Older, "other": MayBeNewer, "": MayBeOwn} {
		var export bytes.Buffer
		w, dir := rdb.NewFileWriter(&export, rdb.FileVersion), t.TempDir()
		if err := errors.Join(w.Origin("1.0.0", cluster), w.Close(), os.WriteFile(filepath.Join(dir, "dump.rdb"), export.Bytes(), 0o600)); err != nil {
			t.Fatal(err)
		}
		if got := findIn(t, dir, "").Age(Database{Cluster: "own"}); got != want {
			t.Errorf("an export of cluster %q: got the age %d, want %d", cluster, got, want)
		}
		if got := findIn(t, dir, "").Age(Database{Cluster: "new", NamesExports: true}); got != MayBeNewer {
			t.Errorf("an export of cluster %q beside a new database: got the age %d, want %d", cluster, got, MayBeNewer)
		}
	}
}

func TestOldFilesAreNewInTheirPlace(t *testing.T) {
	for _, c := range []struct {
		name, file string
		put        func(from, to string) error
	}{
		{"appendonlydir", manifest, os.Rename},
		{"appendonlydir", manifest, os.Symlink},
		{"dump.rdb", "dump.rdb", os.Symlink},
	} {
		from, dir := t.TempDir(), t.TempDir()
		old := findIn(t, from, "", c.file)
		db := Database{Created: time.Now().Add(time.Millisecond)}
		// The file system's clock may be coarse.
		for probe := t.TempDir(); isUnchangedSince(probe, db.Created); time.Sleep(time.Millisecond) {
			if err := os.Chtimes(probe, db.Created, db.Created); err != nil {
				t.Fatal(err)
			}
		}
		if got := old.Age(db); got != OlderIfUsed {
			t.Errorf("%s in its old place: got the age %d, want %d", c.name, got, OlderIfUsed)
		}
		if err := c.put(filepath.Join(from, c.name), filepath.Join(dir, c.name)); err != nil {
			t.Fatal(err)
		}
		if files := findIn(t, dir, ""); files.State != Loadable || files.Age(db) != MayBeNewer {
			t.Errorf("%s in its new place: got %+v with the age %d, want %d", c.name, files, files.Age(db), MayBeNewer)
		}
	}
}

// A loop of links is unreadable for root too.
func TestUnreadableFilesAreNotAbsent(t *testing.T) {
	for _, name := range []string{"dump.rdb", "appendonly.aof", "appendonlydir", "nodes.conf"} {
		dir := t.TempDir()
		if err := os.Symlink(name, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
		if got := findIn(t, dir, ""); got.State != Inaccessible || !strings.Contains(fmt.Sprint(got.Err), name) {
			t.Errorf("%s: got %+v, want Inaccessible and an error with the name", name, got)
		}
	}
}

// A Redis in another PID namespace shows only by its open file.
func TestOpenLogIsInUse(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs leases")
	}
	const incremental = "appendonlydir/appendonly.aof.1.incr.aof"
	dir := t.TempDir()
	findIn(t, dir, "", manifest, incremental)
	for flag, want := range map[int]Files{os.O_RDONLY: Loadable, os.O_WRONLY: InUse} {
		f, err := os.OpenFile(filepath.Join(dir, incremental), flag, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := findIn(t, dir, "").State; got != want {
			t.Errorf("open with the flag %d: got the state %d, want %d", flag, got, want)
		}
		f.Close()
	}
}
