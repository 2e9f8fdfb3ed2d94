package store

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/test/long"
)

// Whatever is committed while a pass copies without the lock, the pass neither undoes it nor loses a value.
func TestCommitsDuringAnUnlockedPass(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	const keys = 6000
	overwrite := func(t *testing.T, s *Store) {
		checkpoint(t, s, 2, func(c *Checkpoint) {
			for i := range keys {
				switch l := numberedKey(i); i % 7 {
				case 0:
					set(t, c, l.Position, string(l.Key), string(similarValue(i, 2)), 0)
				case 1:
					set(t, c, l.Position, string(l.Key), "inline", 0)
				case 2:
					_ = c.Delete(l.Position, l.Key) // Commit reports an error
				}
			}
		})
	}
	for name, c := range map[string]struct {
		during    func(t *testing.T, s *Store)
		completes bool
	}{
		"nothing": {func(*testing.T, *Store) {}, true},
		"writes":  {overwrite, true},
		"drops": {func(t *testing.T, s *Store) {
			checkpoint(t, s, 2, func(c *Checkpoint) { c.DropRun(1, 1, 20, 30); c.DropRun(1, 1, 0, 10) })
			checkpoint(t, s, 3, func(c *Checkpoint) { c.DropRun(1, 1, 25, 40) })
		}, true},
		"untracked checkpoint": {func(t *testing.T, s *Store) {
			checkpoint(t, s, 2, func(c *Checkpoint) {
				l := numberedKey(3)
				c.changes.tracked = false
				set(t, c, l.Position, string(l.Key), "inline", 0)
			})
		}, true},
		"writes and new heads": {func(t *testing.T, s *Store) {
			overwrite(t, s)
			checkpoint(t, s, 3, func(c *Checkpoint) {
				for i := 3; i < keys; i += 7 {
					setHead(t, c, numberedKey(i), longHead)
				}
			})
		}, true},
		"another pass": {func(t *testing.T, s *Store) { overwrite(t, s); collectAll(t, s) }, false},
		"interrupt":    {func(_ *testing.T, s *Store) { s.InterruptCollection() }, false},
	} {
		t.Run(name, func(t *testing.T) {
			var armed atomic.Bool
			paused, resume := make(chan struct{}), make(chan struct{})
			o := smallOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, valueFileExtension) && armed.CompareAndSwap(true, false) {
					close(paused)
					<-resume
				}
				return nil
			})))
			o.HoldCompactions, o.TableSize = true, 1<<20
			s := openWith(t, o)
			setValues(t, s, 1, keys, similarValue)
			files := s.values.current.Load()
			victims, done := files.files[:1], make(chan error)
			if readers := lookupReaders(victims, files.bytes); readers < 2 {
				t.Fatalf("the pass has %d readers, want several", readers)
			}
			armed.Store(true)
			go func() {
				_, err := s.collectWith(context.Background(), victims, s.runUnlockedPass)
				done <- err
			}()
			<-paused
			c.during(t, s)
			want, passes := state(t, s), s.collector.passes.Load()
			close(resume)
			if err := <-done; err != nil || (s.collector.passes.Load() > passes) != c.completes {
				t.Fatalf("the pass returned %v; passes went from %d to %d", err, passes, s.collector.passes.Load())
			}
			superseded := slices.ContainsFunc(s.values.current.Load().files, func(f *valueFile) bool { return f.superseded > 0 })
			if want := c.completes && name != "nothing"; superseded != want {
				t.Errorf("the pass has counted superseded copies: %t, want %t", superseded, want)
			}
			collectAll(t, s)
			if i := slices.IndexFunc(s.values.current.Load().files, func(f *valueFile) bool { return f.superseded > 0 }); i >= 0 {
				t.Errorf("value file %d keeps copies of changed keys after a full collection", i)
			}
			if err := s.removeObsolete(); err != nil || len(valueFileNames(t, o.FS)) != s.Metrics().ValueFiles {
				t.Errorf("%d value files are listed, and these exist: %v (%v)", s.Metrics().ValueFiles, valueFileNames(t, o.FS), err)
			}
			closeStore(t, s)
			s = openWith(t, o)
			defer closeStore(t, s)
			if got := state(t, s); !slices.Equal(got, want) {
				t.Errorf("the pass has changed the contents: %d records before, %d after", len(want), len(got))
			}
		})
	}
}
