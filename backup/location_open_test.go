package backup_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// lateVisibleBucket reports the first object that is read as missing.
type lateVisibleBucket struct {
	*buckettest.Memory
	read bool
}

func (b *lateVisibleBucket) Get(ctx context.Context, name string) ([]byte, error) {
	if !b.read {
		b.read = true
		return nil, fmt.Errorf("%s: %w", name, backup.ErrNotFound)
	}
	return b.Memory.Get(ctx, name)
}

// TestCreateToleratesConcurrentCreation checks that Create succeeds if another node initializes the location between its read and its
// listing, as when all nodes start together.
func TestCreateToleratesConcurrentCreation(t *testing.T) {
	ctx := context.Background()
	b := &buckettest.Memory{}
	if _, err := backup.Create(ctx, b, nil); err != nil {
		t.Fatal(err)
	}
	if err := b.Put(ctx, "cluster/log/shard-1/x.log", []byte("x"), true); err != nil {
		t.Fatal(err)
	}
	if _, err := backup.Create(ctx, &lateVisibleBucket{Memory: b}, nil); err != nil {
		t.Error(err)
	}
}

// TestCreateIgnoresLostAndFound checks that a new volume counts as empty despite its lost+found directory.
func TestCreateIgnoresLostAndFound(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "lost+found"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "lost+found", "#12"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := backup.Create(t.Context(), backup.OpenFolder(vfs.Default, dir), nil); err != nil {
		t.Error(err)
	}
}

func TestFolderIsNotRecreatedBelowItsMountPoint(t *testing.T) {
	for _, isMountPoint := range []bool{false, true} {
		dir := filepath.Join(t.TempDir(), "share")
		b := backup.OpenFolder(vfs.Default, dir)
		_, err := backup.Create(t.Context(), b, nil)
		err = errors.Join(err, os.Rename(dir, dir+"-unmounted"))
		if isMountPoint {
			err = errors.Join(err, os.Mkdir(dir, 0o700))
		}
		if err != nil {
			t.Fatal(err)
		}
		err = put(b)
		if left, _ := os.ReadDir(dir); !errors.Is(err, backup.ErrVanished) || len(left) > 0 {
			t.Errorf("got the error %v and the files %v, want ErrVanished and none", err, left)
		}
		if err := errors.Join(os.RemoveAll(dir), os.Rename(dir+"-unmounted", dir), put(b)); err != nil {
			t.Errorf("after the mount: %v", err)
		}
	}
}
