package searchcommands

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// feedPollInterval is how often a node updates the status of the feeds in the shards that it leads.
const feedPollInterval = time.Second

// maxTrimSteps limits the entries with which one poll trims the feeds of a shard.
const maxTrimSteps = 16

// WatchFeeds starts the goroutine that updates LedFeeds and applies their limits, until Stop.
func (s *Service) WatchFeeds() {
	s.running.Go(func() {
		for range node.Every(s.ctx, feedPollInterval, nil) {
			var all []keyspace.FeedStatus
			led := map[*node.Shard][]keyspace.FeedStatus{}
			for _, sh := range s.host.Node.Local() {
				if sh.Engine.Keys().Feeds() != nil && sh.Use() {
					led[sh] = s.pollFeeds(sh)
					all = append(all, led[sh]...)
					sh.Unuse()
				}
			}
			s.ledFeeds.Store(new(mergeFeeds(all, 0)))
			s.shrinkFeeds(led)
		}
	})
}

// TrimFeeds applies the limits of feeds in the shards that this node leads, without waiting for the next poll.
func (s *Service) TrimFeeds() {
	s.host.Node.Each(func(sh *node.Shard) {
		if sh.Engine.Keys().Feeds() != nil {
			s.pollFeeds(sh)
		}
	})
}

// pollFeeds returns the status of a shard's feeds if this node leads it, and enforces the limits that no write does.
func (s *Service) pollFeeds(sh *node.Shard) []keyspace.FeedStatus {
	if !sh.Group.CanRead() {
		return nil
	}
	list, err := sh.Engine.Keys().FeedStatuses(sh.Group.Now())
	if err != nil {
		s.host.Log.Warn("cannot read the status of feeds", "shard", sh.ID, "error", err)
	}
	if sh.Node.Internal().Supports(keyspace.CountedFeedsLevel) && slices.ContainsFunc(list, func(f keyspace.FeedStatus) bool { return f.HasEstimate() }) {
		s.proposeForFeeds(sh, command.TrimFeeds)
	}
	limitFeeds(list, sh.Internal().FeedQuotas(list), func(name string, args ...string) int64 { return s.proposeForFeeds(sh, name, args...) })
	return list
}

// limitFeeds proposes the quotas that a shard's feeds lack, and trims the feeds if needed. Quotas are refused during a
// rolling upgrade.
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
func (s *Service) shrinkFeeds(led map[*node.Shard][]keyspace.FeedStatus) {
	onNode, listed := sync.OnceValue(s.localFeeds), map[int]parts{}
	inCluster := func(db int) parts {
		if _, asked := listed[db]; !asked {
			listed[db] = s.clusterFeeds(db)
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
				excess = unreadBytes(inCluster(f.DB).feeds(nil), id) - q.Whole
			}
			if q := f.NodeQuota; q.Share < q.Whole {
				excess = max(excess, unreadBytes(onNode(), id)-q.Whole)
				for _, shards := range sh.Internal().FeedNeighbors() {
					excess = max(excess, unreadBytes(inCluster(f.DB).feeds(shards), id)-q.Whole)
				}
			}
			if excess > freed[id] && sh.Use() {
				freed[id] += s.shrinkFeed(sh, id, excess-freed[id])
				sh.Unuse()
			}
		}
	}
}

// shrinkFeed trims up to some bytes from a feed in one shard, and returns how many it has freed.
func (s *Service) shrinkFeed(sh *node.Shard, id feedID, bytes int64) (freed int64) {
	for step := 0; step < maxTrimSteps && freed < bytes; step++ {
		n := s.proposeForFeeds(sh, command.ShrinkFeed, strconv.Itoa(id.db), id.name, strconv.FormatInt(bytes-freed, 10))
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

// clusterFeeds returns the statuses of the feeds in the shards of a database, or nothing if one does not answer.
func (s *Service) clusterFeeds(db int) parts {
	list, err := s.scatter(db, time.Now().Add(feedPollInterval), func(int) request { return request{Op: opListFeeds} })
	if err != nil {
		return nil // the next poll tries again
	}
	return list
}

// feeds returns the statuses of the feeds in some shards, or in all if shards is nil.
func (list parts) feeds(shards []uint32) (all []keyspace.FeedStatus) {
	for _, p := range list {
		if shards == nil || slices.Contains(shards, p.shard) {
			all = append(all, p.Feeds...)
		}
	}
	return all
}

// localFeeds returns the statuses of the feeds in those of the node's replicas that are current and readable.
func (s *Service) localFeeds() (all []keyspace.FeedStatus) {
	for _, sh := range s.host.Node.Local() {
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

// proposeForFeeds proposes a command and returns its reply, or 0 if the shard accepts no writes now. The next poll tries
// again.
func (s *Service) proposeForFeeds(sh *node.Shard, name string, args ...string) int64 {
	var replies integerReplies
	words := [][]byte{[]byte(name)}
	for _, arg := range args {
		words = append(words, []byte(arg))
	}
	if s.host.ProposeWrites(sh, 0, false, command.Lookup(words[0]), &replies, words) != nil {
		return 0
	}
	return replies.sum
}

// LedFeeds returns the feeds with their streams in the shards that this node leads, as of the last poll.
func (s *Service) LedFeeds() []Feed {
	if list := s.ledFeeds.Load(); list != nil {
		return *list
	}
	return nil
}
