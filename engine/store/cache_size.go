package store

import "github.com/cockroachdb/pebble/v2"

// SetSize makes the block cache hold at most the given number of bytes. It cannot grow beyond the size that it was made with. Calls
// must not be concurrent.
func (c *Cache) SetSize(bytes int64) {
	c.size.Store(min(bytes, c.blocks.MaxSize()))
	if c.releaseUnused != nil {
		(*c.releaseUnused)() // first, because two reservations together would empty the cache
	}
	c.releaseUnused = new(c.blocks.Reserve(int(max(c.blocks.MaxSize()-bytes, 0))))
}

// CacheMetrics describes the block cache.
type CacheMetrics struct {
	Bytes        int64
	Hits, Misses int64 // lookups of blocks since the cache was made
}

// Metrics returns the metrics of the block cache.
func (c *Cache) Metrics() CacheMetrics {
	m := c.blocks.Metrics()
	return CacheMetrics{m.Size, m.Hits, m.Misses}
}

// Pebble returns the caches of blocks and of open tables, for other Pebble databases of the node to share.
func (c *Cache) Pebble() (*pebble.Cache, *pebble.FileCache) { return c.blocks, c.tables }
