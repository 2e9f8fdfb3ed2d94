package node

import (
	"cmp"

	"github.com/larder-db/larder/engine/keyspace"
)

// FeedQuotas returns the bytes that each feed of a database may take in the shard at the node's limit, or 0 for no
// limit. The feeds of all databases that evict share half of maxdisk, or of the memory if all data must fit there. The
// free space of the disk is no limit here, because records must not be lost when other files take it for a while.
// The result is empty while the settings of databases are in doubt.
func (sh *Shard) FeedQuotas(feeds []keyspace.FeedStatus) map[int]int64 {
	n := sh.Node
	p, limit := n.policy.Load(), n.config.Load().MaxDisk
	if p.inDoubt || n.isOutdated(p) {
		return nil
	}
	if memory := cmp.Or(p.tinyLimit, p.budget); p.allInMemory && memory > 0 {
		limit = min(cmp.Or(limit, memory), memory)
	}
	quotas, sharing := map[int]int64{}, int64(0)
	for _, f := range feeds {
		if quotas[f.DB] = 0; p.database(f.DB).evicts {
			quotas[f.DB], sharing = limit/2/int64(max(len(n.Local()), 1)), sharing+1
		}
	}
	for db := range quotas {
		quotas[db] /= max(sharing, 1)
	}
	return quotas
}
