package coordinator

import (
	"sync"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/node"
)

// Without cluster mode, INFO keyspace describes all shards. It uses this package's requests for those of other nodes.

const (
	countTimeout = 250 * time.Millisecond
	// countRetryDelay is how long a shard that has not answered is left out, so that it does not delay every INFO.
	countRetryDelay = 2 * time.Second
)

// KeyCount describes the keys of a database.
type KeyCount struct {
	Keys, Timed, Fields int64   // as in keyspace.Stats
	Sampled             int64   // those of Timed whose mean deadline is known
	Deadlines           float64 // the sum of their deadlines, in Unix milliseconds
}

// KeyCounts has the databases that are not empty.
type KeyCounts map[int]KeyCount

// Add adds the counts of another shard.
func (sum KeyCounts) Add(counts KeyCounts) {
	for db, c := range counts {
		t := sum[db]
		sum[db] = KeyCount{t.Keys + c.Keys, t.Timed + c.Timed, t.Fields + c.Fields, t.Sampled + c.Sampled, t.Deadlines + c.Deadlines}
	}
}

// CountsOf extracts the counts of a shard or a node.
func CountsOf(s *keyspace.Stats) KeyCounts {
	counts := KeyCounts{}
	for db, keys := range &s.Keys {
		if keys > 0 {
			c := KeyCount{Keys: keys, Timed: s.Timed[db], Fields: s.Fields[db]}
			if s.Due[db] > 0 {
				c.Sampled, c.Deadlines = c.Timed, float64(c.Timed)*float64(s.Due[db])
			}
			counts[db] = c
		}
	}
	return counts
}

func countShard(sh *node.Shard) KeyCounts { return CountsOf(new(sh.Summary().Stats)) }

// silentShards has the times at which shards last failed to return their counts.
type silentShards struct {
	mu    lock.Leaf
	since map[uint32]time.Time
}

func (x *silentShards) has(shard uint32) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if at, listed := x.since[shard]; listed && time.Since(at) < countRetryDelay {
		return true
	}
	delete(x.since, shard)
	return false
}

func (x *silentShards) add(shard uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.since == nil {
		x.since = map[uint32]time.Time{}
	}
	x.since[shard] = time.Now()
}

// CountKeys adds up the keys of all shards. It omits those that have neither a local replica nor a leader that answers.
func (s *Service) CountKeys() KeyCounts {
	ids, _ := s.shardIDs(anyDatabase)
	list := make([]KeyCounts, len(ids))
	concurrently(len(ids), func(i int) { list[i] = s.countKeysOf(ids[i]) })
	sum := KeyCounts{}
	for _, counts := range list {
		sum.Add(counts)
	}
	return sum
}

// countKeysOf prefers a local replica that is up to date, and then the leader.
func (s *Service) countKeysOf(shard uint32) KeyCounts {
	sh := s.host.Node.Shard(shard)
	if (sh == nil || !sh.Leads() && !sh.Group.IsCurrent()) && !s.silent.has(shard) {
		r, _, err := s.call(shard, request{Op: opCountKeys}, time.Now().Add(countTimeout))
		if err == nil {
			return r.Keys
		}
		if !mayRetry(err) { // the other errors take no time
			s.silent.add(shard)
		}
	}
	if sh == nil || !sh.Use() {
		return nil
	}
	defer sh.Unuse()
	return countShard(sh)
}

// concurrently calls do for the numbers below n, maxConcurrentShards at a time.
func concurrently(n int, do func(i int)) {
	if n == 1 {
		do(0)
		return
	}
	var running sync.WaitGroup
	turns := make(chan struct{}, maxConcurrentShards)
	for i := range n {
		turns <- struct{}{}
		running.Go(func() {
			do(i)
			<-turns
		})
	}
	running.Wait()
}
