package coordinator

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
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

var allSlots = index.SlotRange(0, keyspace.SlotCount)

// shardIDs returns the shards that may have keys of a database in ascending order, and its slots that are assigned to them. It
// returns no shard until the node has the metadata.
func (s *Service) shardIDs(db int) (ids []uint32, slots *index.Slots) {
	if sole := s.host.Node.Routing.Load().Sole; sole != nil {
		return []uint32{sole.ID}, allSlots
	}
	v := s.host.Node.Member.View()
	if v == nil {
		return nil, nil
	}
	var assigned []metadata.Range
	for i := range v.Metadata.Shards {
		shard := &v.Metadata.Shards[i]
		owned := v.Metadata.SlotsIn(max(db, 0), shard)
		migrates := func(m metadata.Migration) bool {
			return (m.To == shard.ID || m.From == shard.ID) && m.Databases.OrAll().Has(db)
		}
		if len(owned) > 0 || db == anyDatabase || s.host.Node.Clustered || slices.ContainsFunc(v.Metadata.Migrations, migrates) {
			ids, assigned = append(ids, shard.ID), append(assigned, owned...)
		}
	}
	if slices.Sort(ids); metadata.CountSlots(assigned) == keyspace.SlotCount {
		return ids, allSlots
	}
	slots = new(index.Slots)
	for _, r := range assigned {
		slots.Set(int(r.From), int(r.To)+1, true)
	}
	return ids, slots
}

// split passes the rounds of a request to run: a read of a database, or for anyDatabase a write to all shards.
func (s *Service) split(db int, run func(round []*gather.Part) error) error {
	x := gather.Split{Calls: []route.Call{{Command: &route.Command{Scope: route.Database}}}}
	if db == anyDatabase {
		x.Calls[0].Scope, x.Writes = route.Shards, true
	}
	x.Shards = func(bool) (ids []uint32) {
		ids, x.Uncovered = s.shardIDs(db)
		return ids
	}
	switch err := x.Run(run); {
	case len(x.Parts) == 0:
		return errNoLeader
	case x.Outdated:
		return errSlotsMoved
	default:
		return err
	}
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
func (s *Service) scatter(db int, deadline time.Time, build func(shards int) request) (list parts, err error) {
	err = s.split(db, func(round []*gather.Part) error {
		req, errs := build(len(round)), make([]error, len(round))
		req.DB, list = db, make(parts, len(round))
		concurrently(len(round), func(i int) {
			p := &list[i]
			if p.response, p.rest, errs[i] = s.call(round[i].Shard, req, deadline); errs[i] == nil {
				p.shard, round[i].Slots = round[i].Shard, cmp.Or(p.Slots, allSlots)
			}
		})
		if final := slices.IndexFunc(errs, func(err error) bool { return err != nil && !mayRetry(err) }); final >= 0 {
			return errs[final]
		}
		return cmp.Or(errs...)
	})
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

// eachShard calls do for one shard after the other, including those that appear in the meantime. The fixed order lets
// the first shard decide between concurrent commands.
func (s *Service) eachShard(do func(shard uint32) error) error {
	err := s.retry(time.Now().Add(maxRetryTime), func() error { // waits for the metadata
		return s.split(anyDatabase, func([]*gather.Part) error { return nil })
	})
	if err != nil {
		return err
	}
	return s.split(anyDatabase, func(round []*gather.Part) (err error) {
		for i := 0; i < len(round) && err == nil; i++ {
			err = do(round[i].Shard)
		}
		return err
	})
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
