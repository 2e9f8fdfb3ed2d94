// Package spool stores replies outside the Go heap until their clients have read them.
//
// A Buffer is a sequence of fixed-size blocks from a Pool. Blocks are anonymous memory mappings up to the pool's memory limit. Further
// blocks are ranges of one unlinked file, which is accessed with pread and pwrite, so that its pages do not count towards the RSS of the
// process. The file is never synced, and disappears with the process.
//
// Blocks are reference counted: a reply moves from the goroutine that built it to a connection without a copy. Every Buffer must be
// released. The garbage collector returns the blocks of an abandoned Buffer to the pool, but only eventually.
package spool

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

const (
	// BlockSize is the unit in which memory and disk space are allocated, in bytes.
	BlockSize = 256 << 10
	// DiskReserve is the free disk space that the file leaves to the log and the store, in bytes.
	DiskReserve = 256 << 20
	// MaxOverdraft is the number of bytes by which Buffer.Overdraws lets the file exceed its limit. Memory may reach twice its own.
	MaxOverdraft = 1 << 30
	// diskCheckBlocks is the number of blocks by which the file grows between two checks of the free space.
	diskCheckBlocks = 32
)

var (
	// ErrLimit reports that the file has reached its size limit.
	ErrLimit = errors.New("max-reply-spill is reached")
	// ErrDiskFull reports that the file would leave less than DiskReserve free.
	ErrDiskFull = errors.New("the disk is nearly full")

	errClosed = errors.New("the server is shutting down")
)

// Pool allocates blocks. It is safe for concurrent use.
type Pool struct {
	dir                    string
	memoryLimit, diskLimit atomic.Int64
	memoryUsed, diskUsed   atomic.Int64 // bytes in referenced blocks

	mu struct {
		lock.Leaf
		idleMemory [][]byte
		file       *spillFile // nil until a block needs it
		closed     bool
	}
}

// spillFile is the pool's file. The pool's mutex guards all fields but File.
type spillFile struct {
	*os.File
	size      int64
	idle      []int64 // offsets of unused blocks that still occupy disk space
	holes     []int64 // offsets of unused blocks that do not
	used      int     // blocks that are referenced, or are being turned into holes
	unchecked int     // blocks that may be allocated before the free space is checked again
}

// storage is the location of a block: memory, or a range of a file.
type storage struct {
	memory []byte
	file   *spillFile
	offset int64
}

type block struct {
	storage
	refs    atomic.Int32
	cleanup runtime.Cleanup
}

// NewPool returns a pool that creates its file in dir. Until SetLimits is called, it uses any amount of memory and no file.
func NewPool(dir string) *Pool {
	p := &Pool{dir: dir}
	p.SetLimits(math.MaxInt64, 0)
	return p
}

// SetLimits sets the number of bytes that blocks may occupy in memory and on disk. Existing blocks are not affected.
func (p *Pool) SetLimits(memory, disk int64) {
	p.memoryLimit.Store(memory)
	p.diskLimit.Store(disk)
}

// InMemory returns the size of the referenced blocks in memory, in bytes.
func (p *Pool) InMemory() int64 { return p.memoryUsed.Load() }

// OnDisk returns the size of the referenced blocks in the file, in bytes.
func (p *Pool) OnDisk() int64 { return p.diskUsed.Load() }

// newBlock returns a block with one reference.
func (p *Pool) newBlock(overdraws bool) (*block, error) {
	memoryLimit, diskLimit := p.memoryLimit.Load(), p.diskLimit.Load()
	s, err := p.allocate(memoryLimit, diskLimit)
	if err != nil && overdraws {
		s, err = p.allocate(2*memoryLimit, diskLimit+MaxOverdraft)
	}
	if err != nil {
		return nil, err
	}
	b := &block{storage: s}
	b.refs.Store(1)
	b.cleanup = runtime.AddCleanup(b, p.free, s)
	return b, nil
}

func (p *Pool) release(b *block) {
	if b.refs.Add(-1) == 0 {
		b.cleanup.Stop()
		p.free(b.storage)
		runtime.KeepAlive(b)
	}
}

