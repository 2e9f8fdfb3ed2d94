package feeds

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/node"
)

// feedPollInterval is how often a node updates the status of the feeds in the shards that it leads.
const feedPollInterval = time.Second

// maxTrimSteps limits the entries with which one poll trims the feeds of a shard.
const maxTrimSteps = 16

// Cluster is what a Watcher needs of the shards.
type Cluster interface {
	// FeedStatuses returns the statuses of the feeds in each shard of a database. It fails if one does not answer.
	FeedStatuses(db int, deadline time.Time) (map[uint32][]keyspace.FeedStatus, error)
	// ProposeForFeeds proposes a command and returns its reply, or 0 if the shard accepts no writes now.
	ProposeForFeeds(sh *node.Shard, name string, args ...string) int64
}

// Watcher polls the feeds in the shards that a node leads.
type Watcher struct {
	Node    *node.Node
	Cluster Cluster
	Log     *slog.Logger

	ledFeeds atomic.Pointer[[]Feed]
}

// Run updates the result of Led, and applies the limits of those feeds, until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for range background.Every(ctx, feedPollInterval, nil) {
		var all []keyspace.FeedStatus
		led := map[*node.Shard][]keyspace.FeedStatus{}
		for _, sh := range w.Node.Local() {
			if sh.Engine.Keys().Feeds() != nil && sh.Use() {
				led[sh] = w.Poll(sh)
				all = append(all, led[sh]...)
				sh.Unuse()
			}
		}
		w.ledFeeds.Store(new(Merge(all, 0)))
		w.shrinkFeeds(led)
	}
}

// Trim applies the limits of feeds in the shards that this node leads, without waiting for the next poll.
func (w *Watcher) Trim() {
	w.Node.Each(func(sh *node.Shard) {
		if sh.Engine.Keys().Feeds() != nil {
			w.Poll(sh)
		}
	})
}

// Poll returns the status of a shard's feeds if this node leads it, and enforces the limits that no write does.
func (w *Watcher) Poll(sh *node.Shard) []keyspace.FeedStatus {
	if !sh.Group.CanRead() {
		return nil
	}
	list, err := sh.Engine.Keys().FeedStatuses(sh.Group.Now())
	if err != nil {
		w.Log.Warn("cannot read the status of feeds", "shard", sh.ID, "error", err)
	}
	if slices.ContainsFunc(list, func(f keyspace.FeedStatus) bool { return f.HasEstimate() }) {
		w.Cluster.ProposeForFeeds(sh, command.TrimFeeds)
	}
	limitFeeds(list, sh.FeedQuotas(list), func(name string, args ...string) int64 { return w.Cluster.ProposeForFeeds(sh, name, args...) })
	return list
}

// limitFeeds proposes the quotas that a shard's feeds lack, and trims the feeds if needed.
func limitFeeds(list []keyspace.FeedStatus, quotas map[int]keyspace.FeedQuota, propose func(name string, args ...string) int64) {
	trim, proposed := false, map[int]bool{}
	for _, f := range list {
		if q, known := quotas[f.DB]; known && f.NodeQuota != q && !proposed[f.DB] {
			proposed[f.DB] = true
			if propose(command.LimitFeeds, strconv.Itoa(f.DB), strconv.FormatInt(q.Whole, 10), strconv.FormatInt(q.Share, 10)) > 0 {
				trim = true
			}
		}
		trim = trim || f.NeedsTrimming()
	}
	for step := 0; trim && step < maxTrimSteps; step++ {
		trim = propose(command.TrimFeeds) > 0
	}
}

// shrinkFeeds trims the feeds that exceed their share in a shard that this node leads, as far as their unacknowledged
// records exceed a whole quota: that of the database in the cluster, or that of a node in its replicas.
func (w *Watcher) shrinkFeeds(led map[*node.Shard][]keyspace.FeedStatus) {
	onNode, listed := sync.OnceValue(w.localFeeds), map[int]shardStatuses{}
	inCluster := func(db int) shardStatuses {
		if _, asked := listed[db]; !asked {
			// After a failure the list is empty, and the next poll tries again.
			listed[db], _ = w.Cluster.FeedStatuses(db, time.Now().Add(feedPollInterval))
		}
		return listed[db]
	}
	freed := map[feedID]int64{}
	for sh, list := range led {
		for _, f := range list {
			if f.Reject || f.Surplus() == 0 || f.NeedsTrimming() || sh.Engine.Keys().Following() != nil {
				continue
			}
			id, excess := feedID{f.DB, f.Name}, int64(0)
			if q := f.DatabaseQuota; q.Share < q.Whole {
				excess = unreadBytes(inCluster(f.DB).of(nil), id) - q.Whole
			}
			if q := f.NodeQuota; q.Share < q.Whole {
				excess = max(excess, unreadBytes(onNode(), id)-q.Whole)
				for _, shards := range sh.FeedNeighbors() {
					excess = max(excess, unreadBytes(inCluster(f.DB).of(shards), id)-q.Whole)
				}
			}
			if excess > freed[id] && sh.Use() {
				freed[id] += w.shrinkFeed(sh, id, excess-freed[id])
				sh.Unuse()
			}
		}
	}
}

// shrinkFeed trims up to some bytes from a feed in one shard, and returns how many it has freed.
func (w *Watcher) shrinkFeed(sh *node.Shard, id feedID, bytes int64) (freed int64) {
	for step := 0; step < maxTrimSteps && freed < bytes; step++ {
		n := w.Cluster.ProposeForFeeds(sh, command.ShrinkFeed, strconv.Itoa(id.db), id.name, strconv.FormatInt(bytes-freed, 10))
		if n <= 0 {
			break
		}
		freed += n
	}
	return freed
}

type feedID struct {
	db   int
	name string
}

// shardStatuses has the statuses of feeds by shard.
type shardStatuses map[uint32][]keyspace.FeedStatus

// of returns the statuses of some shards, or of all if shards is nil.
func (x shardStatuses) of(shards []uint32) (all []keyspace.FeedStatus) {
	for _, shard := range slices.Sorted(maps.Keys(x)) {
		if shards == nil || slices.Contains(shards, shard) {
			all = append(all, x[shard]...)
		}
	}
	return all
}

// localFeeds returns the statuses of the feeds in those of the node's replicas that are current and readable.
func (w *Watcher) localFeeds() (all []keyspace.FeedStatus) {
	for _, sh := range w.Node.Local() {
		if !sh.Engine.Behind() && sh.Use() {
			list, _ := sh.Engine.Keys().FeedStatuses(sh.Group.Now()) // the store reports damage by itself
			all = append(all, list...)
			sh.Unuse()
		}
	}
	return all
}

// unreadBytes returns a lower bound for the size of a feed's unacknowledged records: that of the streams that have no
// others, and whose size is exact. A migrating stream counts once, although two shards may list it.
func unreadBytes(statuses []keyspace.FeedStatus, id feedID) (total int64) {
	var counted []string
	for _, f := range statuses {
		for _, s := range f.Streams {
			if id == (feedID{f.DB, f.Name}) && !s.Acknowledged && !s.Estimated && !slices.Contains(counted, s.Key) {
				total, counted = total+s.Bytes, append(counted, s.Key)
			}
		}
	}
	return total
}

// Led returns the feeds with their streams in the shards that this node leads, as of the last poll.
func (w *Watcher) Led() []Feed {
	if list := w.ledFeeds.Load(); list != nil {
		return *list
	}
	return nil
}
