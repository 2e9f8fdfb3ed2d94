package session

import (
	"cmp"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/internal/forwarding/traffic"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/outbox"
)

// Package route decides where a request runs. session.route collects its inputs (route_inputs.go), and acts on the result.
// Calls keep their order by three rules:
//
//   - A session's unfinished calls were all planned under one routing, and belong to one lane (route.Flight).
//   - All those on one slot are in one queue: the batches of a local shard, or one upstream.
//   - A queue that was refused is planned again as a whole, under one routing, and the session waits for it (forward_reroute.go).

// routeState is a session's state for routing.
type routeState struct {
	home home // set during an attempt
	// soleRouting is a routing whose only shard this node was found to lead. That holds for the commands that the session runs
	// in one go, which would share a batch. It is nil outside resumeCommands.
	soleRouting *node.Routing
	flight      route.Flight                // describes the unfinished calls
	messages    outbox.Line[*forwardedCall] // the calls of PUBLISH that are not forwarded yet
	wroteIn     keyspace.DatabaseSet        // for WAIT
	mapState                                // in cluster mode
}

// home is the local shard in which the current attempt runs.
type home struct {
	shard *node.Shard // nil if the request needs none
	slot  int
}

// route forwards, redirects, splits, delays or refuses a request, or sets s.home and returns proceed.
func (s *session) route(r *request) step {
	rt := s.host.Node.Routing.Load()
	if rt == s.soleRouting {
		s.home = home{rt.Sole, noSlot}
		return proceed
	}
	if next := s.loop.current; next != nil && next.routing == rt && !r.needsLeader && s.remoteCalls == 0 {
		s.home = next.home
		s.flight.AddAnyLocal()
		return proceed
	}
	return s.routeUnder(r, rt)
}

// routeUnder is route without its shortcuts.
func (s *session) routeUnder(r *request, rt *node.Routing) step {
	if s.staysHere(r, rt) {
		return proceed
	}
	if s.inCluster() && r.entry.Descriptor.Flags&command.RunsScript != 0 && !s.locateScript(r) {
		return retry
	}
	var p route.Plan
	s.plan(&p, r, rt)
	o := rt.OwnerIn(p.DB, p.FirstSlot)
	if s.returnsCalls() {
		if s.origin.NamesShard() {
			o = rt.OwnerByID(s.origin.Description().Shard)
		}
		if o == nil || !s.origin.Adopt(&p, r.part) {
			return s.refuseForwarded(r)
		}
	}
	if p.Refusal == "" && !s.joinFlight(rt, &p) {
		return retry
	}
	sh, state := s.survey(&p, r, rt, o)
	var u *upstream
	action := route.Decide(&p, state)
	switch action {
	case route.Wait:
		return retry
	case route.Refuse:
		traffic.CountRefusal(&s.host.traffic, s.identity.UserName(), &r.entry.route, &p)
		return s.redirect(r, DenialText(cmp.Or(p.Refusal, p.Forbidden)))
	case route.Redirect:
		r.slot = p.Slot
		return s.redirect(r, s.notLeaderError(p.Slot))
	case route.Forward:
		u = s.upstreamTo(o.Shard)
	case route.Split:
		if s.inCluster() {
			return s.splitLocally(r)
		}
	case route.Local:
		if st := s.enterShard(&p, r, rt, sh, state.Leads); st != proceed || s.inCluster() {
			return st
		}
	}
	switch isWatch := r.entry.Descriptor.Name == watchName; {
	case (isWatch || r.isExec()) && s.watches.areElsewhere(s.home.shard, s.upstreams, u):
		s.unwatch()
		s.watches.lost = true
		return proceed
	case s.flight.Generation() == 0:
	case isWatch:
		s.watches.footprint = p.Footprint
	case p.Writes:
		s.wroteIn = s.wroteIn.Union(p.Databases)
	}
	switch {
	case p.Spread && r.entry.route.Publishes:
		return s.routeMessage(r, action == route.Local)
	case action == route.Local:
		return proceed
	case r.isExec():
		return s.forwardExec(r, rt, u)
	}
	return s.forward(r, rt, u)
}

// joinFlight reports whether a call may be issued now.
func (s *session) joinFlight(rt *node.Routing, p *route.Plan) bool {
	if s.unfinished() > 0 {
		return s.flight.Join(p, rt.Generation(), s.localCalls() != 0)
	}
	if rt.Generation() == 0 && s.flight.Generation() != 0 { // the keys may have moved since they were written
		s.lastWrites.Forget()
	}
	s.flight.Begin(p, rt.Generation())
	return true
}

