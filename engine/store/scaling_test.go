package store

import (
	"bytes"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Stores take next to nothing off the block cache that they share.
func TestManyStoresShareASmallCache(t *testing.T) {
	cache := NewCache(4 << 20)
	defer cache.Close()
	var s *Store
	for range 64 {
		s = openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), Cache: cache})
		defer closeStore(t, s)
	}
	setNoise(t, s, 1, 10_000, 100, nil)
	contents(t, s)
	if got := s.Metrics().CacheBytes; got < 1_000_000 {
		t.Errorf("the cache holds %d bytes of a store of more than 1 MB", got)
	}
}

// readCountingFS counts the bytes that are read.
type readCountingFS struct {
	vfs.FS
	bytes *atomic.Int64
}

func (fs readCountingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	return readCountingFile{f, fs.bytes}, err
}

type readCountingFile struct {
	vfs.File
	bytes *atomic.Int64
}

func (f readCountingFile) ReadAt(p []byte, offset int64) (int, error) {
	f.bytes.Add(int64(len(p)))
	return f.File.ReadAt(p, offset)
}

// Filters that do not fit into the cache are not used: a lookup then reads a few small blocks, and finds the same keys.
func TestLookupsStayCheapWithASmallCache(t *testing.T) {
	const keys, lookups = 120_000, 200
	for size, want := range map[int64]filterUse{48 << 10: noFilters, 512 << 10: upperFilters, 4 << 20: allFilters} {
		fs, cache := readCountingFS{vfs.NewMem(), new(atomic.Int64)}, NewCache(size)
		s := openWith(t, Options{FS: fs, Dir: "shard", Logger: quiet(), Cache: cache, HoldCompactions: true})
		for index, step := range []int{1, 5} { // the second checkpoint sets every fifth key, and deletes some
			checkpoint(t, s, uint64(index), func(c *Checkpoint) {
				for i := 0; i < keys; i += step {
					if l := numberedKey(i); step == 1 || i%100 != 0 {
						set(t, c, l.Position, string(l.Key), "v", 0)
					} else {
						_ = c.Delete(l.Position, l.Key) // Commit reports it
					}
				}
			})
		}
		if got := s.filterUse(); got != want {
			t.Errorf("cache of %d bytes: filter use %d, want %d", size, got, want)
		}
		before := fs.bytes.Load()
		for n := range lookups {
			i := n * 7919 % keys
			if _, found, err := s.Get(numberedKey(i).Position, numberedKey(i).Key, nil); err != nil || found != (i%100 != 0) {
				t.Fatalf("cache of %d bytes: key %d is found: %t (%v)", size, i, found, err)
			}
		}
		if got := (fs.bytes.Load() - before) / lookups; got > 6*blockSize {
			t.Errorf("cache of %d bytes: a lookup reads %d bytes", size, got)
		}
		closeStore(t, s)
		cache.Close()
	}
}

// StopBackground aborts a compaction and a pass of garbage collection in their middle, without a complaint. Checkpoints still work.
func TestStopBackgroundAbortsWork(t *testing.T) {
	for _, size := range []int{100, 1000} { // in tables, in value files
		var log bytes.Buffer
		var yields, stopAt atomic.Int64
		var s *Store
		o := Options{FS: vfs.NewMem(), Dir: "shard", Logger: slog.New(slog.NewTextHandler(&log, nil)), HoldCompactions: true, Yield: func() {
			if yields.Add(1) == stopAt.Load() {
				s.StopBackground()
			}
		}}
		s = openWith(t, o)
		setNoise(t, s, 0, 4000, size, nil)
		for index := range uint64(1 + l0Sublevels*100/size) {
			setNoise(t, s, index+1, 4000, size, everySecond)
		}
		want := contents(t, s)
		stopAt.Store(yields.Load() + 30)
		s.AllowCompactions()
		for yields.Load() < stopAt.Load() || s.Metrics().Compacting || s.Metrics().Collecting {
			runtime.Gosched()
		}
		if m := s.Metrics(); m.Collections != 0 || m.Sublevels == 0 || m.PendingBytes != 0 {
			t.Errorf("values of %d bytes: the work was not aborted: %+v", size, m)
		}
		checkpoint(t, s, 9, func(*Checkpoint) {})
		closeStore(t, s)
		s = openWith(t, o)
		if got := contents(t, s); fmt.Sprint(got) != fmt.Sprint(want) || strings.Contains(log.String(), "ERROR") {
			t.Errorf("values of %d bytes: %d records, want %d; log: %s", size, len(got), len(want), &log)
		}
		closeStore(t, s)
	}
}

// backlog is a database with compactions that wait. It implements pebble.DBForCompaction.
type backlog struct{ allowed, waiting int }

func (b *backlog) GetAllowedWithoutPermission() int { return b.allowed }

func (b *backlog) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	return b.waiting > 0, pebble.WaitingCompaction{}
}

func (b *backlog) Schedule(pebble.CompactionGrantHandle) bool {
	b.waiting--
	return true
}

func TestCompactionsScaleWithTheBacklog(t *testing.T) {
	var c compactions
	db := &backlog{allowed: 3, waiting: 5}
	c.Register(0, db)
	for i, step := range []struct {
		do      func()
		waiting int
	}{{c.grant, 5}, {c.allow, 2}, {c.Done, 1}, {func() { db.allowed = 1; c.Done(); c.Done() }, 1}, {c.stop, 1}, {c.Done, 1}, {c.allow, 1}} {
		if step.do(); db.waiting != step.waiting {
			t.Fatalf("step %d: %d compactions wait, want %d", i, db.waiting, step.waiting)
		}
	}
}
