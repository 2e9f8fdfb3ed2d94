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

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// copyingFS stands for a file system that never overwrites blocks in place: while it is full, a write of a record fails after so many
// bytes.
type copyingFS struct {
	vfs.FS
	full *atomic.Int64 // bytes; below 0: there is room
}

func (fs copyingFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, c, opts...)
	return copiedFile{f, fs.full}, err
}

type copiedFile struct {
	vfs.File
	full *atomic.Int64
}

func (f copiedFile) WriteAt(b []byte, at int64) (int, error) {
	room := f.full.Load()
	if room < 0 || int64(len(b)) <= room {
		return f.File.WriteAt(b, at)
	}
	n, err := f.File.WriteAt(b[:room], at)
	return n, errors.Join(err, syscall.ENOSPC)
}

// longEntry is an entry with so many bytes that cannot be compressed.
func longEntry(index uint64, bytes int) *raft.Log {
	data := make([]byte, bytes)
	rand.NewChaCha8([32]byte{byte(index)}).Read(data)
	return &raft.Log{Index: index, Term: 1, Data: data}
}

// TestNoRoomForRecords: where the disk has no room for records in a segment that is filled, they are refused whole, unless NoRoom makes
// some. A refused entry is not there after a restart either, though most of its bytes were written.
func TestNoRoomForRecords(t *testing.T) {
	var full atomic.Int64
	full.Store(-1)
	opts, fatal := testOptions(copyingFS{vfs.NewMem(), &full})
	makes := false
	opts.NoRoom = func() bool {
		if makes {
			full.Store(-1)
		}
		return makes
	}
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.settle()
	must(t, s.StoreLog(longEntry(1, 100)))
	full.Store(1000)
	refused := s.StoreLogs([]*raft.Log{longEntry(2, 100), longEntry(3, 100), longEntry(4, 2000)})
	if !errors.Is(refused, ErrNoRoom) || !errors.Is(refused, syscall.ENOSPC) || errors.Is(refused, ErrDead) {
		t.Fatalf("%v", refused)
	}
	if last, _ := s.LastIndex(); last != 1 {
		t.Errorf("the log has entry %d", last)
	}
	must(t, s.StoreLog(longEntry(2, 100))) // as long as one that was refused: what followed that must not follow this one
	must(t, l.Close())
	full.Store(-1)
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	s = l.Shard(1)
	if last, _ := s.LastIndex(); last != 2 {
		t.Errorf("after a restart the log has entry %d", last)
	}
	l.settle()
	full.Store(1000)
	makes = true
	must(t, s.StoreLogs([]*raft.Log{longEntry(3, 100), longEntry(4, 2000)}))
	if last, _ := s.LastIndex(); last != 4 || len(fatal.all()) > 0 {
		t.Errorf("the log has entry %d, fatal %v", last, fatal.all())
	}
}

func TestLargeAppendLeavesRoomForTruncation(t *testing.T) {
	var full atomic.Int64
	full.Store(-1)
	opts, fatal := testOptions(copyingFS{vfs.NewMem(), &full})
	reserve := 1
	opts.NoRoomForLarge = func() bool { return false }
	opts.NoRoom = func() bool {
		if reserve == 0 {
			return false
		}
		reserve--
		full.Store(minFill)
		return true
	}
	l := mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	s := l.Shard(1)
	l.settle()
	must(t, s.StoreLog(longEntry(1, 100)))
	full.Store(1000)
	if err := s.StoreLog(longEntry(2, 2*minFill)); !errors.Is(err, ErrNoRoom) || reserve != 1 {
		t.Fatalf("large append: %v, reserve %d; want ErrNoRoom, reserve 1", err, reserve)
	}
	full.Store(0)
	must(t, s.DeleteRange(1, 1))
	if errs := fatal.all(); len(errs) > 0 {
		t.Errorf("fatal errors: %v", errs)
	}
}

// TestBatchWithoutRoomForItsEnd: the first part of a large batch, which is written by itself, is void if the second has no room.
func TestBatchWithoutRoomForItsEnd(t *testing.T) {
	var full atomic.Int64
	full.Store(-1)
	opts, fatal := testOptions(copyingFS{vfs.NewMem(), &full})
	opts.SegmentSize = 4 * maxWrite
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.settle()
	must(t, s.StoreLog(longEntry(1, 100)))
	full.Store(maxWrite / 2)
	batch := []*raft.Log{longEntry(2, 100), longEntry(3, maxWrite)}
	if err := s.StoreLogs(batch); !errors.Is(err, ErrNoRoom) || strings.Contains(err.Error(), "partially written") {
		t.Fatalf("%v", err)
	}
	full.Store(-1)
	must(t, s.StoreLogs([]*raft.Log{longEntry(2, 50)}))
	must(t, l.Close())
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	var e raft.Log
	if err := l.Shard(1).GetLog(2, &e); err != nil || len(e.Data) != 50 || len(fatal.all()) > 0 {
		t.Errorf("entry 2 has %d bytes, %v; fatal %v", len(e.Data), err, fatal.all())
	}
}

// TestNoRoomForTheBeginningOfASegment: a segment whose first record has no room gets no other before that. The log could not be opened again.
func TestNoRoomForTheBeginningOfASegment(t *testing.T) {
	var full atomic.Int64
	full.Store(-1)
	opts, fatal := testOptions(copyingFS{vfs.NewMem(), &full})
	l := mustOpen(t, opts)
	s := l.Shard(1)
	l.settle()
	must(t, s.StoreLog(longEntry(1, minSegmentSize/2)))
	l.settle()
	full.Store(0)
	for range 2 {
		if err := s.StoreLog(longEntry(2, minSegmentSize/2)); !errors.Is(err, ErrNoRoom) {
			t.Fatalf("%v", err)
		}
	}
	full.Store(-1)
	must(t, s.StoreLog(longEntry(2, minSegmentSize/2)))
	full.Store(0)
	must(t, l.Close()) // without the mark of a clean stop
	full.Store(-1)
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	if last, _ := l.Shard(1).LastIndex(); last != 2 || len(fatal.all()) > 0 {
		t.Errorf("the log has entry %d, fatal %v", last, fatal.all())
	}
}

// cachingFS stands for a network file system: writes go to a cache, and only a sync finds out that the disk is full. The cache keeps what could not
// be written then, but the next sync leaves it out.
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

// TestNoRoomAtASync: what a sync could not write for want of room is written again once there is some, and is there after a crash. Without room, the
// log ends.
func TestNoRoomAtASync(t *testing.T) {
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
	l.settle()
	must(t, s.StoreLog(longEntry(1, 100)))
	full.Store(true)
	must(t, s.StoreLogs([]*raft.Log{longEntry(2, 100), longEntry(3, 5000)}))
	if len(fatal.all()) > 0 || reserve != 0 {
		t.Fatalf("fatal %v, reserve %d", fatal.all(), reserve)
	}
	after := disk.CrashClone(vfs.CrashCloneCfg{})
	full.Store(true)
	if err := s.StoreLog(longEntry(4, 100)); !errors.Is(err, ErrDead) || !IsNoSpace(err) || len(fatal.all()) != 1 {
		t.Errorf("without room: %v, fatal %v", err, fatal.all())
	}
	_ = l.Close() // it has failed
	opts, _ = testOptions(after)
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	var e raft.Log
	if err := l.Shard(1).GetLog(3, &e); err != nil || len(e.Data) != 5000 {
		t.Errorf("after a crash, entry 3 has %d bytes, %v", len(e.Data), err)
	}
}
