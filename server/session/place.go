package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

// With several shards and without cluster mode, each request is placed: it runs in a local shard, on the upstream to its shard's
// leader, or in parts (command_split.go). Calls keep their order by three rules:
//
//   - A session's unfinished calls were all placed under one routing, and belong to one lane, which is usually a database.
//   - All those on one slot are in one queue: the batches of a local shard, or one upstream.
//   - A queue that was refused is placed again as a whole, under one routing, and the session waits for it (forward_reroute.go).

// placement is the state of a session whose requests are placed.
type placement struct {
	generation  uint64 // of the routing under which the unfinished calls were placed
	lane        int    // of those calls
	localShards uint64 // has bit ID%64 for each shard in whose batches they may be
	watched     footprint
	wroteIn     keyspace.DatabaseSet // for WAIT
}

// A lane is a database, or one of these.
const (
	aloneLane   = -1 // no other call may be unfinished
	publishLane = -2
)

// home is the local shard that place has chosen for the current attempt.
type home struct {
	shard *node.Shard // nil if the request was not placed, or is forwarded
	slot  int
}

// mustPlace reports whether a request for the leader must pass place.
func (s *session) mustPlace(rt *node.Routing) bool {
	return rt.Sharded() || s.placed != nil || s.origin != nil && s.origin.shard != 0
}

// localCalls returns the number of calls that are in batches, or were refused there.
func (s *session) localCalls() int { return int(s.unfinished()) - s.early.count - s.remoteCalls }

// place forwards a request, or returns proceed. It then sets s.home, unless the request needs no shard or there is only one.
func (s *session) place(r *request, rt *node.Routing) step {
	pinned, isWatch := s.origin != nil && s.origin.shard != 0, r.entry.Row.Name == watchName
	switch {
	case !rt.Sharded() && !pinned:
		return s.stopPlacing(rt)
	case s.watchLost && (isWatch || r.isExec()), !r.isExec() && r.entry.runsAnywhere():
		return proceed
	case s.origin != nil && r.part == nil && r.entry.Name == "script|load": // sent ahead of an EVALSHA; see upstream.loadScripts
		return proceed
	case s.placed == nil:
		s.placed = &placement{lane: aloneLane}
	}
	p := s.planRequest(r, rt)
	if p.refusal != "" && !pinned {
		if isWatch { // a client that has ignored the error must not commit
			s.loseWatches()
		}
		s.markRefused(r)
		return s.fail(r, p.refusal)
	}
	if r.part != nil && r.part.forShard {
		p.lane = aloneLane
	}
	if !s.joinLane(rt, p.lane) {
		return retry
	}
	var u *upstream
	var st step
	if s.origin != nil {
		st = s.admitPlaced(r, rt, &p)
	} else {
		u, st = s.chooseQueue(r, rt, &p)
	}
	if st != proceed {
		return st
	}
	if (isWatch || r.isExec()) && s.watchesElsewhere(u) {
		s.loseWatches()
		return proceed
	}
	if isWatch {
		s.placed.watched = p.footprint
	} else if p.writes {
		s.placed.wroteIn = s.placed.wroteIn.Union(p.databases)
	}
	switch {
	case s.home.shard != nil:
		s.placed.localShards |= 1 << (s.home.shard.ID % 64)
		return proceed
	case r.isExec():
		return s.forwardExec(r, rt, u)
	}
	return s.forward(r, rt, u)
}

// stopPlacing returns a session to the path for a single shard, once its calls are answered.
func (s *session) stopPlacing(rt *node.Routing) step {
	if s.unfinished() > 0 {
		return retry
	}
	for _, u := range s.upstreams {
		if rt.OwnerByID(u.shard) == nil {
			s.closeUpstream(u)
		}
	}
	s.placed, s.lastWrites = nil, writePositions{} // the keys may have moved since they were written
	return proceed
}

// joinLane reports whether a call may be issued while the session's others are unfinished.
func (s *session) joinLane(rt *node.Routing, lane int) bool {
	x := s.placed
	if s.unfinished() == 0 {
		x.generation, x.lane = rt.Generation(), lane
	} else if x.generation != rt.Generation() || x.lane != lane || lane == aloneLane {
		return false
	}
	if s.localCalls() == 0 {
		x.localShards = 0
	}
	return true
}

