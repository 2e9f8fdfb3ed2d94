package eviction

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// At a limit of the node, the database that is furthest above its share loses keys first, whichever shards hold it. Its share is its
// limit, or else the average size of the databases. Jobs count towards neither, and are evicted when next to nothing else is left.
//
// Each node ranks all of its replicas, so nodes with the same shards agree on which leaders evict. Estimates only direct that work:
// a shard searches all its databases for other keys before it evicts a job.

const (
	// Databases from this fraction of the highest fill on lose keys too. Otherwise two nodes with slightly different sizes could
	// each leave the eviction to the other.
	minCompetingFill = 0.8
	// Jobs are evicted once the other evictable keys of all shards are less than this part of them.
	leftoverDivisor = 32
	// sparedDataLifetime is how long a sparedData is used.
	sparedDataLifetime = time.Second
)

// sparedData is the size of the jobs in a shard's part of a database, or that of the whole part if it had no other evictable key.
// Later growth counts as evictable, so an outdated value endangers no job.
type sparedData struct {
	bytes     int64
	expiresAt time.Duration // uptime
}

// sparedBytes returns the current sparedData of a database. It may read from the store.
func (sh *Shard) sparedBytes(db int, hasJobs bool) (bytes int64) {
	if s := sh.spared[db].Load(); s != nil && process.Uptime() < s.expiresAt {
		return s.bytes
	}
	if hasJobs {
		bytes, _ = sh.Engine.Keys().JobBytes(db, rand.Uint64) // the store reports damage by itself
		sh.spared[db].Store(&sparedData{bytes, process.Uptime() + sparedDataLifetime})
	}
	return bytes
}

// noteOnlySpared records that a search of a database has found nothing to evict, except perhaps jobs.
func (sh *Shard) noteOnlySpared(db int) {
	sh.spared[db].Store(&sparedData{sh.Engine.Keys().DatabaseSize(db).Bytes, process.Uptime() + sparedDataLifetime})
}

// queues returns the databases that hold jobs which their policy could evict. A mark in one shard counts for the others too,
// because the keys of a job can be in other slots than the list from which it is popped.
func (ev *Evictor) queues(p *Policy) (set keyspace.DatabaseSet) {
	ev.Shards.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		for db := range keys.Queues().All() {
			if d := p.database(db); d.evicts && !d.rule.Timed && keys.SlotsOf(db).Served() > 0 {
				set = set.Union(keyspace.DatabasesOf(db))
			}
		}
	})
	return set
}

// jobShare estimates the fraction of the shard's data that is in jobs.
func (sh *Shard) jobShare(p *Policy) float64 {
	queues := sh.ev.queues(p)
	if queues.IsZero() {
		return 0
	}
	var jobs, total int64
	for db, size := range sh.Engine.Keys().DatabaseSizes() {
		if queues.Has(db) {
			jobs += min(sh.sparedBytes(db, true), size.Bytes)
		}
		total += size.Bytes
	}
	return float64(jobs) / float64(max(total, 1))
}

// holding is a shard's part of a database.
type holding struct {
	keyspace.DatabaseSize
	spared int64 // of Bytes; see sparedData
	evicts bool  // its policy allows it to lose some of its keys
}

// ranking determines which databases and shards lose keys at a limit of the node.
type ranking struct {
	policy   *Policy
	queues   keyspace.DatabaseSet
	holdings map[*Shard][]holding // by database

	fills     [keyspace.Databases]float64 // the size of each database relative to its share
	maxFill   float64                     // among the databases that have evictable keys
	onlyJobs  bool                        // next to nothing else is evictable
	isInDoubt bool                        // some size is not known yet, as after a restart
}

// rank returns the current ranking, and updates WantsShelter.
func (ev *Evictor) rank(p *Policy) *ranking {
	queues, holdings := ev.queues(p), map[*Shard][]holding{}
	ev.Shards.Each(func(sh *Shard) {
		keys := sh.Engine.Keys()
		sizes := keys.DatabaseSizes()
		list := make([]holding, len(sizes))
		for db, s := range sizes {
			list[db].DatabaseSize = s
			if s.Keys+s.Remnants > 0 {
				d := p.inShard(db, keys.Claimed())
				list[db].evicts = d.evicts && !keys.Importing() && (!d.rule.Timed || s.Timed+s.Remnants > 0)
				list[db].spared = min(sh.sparedBytes(db, queues.Has(db)), s.Bytes)
			}
		}
		holdings[sh] = list
	})
	r := newRanking(p, queues, holdings)
	for sh := range holdings {
		sh.wantsShelter.Store(r.shelters(sh))
	}
	return r
}

