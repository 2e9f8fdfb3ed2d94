package node

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// RemovedKeys counts keys that the server has deleted by itself, by database.
type RemovedKeys [keyspace.Databases]atomic.Int64

// Reset sets all counts to zero.
func (r *RemovedKeys) Reset() {
	for db := range r {
		r[db].Store(0)
	}
}

// removedKeyCounter receives the replies of a batch, and sums the numbers of keys that its commands removed.
type removedKeyCounter struct {
	keys       int64
	databases  []int // of each command; nil if byDatabase is nil
	byDatabase *RemovedKeys
	before     int64 // the value of keys before the current command
}

// Begin implements engine.Replies.
func (c *removedKeyCounter) Begin(int) reply.Writer {
	c.before = c.keys
	return intSummer{reply.Discard, &c.keys}
}

// End implements engine.Replies.
func (c *removedKeyCounter) End(i int) {
	if c.byDatabase != nil {
		c.byDatabase[c.databases[i]].Add(c.keys - c.before)
	}
}

// DatabaseUsage describes a database's data in the shards that this node has.
type DatabaseUsage struct {
	Keys, Bytes int64
	Estimated   bool  // Bytes comes from a sample, or is incomplete
	Limit       int64 // the part of the database's limit that belongs to these shards
	Full        bool  // writes that add data are refused in some shard
}

// DatabaseUsage returns the usage of all databases.
func (n *Node) DatabaseUsage() (usage [keyspace.Databases]DatabaseUsage) {
	p := n.policy.Load()
	n.Each(func(sh *Shard) {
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
