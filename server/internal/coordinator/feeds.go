package coordinator

import (
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/feeds"
	"github.com/larder-db/larder/server/node"
)

// Like indexes, change feeds are defined on every shard, so the FEED.* commands share this package's requests.

var errShardNotBorn = retryError{replyError("TRYAGAIN a new shard is still starting")}

// executeFeedOp is execute for the operations on feeds.
func (s *Service) executeFeedOp(sh *node.Shard, req *request) (*response, error) {
	switch req.Op {
	case opCreateFeed:
		name, args := command.CreateFeed, [][]byte{req.Spec}
		for _, end := range req.Streams {
			name, args = command.AdoptFeed, append(args, []byte(end))
		}
		return s.write(sh, req, name, args)
	case opAlterFeed:
		return s.write(sh, req, command.AlterFeed, [][]byte{req.Spec})
	case opFeedStreamEnds:
		d, err := keyspace.DecodeFeedDefinition(req.Spec)
		if err != nil {
			return nil, err
		}
		ends, err := sh.Engine.Keys().FeedStreamEnds(&d, req.Streams, sh.Group.Now())
		return &response{Names: ends}, err
	case opDropFeed:
		return s.write(sh, req, command.DropFeed, [][]byte{req.Spec, []byte(req.Index)})
	}
	statuses, err := sh.Engine.Keys().FeedStatuses(sh.Group.Now())
	return &response{Feeds: statuses}, err
}

// CreateFeed adds a feed to the shards that lack it. The feed continues those of the streams in adopt that exist, and a
// stream of its own name that has the records of a feed.
func (s *Service) CreateFeed(c Caller, d *keyspace.FeedDefinition, adopt []string) error {
	req := c.request(opCreateFeed, "feed.create", nil)
	req.Spec = d.Encode()
	list, err := s.inspect(c, request{Op: opFeedStreamEnds, DB: d.DB, Spec: req.Spec, Streams: adopt})
	if err != nil {
		return err
	}
	for _, p := range list {
		req.Streams = append(req.Streams, p.Names...)
	}
	created := false
	create := func(shard uint32) error {
		r, err := s.writeBornShard(shard, req)
		if err != nil {
			return partialWrite(created, err)
		}
		created = created || r.Count > 0
		return nil
	}
	// The shard that may have a key of the same name refuses before any other has changed.
	if owner := s.host.Node.Routing.Load().OwnerIn(d.DB, int(keyspace.Slot([]byte(d.Name)))).Shard; s.usesSlots() && owner != node.Nobody {
		if err := create(owner); err != nil {
			return err
		}
	}
	return s.eachShard(create)
}

// usesSlots reports whether the slot map decides which shard has a key.
func (s *Service) usesSlots() bool {
	return s.host.Node.Clustered || s.host.Node.Routing.Load().Sharded()
}

// writeBornShard is writeShard, once the shard has given up the slots of the others. It could not do so with a stream
// in one of them.
func (s *Service) writeBornShard(shard uint32, req request) (*response, error) {
	err := s.retry(time.Now().Add(maxRetryTime), func() error {
		if !s.usesSlots() {
			return nil
		}
		if v := s.host.Node.Member.View(); v != nil {
			if described := v.Metadata.Shard(shard); described == nil || described.Born {
				return nil
			}
		}
		return errShardNotBorn
	})
	if err != nil {
		return nil, err
	}
	return s.writeShard(shard, req)
}

// DropFeed removes a feed of the caller's database from all shards, and reports whether any had it.
func (s *Service) DropFeed(c Caller, name []byte) (dropped bool, err error) {
	req := c.request(opDropFeed, "feed.drop", name)
	req.Spec = strconv.AppendInt(nil, int64(c.DB), 10)
	return s.changeFeed(req)
}

// AlterFeed gives a feed the limits of d in all shards.
func (s *Service) AlterFeed(c Caller, d *keyspace.FeedDefinition) error {
	req := c.request(opAlterFeed, "feed.alter", nil)
	req.Spec = d.Encode()
	_, err := s.changeFeed(req)
	return err
}

// maxFeedPasses limits how often changeFeed visits the shards.
const maxFeedPasses = 8

// changeFeed sends a write to all shards, and reports whether it has changed any. A migration may bring the unchanged
// feed to a shard that has been visited, so it repeats until no shard changes.
func (s *Service) changeFeed(req request) (changed bool, err error) {
	for range maxFeedPasses {
		found := false
		err := s.eachShard(func(shard uint32) error {
			r, err := s.writeShard(shard, req)
			if err != nil {
				return partialWrite(changed, err)
			}
			if r.Count > 0 {
				found, changed = true, true
			}
			return nil
		})
		if err != nil || !found || !s.usesSlots() {
			return changed, err
		}
	}
	return true, partialWrite(true, errSlotsMoved)
}

// Feeds returns the feeds of the caller's database, sorted by name.
func (s *Service) Feeds(c Caller) ([]feeds.Feed, error) {
	list, err := s.inspect(c, request{Op: opListFeeds, DB: c.DB})
	if err != nil {
		return nil, err
	}
	var all []keyspace.FeedStatus
	for _, p := range list {
		all = append(all, slices.DeleteFunc(p.Feeds, func(f keyspace.FeedStatus) bool { return f.DB != c.DB })...)
	}
	return feeds.Merge(all, len(list)), nil
}

// FeedStatuses implements feeds.Cluster.
func (s *Service) FeedStatuses(db int, deadline time.Time) (map[uint32][]keyspace.FeedStatus, error) {
	list, err := s.scatter(db, deadline, func(int) request { return request{Op: opListFeeds} })
	if err != nil {
		return nil, err
	}
	byShard := map[uint32][]keyspace.FeedStatus{}
	for _, p := range list {
		byShard[p.shard] = p.Feeds
	}
	return byShard, nil
}

// ProposeForFeeds implements feeds.Cluster.
func (s *Service) ProposeForFeeds(sh *node.Shard, name string, args ...string) int64 {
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

// WatchFeeds runs s.FeedWatcher until Stop.
func (s *Service) WatchFeeds() { s.running.Go(func() { s.FeedWatcher.Run(s.ctx) }) }