// WantsShelter reports whether, by the last ranking, other shards of the node have to make room for this one.
func (sh *Shard) WantsShelter() bool { return sh.wantsShelter.Load() && sh.ev.policy.Load().Evicts }

func newRanking(p *Policy, queues keyspace.DatabaseSet, holdings map[*Shard][]holding) *ranking {
	r := &ranking{policy: p, queues: queues, holdings: holdings}
	var bytes, slots, evictable [keyspace.Databases]float64
	var used keyspace.DatabaseSet
	var total, jobs, others float64
	for _, list := range holdings {
		for db, h := range list {
			slots[db] += float64(h.Slots)
			if h.Keys+h.Remnants == 0 {
				continue
			}
			used = used.Union(keyspace.DatabasesOf(db))
			bytes[db] += float64(h.Bytes - h.spared)
			total += float64(h.Bytes - h.spared)
			evictable[db] += r.evictableBytes(db, h)
			others += r.evictableBytes(db, h)
			jobs += r.jobBytes(db, h)
			r.isInDoubt = r.isInDoubt || h.Accuracy == front.Unmeasured
		}
	}
	for db := range used.All() {
		limit := float64(p.database(db).maxBytes) * slots[db] / keyspace.SlotCount
		r.fills[db] = bytes[db] / cmp.Or(limit, total/float64(used.Len()), 1)
		if evictable[db] > 0 {
			r.maxFill = max(r.maxFill, r.fills[db])
		}
	}
	r.onlyJobs = !r.isInDoubt && others <= jobs/leftoverDivisor
	return r
}

// evictableBytes returns the size of the evictable keys that are no jobs. Under a volatile policy, it assumes that keys with and
// without a TTL have the same average size.
func (r *ranking) evictableBytes(db int, h holding) float64 {
	switch {
	case !h.evicts:
		return 0
	case r.policy.database(db).rule.Timed:
		return float64(h.Bytes-h.spared) * float64(h.Timed+h.Remnants) / float64(h.Keys+h.Remnants)
	}
	return float64(h.Bytes - h.spared)
}

func (r *ranking) jobBytes(db int, h holding) float64 {
	if h.evicts && r.queues.Has(db) {
		return float64(h.spared)
	}
	return 0
}

// exposure returns the fraction of a shard's data that is next to be evicted. With anyDatabase, the rank of a database does not matter.
func (r *ranking) exposure(sh *Shard, anyDatabase bool) float64 {
	if r.isInDoubt {
		return 1
	}
	var exposed, total float64
	for db, h := range r.holdings[sh] {
		total += float64(h.Bytes)
		switch bytes := r.evictableBytes(db, h); {
		case r.onlyJobs:
			exposed += bytes + r.jobBytes(db, h)
		case anyDatabase:
			exposed += bytes
		case bytes > 0:
			exposed += bytes * governor.Ramp(r.fills[db]/r.maxFill, minCompetingFill, 1)
		}
	}
	return exposed / max(total, 1)
}

// shelters reports whether other shards have to make room for sh.
func (r *ranking) shelters(sh *Shard) bool {
	if r.exposure(sh, false) > 0 {
		return false
	}
	for other := range r.holdings {
		if r.exposure(other, false) > 0 {
			return true
		}
	}
	return false
}

// takesJobs reports whether a shard that has no other evictable keys may lose jobs.
func (r *ranking) takesJobs() bool { return r.onlyJobs || len(r.holdings) == 1 }

// order returns the databases of a shard that may lose keys, starting with the one that is furthest above its share.
func (r *ranking) order(sh *Shard) (order []int) {
	for db, h := range r.holdings[sh] {
		if h.evicts {
			order = append(order, db)
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(r.fills[b], r.fills[a]) })
	return order
}

// queuesBySize returns the databases of a shard that may lose jobs, the largest first.
func (r *ranking) queuesBySize(sh *Shard) []int {
	list := r.holdings[sh]
	order := slices.DeleteFunc(r.order(sh), func(db int) bool { return !r.queues.Has(db) })
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(list[b].Bytes, list[a].Bytes) })
	return order
}
