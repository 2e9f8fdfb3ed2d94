package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/writeback"
)

// workload makes checkpoints of all kinds, collecting garbage and reopening the store in between. It keeps what must be there.
type workload struct {
	mu     sync.Mutex
	now    progress
	states map[uint64][]string // what the store holds after each checkpoint
	copied int64               // bytes that garbage collection has copied

	dictionaries bool // a value file has had a dictionary
}

// progress says how far a workload is.
type progress struct {
	begun     uint64 // the last checkpoint that was begun
	committed uint64 // the last one whose Commit returned nil
}

func (w *workload) progress() progress {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.now
}

const workloadCheckpoints = 6

// workloadValue is long enough for a value file for every third key. In even checkpoints, these values resemble each other.
func workloadValue(i uint64, k int) []byte {
	if k%3 == 0 && i%2 == 0 {
		return similarValue(k, i)
	}
	if k%3 == 0 {
		return noise(k, i, 100)
	}
	return fmt.Appendf(nil, "%d:%040d", i, k)
}

func (w *workload) build(c *Checkpoint, i uint64) error {
	var errs []error
	put := func(ns uint32, slot uint16, n int, expire int64) {
		for k := range n {
			errs = append(errs, c.Set(Position{ns, slot, uint64(k)}, fmt.Append(nil, "k", k), workloadValue(i, k), expire))
		}
	}
	switch i % 3 {
	case 0:
		c.DropNamespace(1)
		c.DropSlot(2, 3)
		put(1, 4, 60, 0)
		put(2, 3, 20, int64(i))
	case 1:
		put(1, 3, 80, int64(i))
		put(1, 5000, 90, 0) // in another table of a large namespace
		put(2, 3, 80, 0)
	case 2:
		c.TrimDue(int64(i) - 1)
		c.DeleteDue(DueKey{At: int64(i), Position: Position{1, 3, 11}})
		put(1, 3, 10, 0)
		for k := 10; k < 40; k++ {
			errs = append(errs, c.Delete(Position{1, 3, uint64(k)}, fmt.Append(nil, "k", k)))
		}
	}
	return errors.Join(errs...)
}

// run goes on until something fails.
func (w *workload) run(t *testing.T, fs vfs.FS) error {
	for i := uint64(1); i <= workloadCheckpoints; {
		s, err := Open(smallOptions(fs))
		if err != nil {
			return err
		}
		s.SetCrowded(1 << 20)
		for range 2 {
			w.mu.Lock()
			w.now.begun = i
			w.mu.Unlock()
			if err = w.checkpoint(s, i); err != nil {
				break
			}
			w.mu.Lock()
			w.now.committed = i
			if w.states[i] == nil {
				w.states[i] = state(t, s)
			}
			w.mu.Unlock()
			i++
		}
		if err == nil {
			_, err = s.CompactDeletions(context.Background())
		}
		if err == nil {
			err = w.collect(s)
			w.copied += s.Metrics().CollectedBytes
		}
		if err = errors.Join(err, s.Close()); err != nil {
			return err
		}
	}
	return nil
}

// collect rewrites the oldest value file without the commit lock, and then collects all garbage.
func (w *workload) collect(s *Store) (err error) {
	s.collector.passLock <- struct{}{}
	files := s.values.current.Load().files
	w.dictionaries = w.dictionaries || slices.ContainsFunc(files, hasDictionary)
	if len(files) > 0 {
		_, err = s.collectWith(context.Background(), files[:1], s.runUnlockedPass)
	}
	<-s.collector.passLock
	if err != nil {
		return err
	}
	return s.CollectGarbage(context.Background(), 0)
}

// replaced is the checkpoint in whose place the whole store is replaced.
const replaced = 4

// replace is checkpoint with another store's records.
func (w *workload) replace(s *Store, i uint64) error {
	before, _ := s.Meta()
	r, err := s.NewReplacement()
	if err != nil {
		return err
	}
	for slot := uint16(3); slot < 6 && err == nil; slot++ {
		for k := 0; k < 60 && err == nil; k++ {
			key := appendRecordKey(nil, Position{2, slot, uint64(k)}, fmt.Append(nil, "k", k))
			err = r.Add(key, workloadValue(i, k))
		}
	}
	if err == nil {
		err = r.Add(appendDue(nil, DueKey{At: 7, Position: Position{2, 3, 5}}), nil)
	}
	if err == nil {
		err = r.Finish(Meta{Index: i, Term: 1, State: []byte("replaced")})
	}
	if err == nil {
		err = r.Shut(context.Background())
	}
	if err == nil {
		err = r.Commit()
	}
	if err != nil {
		if after, _ := s.Meta(); s.usable() == nil && after.Index != before.Index {
			err = errors.Join(err, errWorkload)
		}
		return errors.Join(err, r.Abort())
	}
	return nil
}

func (w *workload) checkpoint(s *Store, i uint64) error {
	if i == replaced {
		return w.replace(s, i)
	}
	before, _ := s.Meta()
	c, err := s.NewCheckpoint()
	if err != nil {
		return err
	}
	if err = w.build(c, i); err == nil {
		err = c.Commit(Meta{Index: i, Term: 1, State: fmt.Append(nil, "state of ", i)})
	}
	if err != nil {
		if after, _ := s.Meta(); s.usable() == nil && after.Index != before.Index {
			err = errors.Join(err, errWorkload)
		}
		return errors.Join(err, c.Abort())
	}
	return nil
}

