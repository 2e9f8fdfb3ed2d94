package recovery

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
)

// meeting is a bucket that gives out a part of a shard once one of each shard is asked for.
type meeting struct {
	backup.Bucket
	shards map[string]*sync.Once
	all    sync.WaitGroup
}

func (m *meeting) Get(ctx context.Context, name string) ([]byte, error) {
	for shard, once := range m.shards {
		if strings.Contains(name, shard) && strings.HasSuffix(name, ".part") {
			once.Do(m.all.Done)
			met := make(chan struct{})
			go func() {
				m.all.Wait()
				close(met)
			}()
			select {
			case <-met:
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
		}
	}
	return m.Bucket.Get(ctx, name)
}

// TestShardsAreRestoredTogether, and not one after the other.
func TestShardsAreRestoredTogether(t *testing.T) {
	b := &buckettest.Memory{}
	l := live(t, b, 2)
	for _, s := range l.shards {
		l.do(s, words("INCR", "n"))
	}
	l.back()
	m := &meeting{Bucket: b, shards: map[string]*sync.Once{"/shard-1/": {}, "/shard-2/": {}}}
	m.all.Add(2)
	must(t, restoreFrom(t, m, filepath.Join(t.TempDir(), "data"), backup.Target{}))
	for memory, want := range map[int64]int{0: maxConcurrentLoads, 1: 1, 2 * memoryPerLoad: 2, 1 << 50: maxConcurrentLoads} {
		if n := loadConcurrency(memory); n != want {
			t.Errorf("%d at a time in %d bytes, not %d", n, memory, want)
		}
	}
}

// TestRestoreWithoutRoom is refused before anything is made.
func TestRestoreWithoutRoom(t *testing.T) {
	b, dir := &buckettest.Memory{}, filepath.Join(t.TempDir(), "data")
	l := live(t, b, 1)
	l.do(l.shards[1], words("INCR", "n"))
	l.back()
	location, err := backup.Open(t.Context(), b)
	must(t, err)
	h, err := location.History(t.Context(), "", "")
	must(t, err)
	p, err := h.Plan(t.Context(), backup.Target{})
	must(t, err)
	p.Shards[0].State.Parts[0].Size = 1 << 60
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir}})
	must(t, err)
	for what, err := range map[string]error{
		"look":    CheckRestore(c, p),
		"restore": Restore(t.Context(), c, RestoreOptions{Plan: p, Out: io.Discard}, slog.New(slog.DiscardHandler)),
	} {
		if err == nil || !strings.Contains(err.Error(), filepath.Dir(dir)) || !strings.Contains(err.Error(), "MB free") || !strings.Contains(err.Error(), "free up space") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a folder was made: %v", err)
	}
}

// TestRestoreLeavesAFolderInUseAlone: another restore may end there at this moment.
func TestRestoreLeavesAFolderInUseAlone(t *testing.T) {
	l := live(t, &buckettest.Memory{}, 1)
	l.do(l.shards[1], words("INCR", "n"))
	l.back()
	dir := t.TempDir()
	lock, err := datadir.Lock(dir)
	must(t, err)
	if err := l.restore(dir, backup.Target{}); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("it is restored: %v", err)
	}
	left, err := os.ReadDir(dir)
	must(t, err)
	if len(left) != 1 {
		t.Errorf("%v were written", left)
	}
	must(t, lock.Close())
	must(t, l.restore(dir, backup.Target{}))
}
