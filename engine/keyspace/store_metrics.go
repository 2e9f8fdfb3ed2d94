package keyspace

import "github.com/larder-db/larder/engine/store"

// tableGarbage is a result of store.Usage, whose cost grows with the number of tables.
type tableGarbage struct {
	bytes   int64
	settled bool

	// The state of the store that it describes.
	index    uint64
	rewrites int64 // compactions and passes of garbage collection
}

// StoreMetrics returns the store's metrics. Unlike those of the store itself, their garbage includes overwritten records.
func (ks *Keyspace) StoreMetrics() store.Metrics {
	m, stored, g := ks.store.Metrics(), ks.StoredData(), ks.tableGarbage.Load()
	rewrites := m.Compactions + m.Collections
	if g == nil || !g.settled || g.index != stored.Index || g.rewrites != rewrites {
		u, ok := ks.store.Usage(stored.Records)
		if !ok || u.Index != stored.Index { // a checkpoint is being committed
			return m
		}
		g = &tableGarbage{bytes: u.TableGarbage, settled: u.Settled, index: u.Index, rewrites: rewrites}
		ks.tableGarbage.Store(g)
	}
	overwritten := min(max(g.bytes-(m.GarbageBytes-m.ValueGarbageBytes), 0), m.LiveBytes)
	m.GarbageBytes += overwritten
	m.LiveBytes -= overwritten
	return m
}
