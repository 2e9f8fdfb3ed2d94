package eviction

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// evictableSurveyInterval is how often the evictable part of a shard's data is determined.
const evictableSurveyInterval = time.Second

// evictableData is the size of a shard's data, and the part of it that no policy evicts.
type evictableData struct {
	total, kept atomic.Int64  // bytes
	feeds       atomic.Int64  // bytes of the feeds, as far as they are within the node's quota
	surveyAt    time.Duration // uptime; only LimitDatabases uses it
}

// evictsFromDisk reports whether eviction can make room on the disk.
func (sh *Shard) evictsFromDisk() bool { return sh.mayEvict() && !sh.nothingToEvictOnDisk.Load() }

// Evictable reports whether eviction can make room on the disk, the size of the data, and the part that it cannot free.
func (sh *Shard) Evictable() (evicts bool, total, kept int64) {
	total = sh.evictable.total.Load()
	if sh.nothingToEvictOnDisk.Load() {
		return false, total, total
	}
	return sh.mayEvict(), total, min(sh.evictable.kept.Load(), total)
}

// surveyEvictableData occasionally starts to update Shard.evictable.
func (sh *Shard) surveyEvictableData(p *Policy) {
	e, keys := &sh.evictable, sh.Engine.Keys()
	if now := process.Uptime(); p.Evicts && now >= e.surveyAt && !sh.Engine.Behind() {
		e.surveyAt = now + evictableSurveyInterval
		sh.Start(&sh.jobs.measureEvictable, func(context.Context) {
			feeds, err := keys.FeedStatuses(keys.Clock())
			if err == nil { // the store reports damage by itself
				sh.publishFeedSurplus(feeds)
			}
			total, kept := unevictableBytes(p, keys.DatabaseSizes(), feeds, keys.Claimed())
			e.total.Store(total)
			e.kept.Store(kept)
			if sh.BeyondLow() { // a follower's share depends on the ranking too
				sh.ev.rank(p)
			}
		})
	}
}

// unevictableBytes returns the total size of the databases, and the part that their policies do not evict. Under a volatile
// policy, it assumes that keys with and without a TTL have the same average size.
func unevictableBytes(p *Policy, sizes []keyspace.DatabaseSize, feeds []keyspace.FeedStatus, claimed keyspace.DatabaseSet) (total, kept int64) {
	var streams [keyspace.Databases]int64
	for _, f := range feeds {
		for _, s := range f.Streams {
			streams[f.DB] += s.Bytes
		}
	}
	for db, s := range sizes {
		evictable := max(s.Bytes-streams[db], 0)
		switch d := p.inShard(db, claimed); {
		case !d.evicts:
			evictable = 0
		case d.rule.Timed:
			evictable = int64(float64(evictable) * float64(s.Timed+s.Remnants) / float64(max(s.Keys+s.Remnants, 1)))
		}
		total, kept = total+s.Bytes, kept+s.Bytes-evictable
	}
	return total, kept
}
