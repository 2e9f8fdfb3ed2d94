package coordinator

import (
	"cmp"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
)

// read is scatter for a request that names an index. It repeats the request until the shards have used the same index and
// the same statistics. The result is empty if there is no such index.
//
// While FT.ALIASUPDATE visits the shards, or after it has failed halfway, they disagree about an alias. The first shard
// then decides.
func (s *Service) read(deadline time.Time, build func(shards int) request) (parts, error) {
	var target string
	var global *index.Statistics
	shared := false
	for {
		list, err := s.scatter(keyspace.IndexedDB, deadline, func(shards int) request {
			req := build(shards)
			if req.Target = cmp.Or(req.Target, target); req.Query != nil && shards > 1 {
				q := *req.Query
				q.SharesStatistics, q.Global, req.Query = !shared, global, &q
			}
			return req
		})
		if err != nil || len(list) == 0 {
			return nil, err
		}
		first := list[0].Target
		agree := !slices.ContainsFunc(list, func(p part) bool { return p.Target != first })
		switch {
		case first != "" && target == "" && (!agree || list.lackIndex()):
			target = first
		case target != "" && list[0].NoIndex, !agree && !list.lackIndex(): // the name has another meaning by now
			list.close()
			return nil, errReplaced
		case list.lackIndex():
			list.close()
			return nil, s.checkTarget(deadline, build, target)
		case !shared && slices.ContainsFunc(list, func(p part) bool { return p.Statistics != nil }):
			target, global, shared = first, list.statistics(), true
		default:
			return list, nil
		}
		list.close()
	}
}

// checkTarget is called if a shard other than the first lacks the index target. It returns errReplaced if the alias that led
// there has changed, so that the index may just have been dropped.
func (s *Service) checkTarget(deadline time.Time, build func(shards int) request, target string) error {
	if target == "" {
		return nil
	}
	list, err := s.scatter(keyspace.IndexedDB, deadline, func(shards int) request { return request{Op: opDefinition, Index: build(shards).Index} })
	if err == nil && len(list) > 0 && list[0].Target != target {
		return errReplaced
	}
	return err
}

// statistics returns the sum of the parts' statistics. It returns nil if a part has none: its node runs an earlier
// release, and scores by its own.
func (list parts) statistics() *index.Statistics {
	sum := &index.Statistics{}
	for _, p := range list {
		if p.Statistics == nil {
			return nil
		}
		sum.Add(p.Statistics)
	}
	return sum
}

// inspect is scatter with retries, for a request without pages. It is read if the request concerns an index.
func (s *Service) inspect(c Caller, req request) (parts, error) {
	return s.inspectUntil(c.Arrived.Add(max(s.timeout(), maxRetryTime)), req)
}

// inspectUntil is inspect with a given deadline.
func (s *Service) inspectUntil(deadline time.Time, req request) (list parts, err error) {
	build := func(int) request { return req }
	err = s.retry(deadline, func() (err error) {
		if req.Op == opInfo || req.Op == opDefinition {
			list, err = s.read(deadline, build)
		} else {
			list, err = s.scatter(req.DB, deadline, build)
		}
		return err
	})
	return list, err
}