// chooseQueue sets s.home if the request of a direct client runs on this node. Otherwise it returns the upstream, or nil for a
// request that is split. A shard that this node leads is reached through an upstream too, while it lacks the slot or the
// upstream is in use.
func (s *session) chooseQueue(r *request, rt *node.Routing, p *plan) (*upstream, step) {
	if p.owner == nil {
		if s.localCalls() > 0 {
			return nil, retry
		}
		return nil, proceed
	}
	sh, u := p.owner.Local, s.upstreams.to(p.owner.Shard)
	busy := u != nil && s.remoteCalls > 0 && len(u.calls)+len(u.setAside) > 0
	if sh != nil && p.lackedSlot(rt, sh) == nil {
		switch leads := sh.Group.CanRead(); {
		case !leads && s.readsOnReplica(r, sh):
			if s.unfinished() > 0 {
				return nil, retry
			}
			s.home = home{sh, p.slot}
			return nil, proceed
		case !leads || u.watches():
		case !busy:
			if u != nil && len(u.calls) == 0 && u.node != s.host.Forwarding.self {
				s.closeUpstream(u)
			}
			s.home = home{sh, p.slot}
			return nil, proceed
		case rt.IsWhole(p.db): // otherwise a long pipeline would never return to the local path
			return nil, retry
		}
	}
	if s.placed.localShards>>(p.owner.Shard%64)&1 != 0 {
		return nil, retry
	}
	return s.upstreamTo(p.owner.Shard), proceed
}

// readsOnReplica reports whether a follower answers the request, which is a read of a client that accepts stale data.
func (s *session) readsOnReplica(r *request, sh *node.Shard) bool {
	e := r.entry
	return s.mayReadStaleIn(sh) && e.Own == nil && !e.Row.Builds && (e.Row.IsRead() || s.isReadOnlyScript(e.Row, r.args)) && sh.Engine.AppliedIndex() > 0
}

// admitPlaced sets s.home for a forwarded request, or refuses it. A node that knows of several shards names the shard. If the
// request cannot run there as it is, one of the two nodes has outdated metadata, and the other one tries again.
func (s *session) admitPlaced(r *request, rt *node.Routing, p *plan) step {
	o := p.owner
	if s.origin.shard != 0 {
		o = rt.OwnerByID(s.origin.shard)
	}
	if o == nil || o.Local == nil || !o.Local.Group.CanRead() {
		return s.refuseForwarded(r)
	}
	switch sh := o.Local; {
	case r.part != nil && r.part.forShard:
		if p.slot = noSlot; r.part.covers && !s.beginCoverage(r, sh) {
			return s.refuseForwarded(r)
		}
	case p.refusal != "" || p.ignoresKeys:
		return s.refuseForwarded(r)
	default:
		if lacked := p.lackedSlot(rt, sh); lacked != nil {
			return s.awaitSlot(r, sh, *lacked)
		}
	}
	s.home = home{o.Local, p.slot}
	return proceed
}

// lackedSlot returns a slot that the plan needs and sh does not own, or nil. It leaves keys in several slots of a spread
// database to the engine.
func (p *plan) lackedSlot(rt *node.Routing, sh *node.Shard) *engine.Refusal {
	for db := range p.databases.All() {
		table, slot := sh.Engine.Keys().SlotsOf(db), p.slot
		if table != nil && rt.IsWhole(db) {
			for slot = 0; table.State(uint16(slot)) == keyspace.Owned; slot++ { // a table that is not nil lacks a slot
			}
		}
		if slot != noSlot && table.State(uint16(slot)) != keyspace.Owned {
			return &engine.Refusal{Slot: uint16(slot), State: table.State(uint16(slot)), DB: db}
		}
	}
	return nil
}

// watchesElsewhere reports whether the session watches keys in another queue than u, or than s.home if u is nil.
func (s *session) watchesElsewhere(u *upstream) bool {
	return s.watcher != nil && s.watcher.Shard != s.home.shard || slices.ContainsFunc(s.upstreams, func(v *upstream) bool { return v != u && v.watches() })
}

// loseWatches unwatches all keys, and makes the next EXEC abort.
func (s *session) loseWatches() {
	s.unwatch()
	s.watchLost = true
}

// routeUnplaced implements route with several shards, for callers that only inspect or prefetch the keys of a local shard.
func (s *session) routeUnplaced(rt *node.Routing, positions []int, args [][]byte) (ls *loopShard, why error) {
	db, slot := s.nextDB(), 0
	if len(positions) > 0 && !rt.IsWhole(db) {
		slot = int(keyspace.Slot(args[positions[0]]))
	}
	if sh := rt.OwnerIn(db, slot).Local; sh != nil {
		return s.loop.shardState(sh), nil
	}
	return nil, NoLeader
}

// forPlacement is the kind of wait of a request whose shard has lost its leader since the request was placed.
var forPlacement = &waitKind{name: "slot", poll: func(*session, any, time.Time) bool { return true }}

// awaitPlacement blocks a request briefly, so that its next attempt forwards it, and reports whether it did.
func (s *session) awaitPlacement(r *request) bool {
	if !s.host.Node.Routing.Load().Sharded() || !r.isExec() && (s.multi != nil || !r.entry.AtLeader()) || !s.mayWaitLonger(r) {
		return false
	}
	s.loop.endRead()
	s.block(forPlacement, nil)
	return true
}

// isMigrating reports whether slots of a database are on their way between shards. The routing must be Sharded.
func isMigrating(rt *node.Routing, db int) bool {
	return slices.ContainsFunc(rt.View.Document.Migrations, func(m cluster.Migration) bool { return m.Databases.OrAll().Has(db) })
}
