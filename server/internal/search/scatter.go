package search

import (
	"errors"
	"math/bits"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/search/index"
	"github.com/larder-db/larder/internal/search/replica"
)

const (
	// maxRetryTime is how long a command waits for a leader, or for slots to stop moving, even if its timeout is longer.
	maxRetryTime  = 10 * time.Second
	minRetryDelay = 2 * time.Millisecond
	maxRetryDelay = 100 * time.Millisecond
	// maxConcurrentShards is the number of shards that work on one command at a time.
	maxConcurrentShards = 16
)

// retry calls attempt until it returns an error that does not allow a retry, or time is up.
func (s *Service) retry(deadline time.Time, attempt func() error) error {
	var until time.Time
	for delay := minRetryDelay; ; delay = backoff.Next(delay, minRetryDelay, maxRetryDelay) {
		err := attempt()
		if err == nil || !mayRetry(err) {
			return err
		}
		if until.IsZero() {
			until = time.Now().Add(min(time.Until(deadline), maxRetryTime))
		}
		if time.Until(until) < delay || backoff.Sleep(s.ctx, delay) != nil {
			return err
		}
	}
}

// anyDatabase makes shardIDs return all shards.
const anyDatabase = -1

// shardIDs returns the shards that may have keys of a database in ascending order, and the number of its slots that are assigned
// to them.
func (s *Service) shardIDs(db int) (ids []uint32, slots int, err error) {
	if sole := s.host.Node.Routing.Load().Sole; sole != nil {
		return []uint32{sole.ID}, keyspace.SlotCount, nil
	}
	v := s.host.Node.Member.View()
	if v == nil || len(v.Document.Shards) == 0 {
		return nil, 0, errNoLeader
	}
	for i := range v.Document.Shards {
		shard := &v.Document.Shards[i]
		owned := cluster.CountSlots(v.Document.SlotsIn(max(db, 0), shard))
		migrates := func(m cluster.Migration) bool {
			return (m.To == shard.ID || m.From == shard.ID) && m.Databases.OrAll().Has(db)
		}
		if owned > 0 || db == anyDatabase || s.host.Node.Clustered || slices.ContainsFunc(v.Document.Migrations, migrates) {
			ids, slots = append(ids, shard.ID), slots+owned
		}
	}
	slices.Sort(ids)
	return ids, slots, nil
}

// call sends a request to the leader of a shard; see execute.
func (s *Service) call(shard uint32, req request, deadline time.Time) (*response, pager, error) {
	req.Shard = shard
	if s.ctx.Err() != nil {
		return nil, nil, replyError("ERR the server is shutting down")
	}
	if sh := s.host.Node.Shard(shard); sh != nil && sh.Leads() {
		return s.execute(&req, deadline)
	}
	m := s.host.Node.Member
	v := m.View()
	if v == nil {
		return nil, nil, errNoLeader
	}
	leader, _ := m.LeaderOf(v, shard)
	if leader == "" || string(leader) == m.ID.Node {
		return nil, nil, errNoLeader
	}
	return s.callNode(v, leader, &req, deadline)
}

// part is the result of a read on one shard. It has the current page of a query.
type part struct {
	*response
	rest  pager  // may be nil
	shard uint32 // set by scatter
}

// peek returns the next hit, or nil at the end. It is valid until the hit is removed from Hits.
func (p *part) peek(deadline time.Time) (*replica.Hit, error) {
	for len(p.Hits) == 0 {
		if !p.More {
			return nil, nil
		}
		r, err := p.rest.next(deadline)
		if err != nil {
			return nil, err
		}
		p.Hits, p.More = r.Hits, r.More
	}
	return &p.Hits[0], nil
}

type parts []part

func (list parts) close() {
	for _, p := range list {
		if p.rest != nil {
			p.rest.close()
		}
	}
}

// lackIndex reports whether a shard lacks the index. That is usually true of all or none; otherwise FT.CREATE or
// FT.DROPINDEX has failed halfway, and repeating either repairs it.
func (list parts) lackIndex() bool {
	return slices.ContainsFunc(list, func(p part) bool { return p.NoIndex })
}

// scatter sends a read to the shards of a database, and returns the results of those that have slots. Together they cover
// each slot once. build returns the request, given the number of shards. The caller must close the result.
func (s *Service) scatter(db int, deadline time.Time, build func(shards int) request) (parts, error) {
	ids, assigned, err := s.shardIDs(db)
	if err != nil {
		return nil, err
	}
	req := build(len(ids))
	req.DB = db
	list, errs := make(parts, len(ids)), make([]error, len(ids))
	concurrently(len(ids), func(i int) {
		list[i].shard = ids[i]
		list[i].response, list[i].rest, errs[i] = s.call(ids[i], req, deadline)
	})
	for _, e := range errs {
		if e != nil && (err == nil || mayRetry(err)) {
			err = e
		}
	}
	if err == nil && !list.cover(assigned) {
		err = errSlotsMoved
	}
	if err != nil {
		list.close()
		return nil, err
	}
	return slices.DeleteFunc(list, func(p part) bool {
		empty := p.ownsNoSlots()
		if empty {
			parts{p}.close()
		}
		return empty
	}), nil
}

// cover reports whether the parts have at least n slots, and none twice. During a migration, the shards may have
// answered before and after a step.
func (list parts) cover(n int) bool {
	var seen index.Slots
	for _, p := range list {
		if p.Slots == nil && len(list) == 1 {
			return true
		}
		for i := range seen {
			word := ^uint64(0)
			if p.Slots != nil {
				word = p.Slots[i]
			}
			if seen[i]&word != 0 {
				return false
			}
			seen[i] |= word
			n -= bits.OnesCount64(word)
		}
	}
	return n <= 0
}

// gather is scatter with retries, for a request without pages.
func (s *Service) gather(c Caller, req request) (list parts, err error) {
	deadline := c.Arrived.Add(max(s.timeout(), maxRetryTime))
	err = s.retry(deadline, func() (err error) {
		list, err = s.scatter(req.DB, deadline, func(int) request { return req })
		return err
	})
	return list, err
}

// eachShard calls do for one shard after the other, including those that appear in the meantime. The fixed order lets
// the first shard decide between concurrent commands.
func (s *Service) eachShard(do func(shard uint32) error) error {
	done := map[uint32]bool{}
	for {
		var ids []uint32
		err := s.retry(time.Now().Add(maxRetryTime), func() (err error) {
			ids, _, err = s.shardIDs(anyDatabase)
			return err
		})
		ids = slices.DeleteFunc(ids, func(id uint32) bool { return done[id] })
		if err != nil || len(ids) == 0 {
			return err
		}
		for _, id := range ids {
			if err := do(id); err != nil {
				return err
			}
			done[id] = true
		}
	}
}

// writeShard sends a write to one shard, and retries it while it has had no effect. It waits for the end of a CLIENT PAUSE on the
// shard's leader, however long that is.
func (s *Service) writeShard(shard uint32, req request) (r *response, err error) {
	for err = errPaused; errors.Is(err, errPaused); {
		deadline := time.Now().Add(max(s.timeout(), maxRetryTime))
		err = s.retry(deadline, func() (err error) {
			r, _, err = s.call(shard, req, deadline)
			return err
		})
	}
	return r, err
}