// localCalls returns the number of calls that are in batches, or were refused there.
func (s *session) localCalls() int {
	return s.replies.Running() - s.remoteCalls - s.outbox.Len()
}

// isPlaced reports whether this node or the forwarding one has chosen the session's latest shard among several.
func (s *session) isPlaced() bool { return s.flight.Generation() != 0 || s.origin.NamesShard() }

// enterShard makes sh the home of a request. It is nil if the request needs no shard.
func (s *session) enterShard(p *route.Plan, r *request, rt *node.Routing, sh *node.Shard, leads bool) step {
	if sh == nil {
		return proceed
	}
	if s.origin != nil && s.isPlaced() {
		if r.part != nil && r.part.Covers && !r.beginCoverage(s.origin, sh) {
			return s.refuseForwarded(r)
		}
		if lacked := lackedSlot(p, sh); lacked != nil {
			return s.awaitSlot(r, sh, *lacked)
		}
	}
	// Parts will use an upstream to this node again.
	if u := s.upstreams.to(sh.ID); leads && u != nil && u.Len() == 0 && (rt.Sole != nil || u.Node() != s.host.Forwarding.self) {
		s.closeUpstream(u)
	}
	if s.home = (home{sh, p.Slot}); rt.Sharded() {
		s.probeScripts(r, p)
	}
	s.flight.AddLocal(sh.ID)
	if leads && rt.Sole != nil && len(s.upstreams) == 0 && !s.isPlaced() {
		s.soleRouting = rt
	}
	return proceed
}

// areElsewhere reports whether keys are watched in another queue than the upstream u, or than the local shard home if u is nil.
func (w *watchSet) areElsewhere(home *node.Shard, list upstreams, u *upstream) bool {
	return w.local != nil && w.local.Shard != home || slices.ContainsFunc(list, func(v *upstream) bool { return v != u && v.watches() })
}

// forRoute is the kind of wait of a request that has found no leader. It is routed again at the next poll.
var forRoute = &waitKind{name: "slot", charged: waits.Leader, poll: func(*session, any, time.Time) bool { return true }}

// leaveToLeader routes a request again, because its home turns out not to lead, and cannot answer it as a replica. It never
// returns proceed.
func (s *session) leaveToLeader(r *request) step {
	s.loop.endRead()
	r.onFollower, r.verdict = false, reads.Refused
	r.needsLeader, r.exec, s.home.shard, s.soleRouting = true, nil, nil, nil
	if st := s.route(r); st != proceed {
		return st
	}
	if !s.forwards() || !r.mayWaitLonger(s.host.retryTimeout) {
		return s.redirect(r, NoLeader)
	}
	s.block(forRoute, nil)
	return retry
}

// redirect rejects a request with the routing error why. There are three exceptions: a forwarded request returns to its node, a
// request waits if its shard is only temporarily leaderless, and a transaction aborts if its watched keys have moved.
func (s *session) redirect(r *request, why error) step {
	switch {
	case s.origin != nil && (why == NoLeader || why == TryAgain && s.returnsCalls()):
		return s.refuseForwarded(r)
	case s.inCluster() && r.isExec() && s.watches.isSpoilt(false):
		return s.abortExec(r)
	case s.loop.shouldAwaitLeader(r.slot, why):
		s.block(forRoute, nil)
		return retry
	case isMoved(why):
		if shared := s.noteRedirection(why); !r.isExec() {
			why = shared
		}
		s.loop.leaderless.End(s.host.Node.Routing.Load().OwnerIn(0, r.slot).Shard)
	}
	s.markRefused(r)
	return s.fail(r, why.Error())
}

// notLeaderError returns the error for a command on a slot whose shard this node does not lead. For noSlot, and without
// cluster mode, it is always NoLeader.
func (s *session) notLeaderError(slot int) error {
	if slot == noSlot || !s.inCluster() {
		return NoLeader
	}
	return redirection(s.host.Node.Routing.Load(), slot, s.addressChoice())
}

// hasOtherLeader reports whether another node is known to lead a slot in cluster mode.
func hasOtherLeader(rt *node.Routing, slot int) bool {
	if sh := replicaOfSlot(rt, slot); sh != nil && sh.Leads() {
		return false
	}
	return isMoved(redirection(rt, slot, addressChoice{}))
}

// redirection returns the MOVED error for a slot. It returns a CLUSTERDOWN error if the slot is unassigned or the address is unknown.
func redirection(rt *node.Routing, slot int, choice addressChoice) error {
	o := rt.OwnerIn(0, slot)
	if o.Shard == node.Nobody {
		return notServed
	}
	if address := choice.of(rt.LeaderOf(o)); address != "" {
		return movedTo{slot, address}
	}
	return NoLeader
}
