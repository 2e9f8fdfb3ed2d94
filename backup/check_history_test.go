package backup_test

import (
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestEveryObjectOfTheHistoryIsVerified damages and removes each object outside the backup in turn.
func TestEveryObjectOfTheHistoryIsVerified(t *testing.T) {
	ctx, bucket, cluster := t.Context(), &buckettest.Memory{}, strings.Repeat("c", 40)
	if _, err := backup.Take(ctx, newIdleSource(t), bucket, options()); err != nil {
		t.Fatal(err)
	}
	location, err := backup.OpenWithoutBackoff(ctx, bucket)
	if err != nil {
		t.Fatal(err)
	}
	storeLogChunks(t, location, "6-8 2 2 10", "9-9 2 3 20", "10-12 3 3 30")
	pointAt := func(at backup.Position) backup.RestorePoint {
		return backup.RestorePoint{Name: "named", Time: 1_800_000_000_000 + int64(at.Index), Shards: map[uint32]backup.Position{1: at, 2: at}}
	}
	early, last := pointAt(backup.Position{Index: 8, Term: 2}), pointAt(backup.Position{Index: 12, Term: 3})
	if err := errors.Join(location.PutRestorePoint(ctx, cluster, &early), location.PutComplete(ctx, cluster, early), location.PutComplete(ctx, cluster, last),
		location.PutPredecessor(ctx, cluster, strings.Repeat("d", 40))); err != nil {
		t.Fatal(err)
	}
	verify := func(objects map[string][]byte) error {
		location, err := backup.OpenWithoutBackoff(ctx, buckettest.Of(objects))
		if err != nil {
			t.Fatal(err)
		}
		h, err := location.History(ctx, "", "")
		if err != nil {
			t.Fatal(err)
		}
		return errors.Join(h.CheckEnd(ctx), h.Verify(ctx))
	}
	intact := bucket.Objects()
	if err := verify(intact); err != nil {
		t.Fatal(err)
	}
	for name, content := range intact {
		if !strings.HasPrefix(name, cluster) || strings.Contains(name, "/backups/") {
			continue
		}
		objects := maps.Clone(intact)
		objects[name] = bytes.Clone(content)
		objects[name][len(content)/2] ^= 0x80
		if err := verify(objects); !errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), name) {
			t.Errorf("with damage in %s: got %v, want an error with that name", name, err)
		}
		delete(objects, name)
		if err := verify(objects); strings.Contains(name, "/log/") && !errors.Is(err, backup.ErrNoMoment) {
			t.Errorf("without %s: got %v, want %v", name, err, backup.ErrNoMoment)
		}
	}
}
