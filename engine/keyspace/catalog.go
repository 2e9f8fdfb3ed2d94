package keyspace

// catalog is the part of a shard's state that describes the shard instead of holding data. A published catalog is never modified, so
// readers need no lock, and a checkpoint captures it with one copy. The zero value is that of a new shard.
type catalog struct {
	slots     *Ownership        // nil if all slots are owned
	libraries *Libraries        // nil if there are none
	scripts   *keptScripts      // likewise
	indexes   []IndexDefinition // sorted by name
	feeds     *FeedSet          // nil if there are none
	settings  DatabaseSettings
}

// catalog returns the current catalog. It needs no lock.
func (ks *Keyspace) catalog() *catalog { return ks.currentCatalog.Load() }

// changeCatalogLocked publishes a changed copy of the catalog.
func (ks *Keyspace) changeCatalogLocked(change func(c *catalog)) {
	c := *ks.catalog()
	change(&c)
	ks.currentCatalog.Store(&c)
}

// replaceCatalogLocked publishes the catalog of another state. Readers see all of its parts change at once.
func (ks *Keyspace) replaceCatalogLocked(c *catalog) {
	ks.beforeOwnershipChange(c.slots)
	ks.currentCatalog.Store(c)
}
