package aof

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// copyOnWriteFS simulates a copy-on-write file system, where even a write to preallocated space can fail with ENOSPC.
type copyOnWriteFS struct {
	vfs.FS
	writeLimit *atomic.Int64 // a write fails after this many bytes; negative means no limit
}

func (fs copyOnWriteFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, c, opts...)
	return copyOnWriteFile{f, fs.writeLimit}, err
}

type copyOnWriteFile struct {
	vfs.File
	writeLimit *atomic.Int64
}

func (f copyOnWriteFile) WriteAt(b []byte, at int64) (int, error) {
	room := f.writeLimit.Load()
	if room < 0 || int64(len(b)) <= room {
		return f.File.WriteAt(b, at)
	}
	n, err := f.File.WriteAt(b[:room], at)
	return n, errors.Join(err, syscall.ENOSPC)
}

// longEntry returns an entry with the given number of incompressible bytes.
func longEntry(index uint64, bytes int) *raft.Log {
	data := make([]byte, bytes)
	rand.NewChaCha8([32]byte{byte(index)}).Read(data)
	return &raft.Log{Index: index, Term: 1, Data: data}
}

// TestAppendWithoutSpaceIsRejectedAtomically checks that a batch that hits ENOSPC in a preallocated segment is rejected
// as a whole, unless Options.NoRoom frees space. Rejected entries must not appear after a restart, even if they were
// written.
func TestAppendWithoutSpaceIsRejectedAtomically(t *testing.T) {
	var writeLimit atomic.Int64
	writeLimit.Store(-1)
	opts, fatal := testOptions(copyOnWriteFS{vfs.NewMem(), &writeLimit})
	canFreeSpace := false
	opts.NoRoom = func() bool {
		if canFreeSpace {
			writeLimit.Store(-1)
		}
		return canFreeSpace
	}
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.waitForKeeper()
	must(t, s.StoreLog(longEntry(1, 100)))
	writeLimit.Store(1000)
	refused := s.StoreLogs([]*raft.Log{longEntry(2, 100), longEntry(3, 100), longEntry(4, 2000)})
	if !errors.Is(refused, ErrNoRoom) || !errors.Is(refused, syscall.ENOSPC) || errors.Is(refused, ErrDead) {
		t.Fatalf("got %v, want ErrNoRoom and ENOSPC, but not ErrDead", refused)
	}
	if last, _ := s.LastIndex(); last != 1 {
		t.Errorf("last index %d, want 1", last)
	}
	must(t, s.StoreLog(longEntry(2, 100))) // same size as the rejected entry 2, so the rejected entry 3 would directly follow it
	must(t, l.Close())
	writeLimit.Store(-1)
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	s = l.Shard(1)
	if last, _ := s.LastIndex(); last != 2 {
		t.Errorf("last index %d after a restart, want 2", last)
	}
	l.waitForKeeper()
	writeLimit.Store(1000)
	canFreeSpace = true
	must(t, s.StoreLogs([]*raft.Log{longEntry(3, 100), longEntry(4, 2000)}))
	if last, _ := s.LastIndex(); last != 4 || len(fatal.all()) > 0 {
		t.Errorf("last index %d, fatal errors %v; want 4 and none", last, fatal.all())
	}
}

func TestLargeAppendLeavesRoomForTruncation(t *testing.T) {
	var writeLimit atomic.Int64
	writeLimit.Store(-1)
	opts, fatal := testOptions(copyOnWriteFS{vfs.NewMem(), &writeLimit})
	reserve := 1
	opts.NoRoomForLarge = func() bool { return false }
	opts.NoRoom = func() bool {
		if reserve == 0 {
			return false
		}
		reserve--
		writeLimit.Store(minFill)
		return true
	}
	l := mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	s := l.Shard(1)
	l.waitForKeeper()
	must(t, s.StoreLog(longEntry(1, 100)))
	writeLimit.Store(1000)
	if err := s.StoreLog(longEntry(2, 2*minFill)); !errors.Is(err, ErrNoRoom) || reserve != 1 {
		t.Fatalf("large append: %v, reserve %d; want ErrNoRoom, reserve 1", err, reserve)
	}
	writeLimit.Store(0)
	must(t, s.DeleteRange(1, 1))
	if errs := fatal.all(); len(errs) > 0 {
		t.Errorf("fatal errors: %v", errs)
	}
}

// TestRejectedMultiWriteBatchIsRolledBack checks that the first write of a large batch is undone if the second hits
// ENOSPC.
func TestRejectedMultiWriteBatchIsRolledBack(t *testing.T) {
	var writeLimit atomic.Int64
	writeLimit.Store(-1)
	opts, fatal := testOptions(copyOnWriteFS{vfs.NewMem(), &writeLimit})
	opts.SegmentSize = 4 * maxWrite
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.waitForKeeper()
	must(t, s.StoreLog(longEntry(1, 100)))
	writeLimit.Store(maxWrite / 2)
	batch := []*raft.Log{longEntry(2, 100), longEntry(3, maxWrite)}
	if err := s.StoreLogs(batch); !errors.Is(err, ErrNoRoom) || strings.Contains(err.Error(), "partially written") {
		t.Fatalf("got %v, want ErrNoRoom with a complete rollback", err)
	}
	writeLimit.Store(-1)
	must(t, s.StoreLogs([]*raft.Log{longEntry(2, 50)}))
	must(t, l.Close())
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	var e raft.Log
	if err := l.Shard(1).GetLog(2, &e); err != nil || len(e.Data) != 50 || len(fatal.all()) > 0 {
		t.Errorf("entry 2 has %d bytes, %v; fatal %v", len(e.Data), err, fatal.all())
	}
}

