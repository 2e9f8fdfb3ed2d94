package store

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/kv"
)

// SetSize makes the block cache hold at most the given number of bytes. It cannot grow beyond the size that it was made with. Calls
// must not be concurrent.
func (c *sharedCache) SetSize(bytes int64) {
	blocks, _ := kv.UnwrapCaches(c.pebble)
	c.size.Store(min(bytes, blocks.MaxSize()))
	if c.releaseUnused != nil {
		(*c.releaseUnused)() // first, because two reservations together would empty the cache
	}
	c.releaseUnused = new(blocks.Reserve(int(max(blocks.MaxSize()-bytes, 0))))
}

// CacheMetrics describes the block cache.
type CacheMetrics struct {
	Bytes        int64
	Hits, Misses int64 // lookups of blocks since the cache was made
}

// Metrics returns the metrics of the block cache.
func (c *sharedCache) Metrics() CacheMetrics {
	blocks, _ := kv.UnwrapCaches(c.pebble)
	m := blocks.Metrics()
	return CacheMetrics{m.Size, m.Hits, m.Misses}
}

// Pebble returns the caches of blocks and of open tables, for other Pebble databases of the node to share.
func (c *Cache) Pebble() (*pebble.Cache, *pebble.FileCache) { return kv.UnwrapCaches(c.pebble) }
