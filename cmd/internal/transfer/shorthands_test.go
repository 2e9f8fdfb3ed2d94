package transfer

// This file has the accessors and shorthands that only tests use.

// Purge runs CACHE.PURGE over all shards, and returns the number of deleted keys.
func (c *Cache) Purge(prefix string) (deleted int64, err error) {
	for cursor := uint64(0); ; {
		var n int64
		cursor, n, err = c.PurgeStep(prefix, nil, cursor)
		if deleted += n; err != nil || cursor == 0 {
			return deleted, err
		}
	}
}