// TestBeginRecordIsRetriedAfterFullDisk checks that a segment whose begin record hit ENOSPC gets no other record first,
// which would make the log impossible to open.
func TestBeginRecordIsRetriedAfterFullDisk(t *testing.T) {
	var writeLimit atomic.Int64
	writeLimit.Store(-1)
	opts, fatal := testOptions(copyOnWriteFS{vfs.NewMem(), &writeLimit})
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.waitForKeeper()
	must(t, s.StoreLog(longEntry(1, minSegmentSize/2)))
	l.waitForKeeper()
	writeLimit.Store(0)
	for range 2 {
		if err := s.StoreLog(longEntry(2, minSegmentSize/2)); !errors.Is(err, ErrNoRoom) {
			t.Fatalf("got %v, want ErrNoRoom", err)
		}
	}
	writeLimit.Store(-1)
	must(t, s.StoreLog(longEntry(2, minSegmentSize/2)))
	writeLimit.Store(0)
	must(t, l.Close()) // there is no space for the clean shutdown record
	writeLimit.Store(-1)
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	if last, _ := l.Shard(1).LastIndex(); last != 2 || len(fatal.all()) > 0 {
		t.Errorf("last index %d, fatal errors %v; want 2 and none", last, fatal.all())
	}
}

// TestWaitRetiredReturnsAfterFailedRotation relies on synctest, which reports a deadlock if WaitRetired blocks.
func TestWaitRetiredReturnsAfterFailedRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writeLimit atomic.Int64
		writeLimit.Store(-1)
		opts, _ := testOptions(copyOnWriteFS{vfs.NewMem(), &writeLimit})
		l := mustOpen(t, opts)
		must(t, l.Shard(1).StoreLog(longEntry(1, minSegmentSize/2)))
		synctest.Wait()
		writeLimit.Store(0)
		if err := l.Shard(1).StoreLog(longEntry(2, minSegmentSize/2)); !errors.Is(err, ErrNoRoom) {
			t.Errorf("got %v, want ErrNoRoom", err)
		}
		l.WaitRetired()
		must(t, l.Close())
	})
}

// cachingFS simulates a network file system: writes go to a cache, and only a sync detects a full disk. Data that
// failed to sync stays readable in the cache, but later syncs skip it.
type cachingFS struct {
	vfs.FS
	full *atomic.Bool
}

func (fs cachingFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, c, opts...)
	return &cachedFile{File: f, full: fs.full}, err
}

type cachedFile struct {
	vfs.File
	full  *atomic.Bool
	mu    sync.Mutex
	cache []byte
	dirty [][2]int64 // from, to
}

func (f *cachedFile) WriteAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if missing := at + int64(len(b)) - int64(len(f.cache)); missing > 0 {
		f.cache = append(f.cache, make([]byte, missing)...)
	}
	f.dirty = append(f.dirty, [2]int64{at, at + int64(len(b))})
	return copy(f.cache[at:], b), nil
}

func (f *cachedFile) ReadAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return bytes.NewReader(f.cache).ReadAt(b, at)
}

func (f *cachedFile) SyncData() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	dirty := f.dirty
	f.dirty = nil
	if f.full.Load() {
		return syscall.EDQUOT
	}
	for _, d := range dirty {
		if _, err := f.File.WriteAt(f.cache[d[0]:d[1]], d[0]); err != nil {
			return err
		}
	}
	return f.File.Sync()
}

func (f *cachedFile) Sync() error { return f.SyncData() }

func (f *cachedFile) Close() error { return errors.Join(f.SyncData(), f.File.Close()) }

// TestSyncWithoutSpaceRewritesRecords checks that records whose sync hit a full disk are rewritten once Options.NoRoom
// frees space, and survive a crash. If no space is freed, the log fails permanently.
func TestSyncWithoutSpaceRewritesRecords(t *testing.T) {
	var full atomic.Bool
	disk := vfs.NewCrashableMem()
	opts, fatal := testOptions(cachingFS{disk, &full})
	reserve := 1
	opts.NoRoom = func() bool {
		if reserve == 0 {
			return false
		}
		reserve--
		full.Store(false)
		return true
	}
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.waitForKeeper()
	must(t, s.StoreLog(longEntry(1, 100)))
	full.Store(true)
	must(t, s.StoreLogs([]*raft.Log{longEntry(2, 100), longEntry(3, 5000)}))
	if len(fatal.all()) > 0 || reserve != 0 {
		t.Fatalf("fatal %v, reserve %d", fatal.all(), reserve)
	}
	after := disk.CrashClone(vfs.CrashCloneCfg{})
	full.Store(true)
	if err := s.StoreLog(longEntry(4, 100)); !errors.Is(err, ErrDead) || !IsNoSpace(err) || len(fatal.all()) != 1 {
		t.Errorf("without free space: got %v and fatal errors %v, want ErrDead and one fatal error", err, fatal.all())
	}
	_ = l.Close() // the log has already failed
	opts, _ = testOptions(after)
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	var e raft.Log
	if err := l.Shard(1).GetLog(3, &e); err != nil || len(e.Data) != 5000 {
		t.Errorf("after a crash, entry 3 has %d bytes, %v", len(e.Data), err)
	}
}
