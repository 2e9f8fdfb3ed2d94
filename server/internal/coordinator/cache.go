package coordinator

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session"
)

// Without cluster mode, CACHE.PURGE and CACHE.LIST use this package's requests for the shards that other nodes lead.

// PurgeOn implements session.Host.PurgeOn. A step may be repeated, so it does not count as a write here.
func (s *Service) PurgeOn(shard uint32, db int, importer bool, step session.PurgeStep) (reply []byte, done bool) {
	r, _, err := s.call(shard, request{Op: opPurge, DB: db, Importer: importer, Purge: &step}, time.Now().Add(maxRetryTime))
	switch {
	case err == nil:
		return r.Reply, true
	case mayRetry(err):
		return nil, false
	}
	return []byte("-" + errorText(err) + "\r\n"), true
}

func (s *Service) purge(sh *node.Shard, req *request) (*response, error) {
	reply, done := s.host.PurgeShard(sh, req.DB, req.Importer, *req.Purge)
	if !done {
		return nil, errSlotsMoved
	}
	return &response{Reply: reply}, nil
}

// CacheLister returns up to limit items of a kind for CACHE.LIST, from the shards that this node leads. An item consists of strings
// and int64s.
type CacheLister func(kind string, limit int) (items [][]any, err error)

// ListCache concatenates the results of CacheLister on all nodes that lead a shard.
func (s *Service) ListCache(kind string, limit int) (items [][]any, err error) {
	deadline := time.Now().Add(maxRetryTime)
	err = s.retry(deadline, func() error {
		items = nil
		asked := map[string]bool{}
		for _, o := range s.host.Node.Routing.Load().OwnersOf(keyspace.AllDatabases()) {
			if leader := o.LeaderID(); !asked[leader] {
				asked[leader] = true
				r, _, err := s.call(o.Shard, request{Op: opListCache, Command: kind, Limit: limit}, deadline)
				if err != nil {
					return err
				}
				items = append(items, r.Items...)
			}
		}
		return nil
	})
	if err != nil {
		return nil, replyError(errorText(err))
	}
	return items, nil
}