var errWorkload = errors.New("a checkpoint failed and took effect, without Fatal")

// state is all that a store holds, as text.
func state(t testing.TB, s *Store) []string {
	t.Helper()
	all := contents(t, s)
	due, err := s.Due(1<<62, DueKey{}, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	m, ok := s.Meta()
	return append(all, fmt.Sprint(due, m.Index, m.Term, string(m.State), ok))
}

// recover opens what a crash left and compares it with the checkpoints that are allowed.
func (w *workload) recover(t *testing.T, fs *vfs.MemFS, committed, begun uint64, what string) {
	t.Helper()
	o := smallOptions(fs)
	o.HoldCompactions = true // no file is created while the directory is checked
	s, err := Open(o)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	m, ok := s.Meta()
	if m.Index < committed || m.Index > begun {
		t.Fatalf("%s: at index %d (%t), want %d to %d", what, m.Index, ok, committed, begun)
	}
	if got := state(t, s); ok && !slices.Equal(got, w.states[m.Index]) || !ok && len(got) != 1 {
		t.Fatalf("%s: not the state of checkpoint %d", what, m.Index)
	}
	for _, folder := range []string{ingestDirName, stagingDirName, collectFolder} {
		if left, err := fs.List("shard/" + folder); err == nil && len(left) > 0 {
			t.Fatalf("%s: left behind: %v", what, left)
		}
	}
	if names := valueFileNames(t, fs); len(names) != s.Metrics().ValueFiles {
		t.Fatalf("%s: %d value files are listed, %v are there", what, s.Metrics().ValueFiles, names)
	}
	closeStore(t, s)
}

// reference is the workload run without faults.
func reference(t *testing.T) *workload {
	w := &workload{states: map[uint64][]string{}}
	if err := w.run(t, vfs.NewMem()); err != nil {
		t.Fatal(err)
	}
	if w.copied == 0 || !w.dictionaries {
		t.Fatalf("garbage collection has copied %d bytes; dictionaries were written: %t", w.copied, w.dictionaries)
	}
	return w
}

// E4: crash before every file operation that changes something.
func TestCrashEverywhere(t *testing.T) {
	w := &workload{states: reference(t).states}
	fs, crashes := crashtest.Watch(vfs.NewCrashableMem(), w.progress)
	if err := w.run(t, fs); err != nil {
		t.Fatal(err)
	}
	all := crashes.All()
	if len(all) < 100 {
		t.Fatalf("only %d crashes", len(all))
	}
	t.Logf("%d crashes", len(all))
	for i := 0; i < len(all); i += long.Shrink(long.Or(1, 3), 23) * long.RaceFactor {
		w.recover(t, all[i].FS, all[i].Before.committed, all[i].After.begun, all[i].What)
	}
}

// E4: each sync fails in turn. The checkpoint with which the store then reopens must survive a power failure, because the log is
// truncated up to it.
func TestFailedSyncThenRestartThenPowerFailure(t *testing.T) {
	states := reference(t).states
	for n := int64(1); ; n += int64(long.Or(1, 3) * long.RaceFactor) {
		var syncs atomic.Int64
		cache := vfs.NewCrashableMem()
		fs := writeback.New(cache, func() error {
			if syncs.Add(1) == n {
				return syscall.EIO
			}
			return nil
		})
		w := &workload{states: states}
		if err := w.run(t, fs); errors.Is(err, errWorkload) {
			t.Fatal(n, err)
		}
		if syncs.Load() < n {
			return
		}
		cache = crashtest.Left(cache, 100, 0, 0) // releases the lock of the failed store
		restarted := writeback.New(cache, func() error { return nil })
		restarted.Inherit(fs)
		s, err := Open(smallOptions(restarted))
		if err != nil {
			t.Fatalf("after failed sync %d: %v", n, err)
		}
		m, _ := s.Meta()
		closeStore(t, s)
		disk := crashtest.Left(cache, 0, 0, 0)
		if err := restarted.Forget(disk); err != nil {
			t.Fatal(err)
		}
		w.recover(t, disk, m.Index, m.Index, fmt.Sprint("failed sync ", n))
	}
}

// E4: an error at every file operation in turn, reads included; then the machine crashes.
func TestErrorEverywhere(t *testing.T) {
	states := reference(t).states
	for n := 0; ; n += long.Shrink(long.Or(1, 11), 53) * long.RaceFactor {
		disk := vfs.NewCrashableMem()
		fs, failed := crashtest.FailAt(disk, n)
		w := &workload{states: states}
		err := w.run(t, fs)
		what := failed()
		if errors.Is(err, errWorkload) {
			t.Fatal(what, err)
		}
		for seed, kept := range crashtest.Kept {
			image := crashtest.Left(disk, kept, uint64(n), uint64(seed))
			w.recover(t, image, w.now.committed, w.now.begun, fmt.Sprintf("%s, %d%% kept, seed %d", what, kept, seed))
		}
		if what == "" {
			t.Logf("%d errors", n)
			return
		}
	}
}
