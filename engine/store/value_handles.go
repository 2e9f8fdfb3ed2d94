package store

import (
	linked "container/list"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/lock"
)

// handleCache keeps the most recently read value files open. Each read in flight may hold one more.
type handleCache struct {
	capacity int
	mu       struct {
		lock.Leaf
		recent linked.List // of *valueFile, the most recently read first
	}
}

// handle is an open value file.
type handle struct {
	file     vfs.File
	refs     atomic.Int32 // one for the cache, and one for each read
	element  *linked.Element
	blocking atomic.Bool // the file system does not support non-blocking reads
}

func (h *handle) release() {
	if h != nil && h.refs.Add(-1) == 0 {
		_ = h.file.Close() // it was only read
	}
}

// open returns a handle of f, which the caller must release.
func (c *handleCache) open(fs vfs.FS, f *valueFile) (*handle, error) {
	c.mu.Lock()
	if h := f.handle; h != nil {
		h.refs.Add(1)
		c.mu.recent.MoveToFront(h.element)
		c.mu.Unlock()
		return h, nil
	}
	c.mu.Unlock()
	file, err := fs.Open(f.path)
	if err != nil {
		return nil, err
	}
	h := &handle{file: file}
	h.refs.Store(2)
	c.mu.Lock()
	evicted := c.detachLocked(f) // another reader may have opened the file concurrently
	f.handle, h.element = h, c.mu.recent.PushFront(f)
	if c.mu.recent.Len() > c.capacity {
		evicted = c.detachLocked(c.mu.recent.Back().Value.(*valueFile))
	}
	c.mu.Unlock()
	evicted.release()
	return h, nil
}

// evict closes f as soon as no read uses it.
func (c *handleCache) evict(f *valueFile) {
	c.mu.Lock()
	h := c.detachLocked(f)
	c.mu.Unlock()
	h.release()
}

func (c *handleCache) detachLocked(f *valueFile) *handle {
	h := f.handle
	if h != nil {
		c.mu.recent.Remove(h.element)
		f.handle = nil
	}
	return h
}
