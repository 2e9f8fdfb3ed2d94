package vector

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// maxUses is the value at which an entry's use count saturates.
	maxUses = 15
	// admissionMargin is the number of uses by which a partition must exceed another to replace it. One scan of an index
	// uses each partition once, and so replaces nothing.
	admissionMargin = 2
	// An epoch ends, and all use counts halve, after this many rejected offers per resident partition.
	rejectionsPerEpoch = 16
	// spareRows is the room for appends that a partition gets when it outgrows its buffer.
	spareRows = 16
	// contentOverhead is the size of a content and of its element of Cache.resident.
	contentOverhead = 64
)

// Cache holds partitions in memory for all indexes of a node. It is safe for concurrent use, and hits take no lock.
//
// A full cache admits a partition only if it is used more often than the one it would replace (as in TinyLFU).
type Cache struct {
	limit, bytes atomic.Int64
	epoch        atomic.Uint32

	mu         lock.Leaf
	resident   []*cacheEntry
	hand       int // index of the next candidate for eviction
	rejections int // in this epoch
}

// A cacheEntry connects a partition to the cache, whether or not the partition is resident. All versions of the index
// share the entry until the partition is rewritten.
type cacheEntry struct {
	owner   *lineage
	content atomic.Pointer[content] // nil unless resident
	usage   atomic.Uint32           // the epoch of the last use, shifted left by 8 bits, and the use count

	// Guarded by Cache.mu.
	position int32 // in Cache.resident
	obsolete bool
}

// content is a prefix of a partition's rows. It is immutable, but a successor may use the spare capacity of its slices.
type content struct {
	rows []byte
	ids  []uint32 // separate, so that a filter does not touch the rows that it rejects
}

func (c *content) bytes() int64 { return int64(cap(c.rows) + 4*cap(c.ids) + contentOverhead) }

// NewCache returns a cache without a limit.
func NewCache() *Cache { return &Cache{} }

// SetLimit sets the size of the cache in bytes, and evicts any excess. 0 means no limit.
func (c *Cache) SetLimit(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit.Store(bytes)
	c.evictExcess()
}

// Bytes returns the memory that the cache uses.
func (c *Cache) Bytes() int64 { return c.bytes.Load() }

// fits reports whether size bytes are within the limit.
func (c *Cache) fits(size int64) bool {
	limit := c.limit.Load()
	return limit <= 0 || size <= limit
}

// uses returns the entry's use count, halved for each epoch since its last use.
func (e *cacheEntry) uses(epoch uint32) uint32 {
	usage := e.usage.Load()
	return usage & 0xff >> ((epoch - usage>>8) & 0xffffff)
}

// get counts a use of e, and returns its content or nil. Concurrent uses may be counted as one.
func (c *Cache) get(e *cacheEntry) *content {
	epoch := c.epoch.Load()
	if uses := e.uses(epoch); uses < maxUses {
		e.usage.Store(epoch<<8 | (uses + 1))
	}
	return e.content.Load()
}

// offer caches a copy of rows, if there is room or the partition is used often enough.
func (c *Cache) offer(e *cacheEntry, rows matrix) {
	if !c.admit(e, int64(len(rows.data))) {
		return
	}
	fresh := &content{rows: slices.Clone(rows.data), ids: make([]uint32, rows.len())}
	for i := range fresh.ids {
		fresh.ids[i] = rows.trailer(i).id()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := e.content.Load(); e.cacheable() && (old == nil || len(old.rows) < len(fresh.rows)) {
		c.store(e, fresh)
	}
}

func (e *cacheEntry) cacheable() bool { return !e.obsolete && !e.owner.forgotten.Load() }

// admit reports whether e should be cached, and makes room for it.
func (c *Cache) admit(e *cacheEntry, size int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !e.cacheable() || !c.fits(size) {
		return false
	}
	epoch := c.epoch.Load()
	for !c.fits(c.bytes.Load() + size) {
		victim := c.nextVictim()
		if e.uses(epoch) < victim.uses(epoch)+admissionMargin {
			c.rejections++
			if c.rejections > rejectionsPerEpoch*len(c.resident) {
				c.rejections = 0
				c.epoch.Add(1)
			}
			return false
		}
		c.evict(victim)
	}
	return true
}

// appendRow extends the content of e, if e is resident with exactly size bytes of rows. Other content is evicted.
func (c *Cache) appendRow(e *cacheEntry, size int, r row) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := e.content.Load()
	if old == nil || len(old.rows) != size {
		c.evict(e)
		return
	}
	rows := old.rows
	if size+len(r) > cap(rows) {
		rows = append(slices.Grow([]byte(nil), min(size+spareRows*len(r), maxSlots*len(r))), rows...)
	}
	c.store(e, &content{rows: append(rows, r...), ids: append(old.ids, r.id())})
}

// retire evicts an entry that the latest version of its index no longer has. Older versions then read from Pebble.
func (c *Cache) retire(e *cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.obsolete = true
	c.evict(e)
}

// removeAll evicts the entries of one index.
func (c *Cache) removeAll(owner *lineage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := len(c.resident) - 1; i >= 0; i-- {
		if c.resident[i].owner == owner {
			c.evict(c.resident[i])
		}
	}
}

// The remaining methods require c.mu.

func (c *Cache) store(e *cacheEntry, fresh *content) {
	if old := e.content.Swap(fresh); old != nil {
		c.bytes.Add(fresh.bytes() - old.bytes())
	} else {
		e.position = int32(len(c.resident))
		c.resident = append(c.resident, e)
		c.bytes.Add(fresh.bytes())
	}
	c.evictExcess()
}

func (c *Cache) evictExcess() {
	for !c.fits(c.bytes.Load()) {
		c.evict(c.nextVictim())
	}
}

// nextVictim returns the less used of the next two resident entries. The cache must not be empty.
func (c *Cache) nextVictim() *cacheEntry {
	c.hand = (c.hand + 2) % len(c.resident)
	a, b := c.resident[c.hand], c.resident[(c.hand+1)%len(c.resident)]
	if epoch := c.epoch.Load(); b.uses(epoch) < a.uses(epoch) {
		return b
	}
	return a
}

// evict does nothing unless e is resident.
func (c *Cache) evict(e *cacheEntry) {
	old := e.content.Swap(nil)
	if old == nil {
		return
	}
	c.bytes.Add(-old.bytes())
	last := len(c.resident) - 1
	c.resident[last].position = e.position
	c.resident[e.position] = c.resident[last]
	c.resident[last] = nil
	c.resident = c.resident[:last]
}
