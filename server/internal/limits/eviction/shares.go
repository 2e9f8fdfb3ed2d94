package eviction

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// A shard may use as much of a database's limit as the other shards leave. A node knows the sizes of its own replicas at once,
// and those of the other shards from the meta group's leader, about two seconds late. A size that is in doubt counts as 0, so
// doubt can let a database exceed its limit for a while, but evicts and refuses nothing.

// maxRemoteSizesAge is how long a node uses the sizes that it has received.
const maxRemoteSizesAge = 3 * time.Second

// remoteSizes has the sizes that the meta group's leader has sent last. It is immutable.
type remoteSizes struct {
	shards     map[uint32]plan.LimitedDatabases
	receivedAt time.Duration // uptime
}

// limitedSizes returns the sizes that count against the limits of databases, as far as they are known exactly.
func (sh *Shard) limitedSizes(p *Policy) (l plan.LimitedDatabases) {
	for _, c := range p.databases {
		if c.MaxBytes == 0 {
			continue
		}
		s := sh.Engine.Keys().DatabaseSize(c.DB)
		if s.Accuracy != front.Counted || s.Migrating {
			continue
		}
		if l.Bytes == nil {
			l = plan.LimitedDatabases{Slots: map[int]int{}, Bytes: map[int]int64{}}
		}
		if p.database(c.DB).evicts {
			s.Bytes = max(s.Bytes-sh.databases.feedSurplus[c.DB].Load(), 0)
		}
		l.Bytes[c.DB], l.Slots[c.DB] = s.Bytes, s.Slots
	}
	return l
}

// shardUse is the size of a database in one shard.
type shardUse struct {
	shard uint32
	slots int
	bytes int64
}

// databaseUses has the sizes of the limited databases in all shards. It is nil if no database has a limit.
type databaseUses struct {
	md   *metadata.Cluster  // nil if it is not known
	byDB map[int][]shardUse // ordered by the size per slot
}

// databaseUses returns the current sizes, or nil if there is nothing to share.
func (ev *Evictor) databaseUses(p *Policy) *databaseUses {
	if !slices.ContainsFunc(p.databases, func(c metadata.DatabaseConfig) bool { return c.MaxBytes > 0 }) {
		return nil
	}
	d := ev.Settings.Node.Metadata()
	if d == nil { // nothing is known about the other shards
		return new(databaseUses)
	}
	var remote map[uint32]plan.LimitedDatabases
	if r := ev.remoteSizes.Load(); r != nil && process.Uptime()-r.receivedAt <= maxRemoteSizesAge {
		remote = r.shards
	}
	local := map[uint32]plan.LimitedDatabases{}
	ev.Shards.Each(func(sh *Shard) {
		if len(d.Shards) > 1 && sh.isCurrent() {
			local[sh.ID] = sh.limitedSizes(p)
		}
	})
	return newDatabaseUses(d, local, remote)
}

// newDatabaseUses combines the sizes of the local replicas with those of the others. It omits the shards whose slots have
// changed since they were measured, or are changing.
func newDatabaseUses(d *metadata.Cluster, local, remote map[uint32]plan.LimitedDatabases) *databaseUses {
	u := &databaseUses{md: d, byDB: map[int][]shardUse{}}
	for i := range d.Shards {
		id := d.Shards[i].ID
		sizes := local[id]
		if sizes.Bytes == nil {
			sizes = remote[id]
		}
		for db, bytes := range sizes.Bytes {
			slots := metadata.CountSlots(d.SlotsIn(db, &d.Shards[i]))
			if slots > 0 && sizes.Slots[db] == slots && !slices.ContainsFunc(d.Migrations, func(m metadata.Migration) bool {
				return m.State != metadata.MigrationCopying && (m.From == id || m.To == id) && m.Databases.OrAll().Has(db)
			}) {
				u.byDB[db] = append(u.byDB[db], shardUse{id, slots, bytes})
			}
		}
	}
	for _, list := range u.byDB {
		slices.SortFunc(list, func(a, b shardUse) int {
			return cmp.Compare(float64(a.bytes)/float64(a.slots), float64(b.bytes)/float64(b.slots))
		})
	}
	return u
}

// slotsOf returns the number of slots that the metadata assigns to a shard in a database.
func (u *databaseUses) slotsOf(shard uint32, db int) int {
	if u.md == nil || u.md.Shard(shard) == nil {
		return 0
	}
	return metadata.CountSlots(u.md.SlotsIn(db, u.md.Shard(shard)))
}

// limitPart is a shard's part of a database's limit. It is immutable.
type limitPart struct {
	bytes int64
	// The part is valid only for this limit, and while the shard serves this number of slots.
	maxBytes int64
	slots    int
}

// partOf returns the part of a database's limit for a shard that serves a number of slots.
//
// If the database does not evict, that is all that the others do not use. Otherwise the shards that use the most per slot must
// give way: the part is the shard's share by slots, plus its share of all that the smaller shards leave. It does not depend on
// the shard's own size, so sizes that arrive late or twice evict nothing twice.
func (u *databaseUses) partOf(shard uint32, db int, d databasePolicy, slots int) limitPart {
	whole := min(d.maxBytes, math.MaxInt64/4)
	part := limitPart{bytes: whole, maxBytes: d.maxBytes, slots: slots}
	switch {
	case u == nil || slots == 0:
		part.bytes = keyspace.ShareOfLimit(whole, slots)
	case u.slotsOf(shard, db) != slots: // the others' sizes may include keys that are here now
	case !d.evicts:
		part.bytes = max(u.leftFor(map[uint32]bool{shard: true}, db, whole), 1)
	default:
		room, sharers := float64(whole), slots
		for _, other := range u.byDB[db] {
			if other.shard != shard {
				sharers += other.slots
			}
		}
		for _, other := range u.byDB[db] {
			if other.shard != shard {
				// Eviction keeps each shard slightly below its part, and that margin is not free for others.
				room -= min(float64(other.bytes)/evictionEnd, room*float64(other.slots)/float64(sharers))
				sharers -= other.slots
			}
		}
		part.bytes = max(int64(room), 1)
	}
	return part
}

// leftFor returns what the other shards leave of a database's limit to some shards. It is 0 if limits are divided by slots.
func (u *databaseUses) leftFor(shards map[uint32]bool, db int, maxBytes int64) int64 {
	if u == nil || len(shards) == 0 {
		return 0
	}
	for _, other := range u.byDB[db] {
		if !shards[other.shard] {
			maxBytes -= other.bytes
		}
	}
	return max(maxBytes, 0)
}

// limit returns the limit for the size s of a database whose limit in all shards is maxBytes.
//
// During a migration, s includes keys of other shards, whose size is not known. The shard then allows for the most that
// they can take, which is the whole limit.
func (p *limitPart) limit(maxBytes int64, s keyspace.DatabaseSize) int64 {
	whole := min(maxBytes, math.MaxInt64/4)
	bytes := whole
	if p != nil && p.maxBytes == maxBytes && p.slots == s.Slots {
		bytes = p.bytes
	}
	if s.Migrating {
		return bytes + whole
	}
	return bytes
}
