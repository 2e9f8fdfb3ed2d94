package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// keptBackups maps the backups that earlier releases wrote to their DEBUG DIGEST. Each format has one, from a cluster of two shards, and
// their files never change. The one of format 2 is encrypted.
var keptBackups = map[string]string{
	"format1": "d7f35431f6d7da357c1323d8e65c8e108390cd9c",
	"format2": "53ecd6f2c5e6cf944d5e69a26ebd2b50d6820620",
	// Its shards were written to during the backup, so it includes their logs up to a restore point.
	"format2-marked": "cf029916c2d25075d415a8053be33d743f94ee36",
	// It has a key of each kind, a function and a user.
	"format2-kinds": "41f1de458fad89a43d695f9208daa2d82d41937e",
}

// privateKey is the file that decrypts the test backups.
var privateKey = filepath.Join("..", "backup", "testdata", "keys", "ours.txt")

// kept returns the objects of one of keptBackups.
func kept(t *testing.T, format string) map[string][]byte {
	t.Helper()
	objects, root := map[string][]byte{}, filepath.Join("..", "backup", "testdata", format)
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err == nil {
			objects[filepath.ToSlash(name)], err = os.ReadFile(path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return objects
}

// restore restores the newest backup of a bucket.
func restore(t *testing.T, b backup.Bucket, dir string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), servertest.Timeout)
	defer cancel()
	c, options := planRestore(t, b, dir)
	return recovery.Restore(ctx, c, options, slog.New(slog.DiscardHandler))
}

// planRestore plans the restore of the newest state in a bucket into dir.
func planRestore(t *testing.T, b backup.Bucket, dir string) (*config.Config, recovery.RestoreOptions) {
	t.Helper()
	ctx := t.Context()
	location, err := backup.Open(ctx, b)
	if err == nil {
		err = location.Unlock(privateKey)
	}
	if err != nil {
		t.Fatal(err)
	}
	history, err := location.History(ctx, "", "")
	if err != nil {
		t.Fatal(err)
	}
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--log-segment-size", "4mb"}})
	if err != nil {
		t.Fatal(err)
	}
	plan, err := recovery.PlanRestore(ctx, c, history, backup.Target{})
	if err != nil {
		t.Fatal(err)
	}
	return c, recovery.RestoreOptions{Plan: plan, Out: io.Discard}
}

// holds starts a server twice on a restored directory, and checks its digest each time.
func holds(t *testing.T, dir, digest string) {
	t.Helper()
	for range 2 {
		s := start(t, "dir "+dir, "cluster-enabled yes", "enable-debug-command yes")
		c := s.dial()
		c.Must("DEBUG DIGEST", "+"+digest+"\r\n")
		c.Must("SET after restore", "+OK\r\n")
		c.Must("DEL after", ":1\r\n")
		s.end(false)
	}
}

// refuses checks that no server starts on a directory whose restore is incomplete.
func refuses(t *testing.T, dir string) {
	t.Helper()
	if _, err := tryStart(t, "dir "+dir, "cluster-enabled yes"); err == nil || !strings.Contains(err.Error(), "larder restore") {
		t.Fatalf("starting on an incomplete restore: got %v, want an error that names larder restore", err)
	}
}

// TestBackupsOfReleases checks that a backup in each released format restores completely, including functions, consumer groups and
// users, and that a restore never overwrites existing data.
func TestBackupsOfReleases(t *testing.T) {
	t.Parallel()
	for format, digest := range keptBackups {
		t.Run(format, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "above", "data")
			if err := os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700); err != nil { // as on a new volume
				t.Fatal(err)
			}
			if err := restore(t, backup.OpenFolder(vfs.Default, filepath.Join("..", "backup", "testdata", format)), dir); err != nil {
				t.Fatal(err)
			}
			holds(t, dir, digest)
			if err := restore(t, buckettest.Of(kept(t, format)), dir); !errors.Is(err, recovery.ErrNotEmpty) {
				t.Fatalf("restored over data: %v", err)
			}
			if format == "format2-kinds" { // data that the digest does not cover
				s := start(t, "dir "+dir, "cluster-enabled yes")
				c := s.dial()
				c.Must("FCALL add 0 1 2", ":3\r\n")
				c.Must("XACK stream readers 1-1", ":1\r\n")
				c.Must("AUTH reader secret", "+OK\r\n")
				s.end(false)
			}
		})
	}
}

// TestInterruptedRestoreCanBeRepeated interrupts a restore at every operation on the bucket, by an outage and by a crash. No server may
// start on the remains, and a second restore must complete.
func TestInterruptedRestoreCanBeRepeated(t *testing.T) {
	t.Parallel()
	objects, digest := kept(t, "format1"), keptBackups["format1"]
	counting := buckettest.Of(objects)
	planRestore(t, counting, filepath.Join(t.TempDir(), "data"))
	lookups := counting.Count() // operations that find the backup
	for n := lookups; ; n += long.Shrink(1, 5) {
		failed, crashed := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "data")
		fired := false
		b := buckettest.Of(objects)
		b.Fault = func(at int, _ string) buckettest.Fault {
			if at < n {
				return buckettest.None
			}
			if !fired { // the files that a crash at this point would leave
				if err := crashtest.CopyFolder(crashed, failed); err != nil {
					t.Error(err)
				}
			}
			fired = true
			return buckettest.Fails
		}
		err := restore(t, b, failed)
		if !fired {
			if err != nil || n == lookups {
				t.Fatalf("after %d operations: %v", n, err)
			}
			break
		}
		if !errors.Is(err, buckettest.ErrFault) {
			t.Fatalf("with the bucket failing from operation %d on: %v", n, err)
		}
		for _, dir := range []string{failed, crashed} {
			refuses(t, dir)
			if err := restore(t, buckettest.Of(objects), dir); err != nil {
				t.Fatalf("repeating a restore that was interrupted at operation %d: %v", n, err)
			}
			holds(t, dir, digest)
		}
	}
}

// TestRestoreOfDamage checks that restoring a damaged backup fails with the name of the damaged object, and leaves the directory empty
// for another restore.
func TestRestoreOfDamage(t *testing.T) {
	t.Parallel()
	objects := kept(t, "format1")
	for name, data := range objects {
		if !strings.Contains(name, "shard-2") {
			continue
		}
		data = bytes.Clone(data)
		data[len(data)/2] ^= 1
		damaged := buckettest.Of(objects)
		if err := damaged.Put(context.Background(), name, data, false); err != nil {
			t.Fatal(err)
		}
		dir := filepath.Join(t.TempDir(), "data")
		if err := restore(t, damaged, dir); !errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), name) {
			t.Fatalf("%s is damaged: %v", name, err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Fatalf("the directory still has %v, %v", left, err)
		}
		if err := restore(t, buckettest.Of(objects), dir); err != nil {
			t.Fatal(err)
		}
	}
}
