package aof

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// filteringFS passes each write to a segment to keep, and drops the write unless keep returns true.
type filteringFS struct {
	vfs.FS
	keep func(file vfs.File, b []byte, offset int64) bool
}

func (fs filteringFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, category, opts...)
	return filteringFile{f, fs}, err
}

type filteringFile struct {
	vfs.File
	fs filteringFS
}

func (f filteringFile) WriteAt(b []byte, offset int64) (int, error) {
	if !f.fs.keep(f.File, b, offset) {
		return len(b), nil
	}
	return f.File.WriteAt(b, offset)
}

// TestAppendsNeedNoReads models a page cache that has evicted a segment since its preparation. The first write to each
// block must cover the block, because the kernel would have to read it otherwise.
func TestAppendsNeedNoReads(t *testing.T) {
	var mu sync.Mutex
	cached := map[vfs.File]map[int64]bool{}
	opts, _ := testOptions(filteringFS{vfs.NewMem(), func(file vfs.File, b []byte, offset int64) bool {
		mu.Lock()
		defer mu.Unlock()
		if offset == 0 { // the header ends the preparation
			cached[file] = map[int64]bool{}
			return true
		}
		end := offset + int64(len(b))
		for block := offset - offset%fileBlockSize; block < end; block += fileBlockSize {
			if !cached[file][block] && (block < offset || block+fileBlockSize > end) {
				t.Errorf("the write from %d to %d reads the block at %d", offset, end, block)
			}
			cached[file][block] = true
		}
		return true
	}})
	opts.SegmentSize = 64 << 10
	l := mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	for index := uint64(1); index <= 400; index++ {
		must(t, l.Shard(1).StoreLog(entry(index, 1)))
		must(t, l.Shard(1).CutBelow(index))
		l.waitForKeeper()
	}
}

// An append that arrives while a sync is being delayed must not wait for the log's lock, or need a sync of its own.
func TestDelayedSyncCoversLaterAppends(t *testing.T) {
	var l *Log
	var armed atomic.Bool
	var later appendResult
	opts, _ := testOptions(vfs.NewMem())
	opts.BeforeSync = func() {
		if armed.CompareAndSwap(true, false) {
			var err error
			later, err = l.append(appendControl(nil, record{kind: kindWatermark}), 0, useReserve, false)
			must(t, err)
		}
	}
	l = mustOpen(t, opts)
	defer func() { must(t, l.Close()) }()
	l.waitForKeeper()
	armed.Store(true)
	must(t, l.Shard(1).StoreLog(entry(1, 1)))
	l.mu.Lock()
	defer l.mu.Unlock()
	if later.position == 0 || l.mu.synced < later.position {
		t.Errorf("the log is synced up to %d, want %d", l.mu.synced, later.position)
	}
}
