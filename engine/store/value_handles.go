package store

import (
	linked "container/list"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/aio"
)

// handleCache keeps the most recently read files open. Each read in flight may hold one more.
type handleCache struct {
	capacity     int
	allowsDirect bool // there are enough descriptors for direct I/O
	mu           struct {
		lock.Leaf
		recent linked.List // of pointers into valueFile.handles, the most recently read first
	}
}

// newHandleCache returns a cache that uses up to the given number of descriptors, including those of the AIO queues.
func newHandleCache(descriptors int) *handleCache {
	if descriptors >= minDirectHandles {
		return &handleCache{capacity: descriptors - aio.MaxQueues, allowsDirect: true}
	}
	return &handleCache{capacity: descriptors}
}

// access is the way in which a descriptor reads. A file may be open in both ways.
type access uint8

const (
	bufferedAccess access = iota
	directAccess
	accessKinds
)

// handle is an open file.
type handle struct {
	file     vfs.File
	direct   aio.File     // only for directAccess
	refs     atomic.Int32 // one for the cache, and one for each read
	element  *linked.Element
	blocking atomic.Bool // the file system does not support non-blocking reads
}

func (h *handle) release() {
	if h == nil {
		return
	}
	refs := h.refs.Add(-1)
	invariants.Check(refs >= 0, "the handle of a value file is released twice")
	if refs == 0 {
		_ = h.file.Close() // it was only read
	}
}

var errNoDescriptor = fmt.Errorf("the file system has no descriptors: %w", errors.ErrUnsupported)

// newHandle opens a file, with one reference.
func newHandle(fs vfs.FS, path string, a access) (*handle, error) {
	file, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	h := &handle{file: file}
	h.refs.Store(1)
	if a == directAccess {
		if err = errNoDescriptor; file.Fd() != vfs.InvalidFd {
			h.direct, err = aio.NewFile(file.Fd())
		}
		if err != nil {
			h.release()
			return nil, err
		}
	}
	return h, nil
}

// open returns a handle of f, which the caller must release.
func (c *handleCache) open(fs vfs.FS, f *valueFile, a access) (*handle, error) {
	cached := &f.handles[a]
	c.mu.Lock()
	if h := *cached; h != nil {
		h.refs.Add(1)
		c.mu.recent.MoveToFront(h.element)
		c.mu.Unlock()
		return h, nil
	}
	c.mu.Unlock()
	h, err := newHandle(fs, f.path, a)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	evicted := c.detachLocked(cached) // another reader may have opened the file concurrently
	if !f.retired {
		h.refs.Add(1)
		*cached, h.element = h, c.mu.recent.PushFront(cached)
	}
	if c.mu.recent.Len() > c.capacity {
		evicted = c.detachLocked(c.mu.recent.Back().Value.(**handle))
	}
	c.mu.Unlock()
	evicted.release()
	return h, nil
}

// evict closes f as soon as no read uses it. Later reads do not keep it open.
func (c *handleCache) evict(f *valueFile) {
	c.mu.Lock()
	f.retired = true
	buffered, direct := c.detachLocked(&f.handles[bufferedAccess]), c.detachLocked(&f.handles[directAccess])
	c.mu.Unlock()
	buffered.release()
	direct.release()
}

func (c *handleCache) detachLocked(cached **handle) *handle {
	h := *cached
	if h != nil {
		c.mu.recent.Remove(h.element)
		*cached = nil
	}
	return h
}
