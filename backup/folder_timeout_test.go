package backup

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestHungMountIsAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recovered := make(chan struct{})
		f := OpenFolder(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
			<-recovered
			return nil
		})), "/backups")
		f.stuck = new(atomic.Int32)
		ctx := t.Context()
		wantUnavailable := func(operation string, err error) {
			t.Helper()
			if !errors.Is(err, ErrUnavailable) {
				t.Fatalf("%s: got %v, want ErrUnavailable", operation, err)
			}
		}
		wantUnavailable("Put", f.Put(ctx, "a/abandoned", []byte("x"), true))
		other := &Folder{fs: f.fs, dir: f.dir, stuck: f.stuck} // simulated time would stop while a goroutine waits for f.mu
		wantUnavailable("Delete", other.Delete(ctx, "a/b"))
		for _, err := range f.List(ctx, "", "") {
			wantUnavailable("List", err)
		}
		for range maxStuckOperations {
			_, err := f.Get(ctx, "a/b")
			wantUnavailable("Get", err)
		}
		if got := f.stuck.Load(); got != maxStuckOperations {
			t.Errorf("%d operations are stuck, want the limit of %d", got, maxStuckOperations)
		}
		close(recovered)
		synctest.Wait()
		if _, err := f.Get(ctx, "a/abandoned"); !errors.Is(err, ErrNotFound) {
			t.Errorf("the object of an abandoned Put: got %v, want ErrNotFound", err)
		}
		if err := f.Put(ctx, "a/b", []byte("x"), true); err != nil {
			t.Errorf("Put after the mount has recovered: %v", err)
		}
	})
}
