package integration

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// locationSize returns the bytes of all files in a backup location.
func locationSize(t *testing.T, location string) (size int64) {
	t.Helper()
	err := filepath.WalkDir(location, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		if info, err := e.Info(); err == nil { // a temporary file may be gone
			size += info.Size()
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return size
}

// connectTo is connect for a database.
func connectTo(t *testing.T, s *nodes.Server, db int) *respConn {
	t.Helper()
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "SELECT", strconv.Itoa(db))
	return conn
}

func TestCacheWithoutBackupAddsLittleToTheLocation(t *testing.T) {
	long.Test(t, "writes 200 MB")
	t.Parallel()
	const writes, valueSize, cacheKeys = 20_000, 10_000, 5_000
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1", "--appendfsync", "everysec")
	s.Start()
	cache, queue := connect(t, s), connectTo(t, s, 1)
	cache.want(t, "+OK\r\n", "DB.CONFIG", "0", "MAXBYTES", "10mb", "POLICY", "allkeys-lru", "BACKUP", "no")
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	before := locationSize(t, location)

	random := incompressibleText(1, 1<<23+valueSize)
	for i := range writes {
		offset := i * valueSize % (1 << 23)
		cache.want(t, "+OK\r\n", "SET", "page:"+strconv.Itoa(i%cacheKeys), random[offset:offset+valueSize])
		if i%100 == 0 {
			queue.do(t, "RPUSH", "jobs", strconv.Itoa(i))
		}
	}
	mustRunLarder(t, "backup", "mark", "written", "--addr", s.Addr())
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	added := locationSize(t, location) - before
	t.Logf("the writes and a backup have added %d bytes", added)
	if added >= 1e6 {
		t.Errorf("got %d more bytes at the location, want less than 1 MB", added)
	}

	const omitted = "the keys of database 0 are omitted"
	wantContains(t, mustRunLarder(t, "backup", "list", "--from", location), omitted)
	wantContains(t, mustRunLarder(t, "backup", "check", "--from", location, "--read", "--restore", "--scratch", t.TempDir()), omitted)
	for _, target := range [][]string{{"--mark", "written"}, nil} { // from the log, and from the last backup
		dir := t.TempDir()
		restore := append([]string{"restore", location, "--dir", dir}, target...)
		wantContains(t, mustRunLarder(t, append(restore, "--dry-run")...), omitted)
		wantContains(t, mustRunLarder(t, restore...), omitted)
		restored := startLarderIn(t, dir)
		connect(t, restored).want(t, ":0\r\n", "DBSIZE")
		connect(t, restored).want(t, cache.do(t, "DB.CONFIG", "0"), "DB.CONFIG", "0")
		connectTo(t, restored, 1).want(t, queue.do(t, "LRANGE", "jobs", "0", "-1"), "LRANGE", "jobs", "0", "-1")
	}
}

// The node's log has an increment of a counter that the backup lacks. Replaying it would yield a value that never existed.
func TestRepairTakesNoKeysFromABackupThatOmitsThem(t *testing.T) {
	long.Test(t, "starts a server several times")
	t.Parallel()
	s, backups := startLarder(t), t.TempDir()
	conn := connect(t, s)
	conn.want(t, "+OK\r\n", "DB.CONFIG", "0", "BACKUP", "no")
	conn.want(t, "+OK\r\n", "SET", "counter", "10")
	conn.save(t)
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", backups)
	conn.want(t, ":11\r\n", "INCR", "counter")
	s.Kill()
	for _, path := range damage.Files(vfs.Default, filepath.Join(s.Dir, "shard-2"), "MANIFEST-*", "*.manifest.copy") {
		if err := os.Truncate(path, 10); err != nil {
			t.Fatal(err)
		}
	}
	runRepair(t, s, false, "--from "+backups, "BACKUP no", "--drop-lost")
	runRepair(t, s, true, "--drop-lost --from "+backups, "rebuilt without keys")
	s.Start()
	connect(t, s).want(t, ":0\r\n", "DBSIZE")
	connect(t, s).want(t, ":1\r\n", "INCR", "counter")
}
