package eviction

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
)

// DatabaseUsage describes a database's data in the shards that this node has.
type DatabaseUsage struct {
	Keys, Bytes int64
	Estimated   bool  // Bytes comes from a sample, or is incomplete
	Limit       int64 // the part of the database's limit that belongs to these shards
	Full        bool  // writes that add data are refused in some shard
}

// DatabaseUsage returns the usage of all databases.
func (ev *Evictor) DatabaseUsage() (usage [keyspace.Databases]DatabaseUsage) {
	p := ev.policy.Load()
	ev.Shards.Each(func(sh *Shard) {
		for db, s := range sh.Engine.Keys().DatabaseSizes() {
			u := &usage[db]
			u.Keys += int64(float64(s.Keys)*s.Owned + 0.5)
			u.Bytes += int64(float64(s.Bytes) * s.Owned)
			u.Estimated = u.Estimated || s.Accuracy != front.Counted
			u.Full = u.Full || sh.IsDatabaseFull(db)
		}
		for _, c := range p.databases {
			usage[c.DB].Limit += keyspace.ShareOfLimit(c.MaxBytes, sh.Engine.Keys().Slots().Served())
		}
	})
	return usage
}
