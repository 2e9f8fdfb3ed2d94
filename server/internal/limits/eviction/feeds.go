package eviction

import (
	"cmp"

	"github.com/larder-db/larder/engine/keyspace"
)

// FeedQuotas returns the quota that each feed of a database has from the node's limit, with an equal share for each of
// the shards on this node, or on a follower's node that has more.
//
// The feeds of all databases that evict share half of maxdisk, or of the memory if all data must fit
// there. The free space of the disk is no limit here, because records must not be lost when other files take it for a
// while. The result is empty while the settings of databases are in doubt.
func (sh *Shard) FeedQuotas(feeds []keyspace.FeedStatus) map[int]keyspace.FeedQuota {
	ev := sh.ev
	p, limit := ev.policy.Load(), ev.Config.Load().MaxDisk
	if p.inDoubt || ev.isOutdated(p) {
		return nil
	}
	if memory := cmp.Or(p.TinyLimit, p.Budget); p.AllInMemory && memory > 0 {
		limit = min(cmp.Or(limit, memory), memory)
	}
	var sharing int64
	for _, f := range feeds {
		if p.database(f.DB).evicts {
			sharing++
		}
	}
	shards := max(len(ev.Shards.Local()), ev.node.Neighbors().MaxNeighborShards(sh.ID), 1)
	quotas := map[int]keyspace.FeedQuota{}
	for _, f := range feeds {
		var q keyspace.FeedQuota
		if limit > 0 && p.database(f.DB).evicts {
			q.Whole = max(limit/2/sharing, 1)
			q.Share = max(q.Whole/int64(shards), 1)
		}
		quotas[f.DB] = q
	}
	return quotas
}

// measureFeedSurplus returns the bytes by which the feeds of a database exceed the shard's share of its limit, and
// publishes them. Keys are not evicted to make room for these unread records. After an error it returns the last result.
func (sh *Shard) measureFeedSurplus(db int) int64 {
	keys := sh.Engine.Keys()
	if feeds, err := keys.FeedStatuses(keys.Clock()); err == nil {
		sh.publishFeedSurplus(feeds)
	}
	return sh.databases.feedSurplus[db].Load()
}

func (sh *Shard) publishFeedSurplus(feeds []keyspace.FeedStatus) {
	var surplus [keyspace.Databases]int64
	var total int64
	for _, f := range feeds {
		total += min(f.Bytes(), f.NodeQuota.Whole)
		if q := f.DatabaseQuota; q.Share < q.Whole {
			surplus[f.DB] += max(f.Bytes()-q.Share, 0)
		}
	}
	sh.evictable.feeds.Store(total)
	for db, bytes := range surplus {
		sh.databases.feedSurplus[db].Store(bytes)
	}
}