func (p *Pool) allocate(memoryLimit, diskLimit int64) (storage, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.memoryUsed.Load()+BlockSize <= memoryLimit {
		memory, ok := pop(&p.mu.idleMemory)
		if !ok {
			memory, _ = unix.Mmap(-1, 0, BlockSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON) // on failure, the file is used
		}
		if memory != nil {
			p.memoryUsed.Add(BlockSize)
			return storage{memory: memory}, nil
		}
	}
	return p.allocateOnDiskLocked(diskLimit)
}

func (p *Pool) allocateOnDiskLocked(limit int64) (storage, error) {
	switch {
	case p.mu.closed:
		return storage{}, errClosed
	case p.diskUsed.Load()+BlockSize > limit:
		return storage{}, ErrLimit
	case p.mu.file == nil:
		f, err := fsutil.CreateUnlinked(p.dir, "replies-*.tmp")
		if err != nil {
			return storage{}, fmt.Errorf("creating a file for replies: %w", err)
		}
		p.mu.file = &spillFile{File: f}
	}
	f := p.mu.file
	offset, ok := pop(&f.idle)
	if !ok {
		if err := f.checkFreeSpace(); err != nil {
			return storage{}, err
		}
		if offset, ok = pop(&f.holes); !ok {
			offset = f.size
			f.size += BlockSize
		}
	}
	f.used++
	p.diskUsed.Add(BlockSize)
	return storage{file: f, offset: offset}, nil
}

// checkFreeSpace is called before the file occupies one more block.
func (f *spillFile) checkFreeSpace() error {
	if f.unchecked == 0 {
		var fs unix.Statfs_t
		if unix.Fstatfs(int(f.Fd()), &fs) == nil && uint64(fs.Bavail)*uint64(fs.Bsize) < DiskReserve+diskCheckBlocks*BlockSize {
			return ErrDiskFull
		}
		f.unchecked = diskCheckBlocks
	}
	f.unchecked--
	return nil
}

func (p *Pool) free(s storage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.file != nil {
		s.file.idle = append(s.file.idle, s.offset)
		s.file.used--
		p.diskUsed.Add(-BlockSize)
		return
	}
	p.memoryUsed.Add(-BlockSize)
	if p.mu.closed {
		_ = unix.Munmap(s.memory) // fails only for memory that is not mapped
		return
	}
	p.mu.idleMemory = append(p.mu.idleMemory, s.memory)
}

// NeedsTrim reports whether unused blocks occupy memory or disk space.
func (p *Pool) NeedsTrim() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.mu.file
	return len(p.mu.idleMemory) > 0 || f != nil && (f.used == 0 || len(f.idle) > 0)
}

// Trim returns the memory and disk space of unused blocks to the system. It may block on the disk.
func (p *Pool) Trim() {
	p.mu.Lock()
	memory, f := p.mu.idleMemory, p.mu.file
	p.mu.idleMemory = nil
	unused := f != nil && f.used == 0
	var offsets []int64
	if unused {
		p.mu.file = nil
	} else if f != nil {
		offsets, f.idle = f.idle, nil
		f.used += len(offsets)
	}
	p.mu.Unlock()

	for _, m := range memory {
		_ = unix.Munmap(m) // fails only for memory that is not mapped
	}
	if unused {
		_ = f.Close() // the contents are not needed
	}
	if len(offsets) == 0 {
		return
	}
	for _, offset := range offsets {
		punchHole(f.File, offset, BlockSize)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f.holes = append(f.holes, offsets...)
	f.used -= len(offsets)
}

// Close closes the file. Reading a block on disk fails afterwards.
func (p *Pool) Close() {
	p.mu.Lock()
	f := p.mu.file
	p.mu.file, p.mu.closed = nil, true
	p.mu.Unlock()
	if f != nil {
		_ = f.Close() // the contents are not needed
	}
	p.Trim()
}

func pop[T any](list *[]T) (last T, ok bool) {
	n := len(*list)
	if n == 0 {
		return last, false
	}
	last, *list = (*list)[n-1], (*list)[:n-1]
	return last, true
}
