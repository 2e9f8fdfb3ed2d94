package session

import (
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/node"
)

const (
	// NoCluster is the error text for a cluster command without cluster mode.
	NoCluster = "ERR This instance has cluster support disabled"
	// noSlot replaces the hash slot of a command that has no keys, or whose database is whole.
	noSlot = -1
)

// inCluster reports whether cluster mode is on, in which hash slots determine where commands run.
func (s *session) inCluster() bool { return s.host.Node.Clustered }

// route returns the local shard that runs a command, and the hash slot of its keys or noSlot. If the command cannot run
// on this node, why is the error to reply with, such as MOVED.
func (s *session) route(row *command.Command, args [][]byte) (ls *loopShard, slot int, why error) {
	if s.home.shard != nil {
		return s.loop.shardState(s.home.shard), s.home.slot, nil
	}
	r := s.host.Node.Routing.Load()
	if r.Sole != nil {
		return s.loop.shardState(r.Sole), noSlot, nil
	}
	if !s.inCluster() {
		at, _ := s.loop.keyIndexes.lookup(row, args)
		ls, why = s.routeUnplaced(r, at, args)
		return ls, noSlot, why
	}
	if next := s.loop.current; next != nil && next.routing == r && &next.args[0] == &args[0] {
		return next.shard, next.slot, nil
	}
	at, _ := s.loop.keyIndexes.lookup(row, args)
	if len(at) == 0 && row.Flags&command.RunsScript != 0 && s.multi == nil {
		return s.shardForScripts(r, s.req.scriptRoute, row.IsRead() && s.readOnly)
	}
	if len(at) == 0 {
		return s.anyShard(r, row.IsRead() && s.readOnly)
	}
	slot = int(keyspace.Slot(args[at[0]]))
	if r.Slots[slot] == node.Nobody {
		return nil, slot, notServed
	}
	for _, i := range at[1:] {
		if int(keyspace.Slot(args[i])) != slot {
			return nil, slot, crossSlot
		}
	}
	ls, why = s.localShard(r, slot, row.IsRead())
	return ls, slot, why
}

// localShard returns the loop's state for the shard of slot if this node leads that shard, or if read is set, the
// client is READONLY and this node has a replica. It also finds a local shard that has taken over the slot before the
// routing table shows it. Otherwise it returns the error from redirection.
func (s *session) localShard(r *node.Routing, slot int, read bool) (ls *loopShard, why error) {
	o := &r.Owners[r.Slots[slot]]
	if o.Local != nil && (o.Local.Leads() || read && s.readOnly) {
		return s.loop.shardState(o.Local), nil
	}
	if sh := r.Taken(slot); sh != nil {
		return s.loop.shardState(sh), nil
	}
	return nil, redirection(r, o, slot, s.conn.Secure())
}

// anyShard returns a local shard for a command without keys, and noSlot. It prefers a shard that this node leads, and
// accepts a follower only if allowStale is set. If there is none, why is NoLeader.
func (s *session) anyShard(r *node.Routing, allowStale bool) (ls *loopShard, slot int, why error) {
	if led := r.Led(); len(led) > 0 {
		return s.loop.shardState(led[0]), noSlot, nil
	}
	for i := range r.Owners {
		if sh := r.Owners[i].Local; allowStale && sh != nil {
			return s.loop.shardState(sh), noSlot, nil
		}
	}
	return nil, noSlot, NoLeader
}

// redirection returns the MOVED error for a slot of o, with the leader's TLS address if secure is set. It returns a
// CLUSTERDOWN error if the slot is unassigned or the address is unknown.
func redirection(r *node.Routing, o *node.Owner, slot int, secure bool) error {
	if o.Shard == node.Nobody {
		return notServed
	}
	address := r.LeaderOf(o).By(secure)
	if address == "" {
		return NoLeader
	}
	return movedTo{slot, address}
}

// notLeaderError returns the error for a command on slot whose shard this node does not lead: MOVED if the leader is
// known, and otherwise CLUSTERDOWN. For noSlot and without cluster mode it is always NoLeader.
func (s *session) notLeaderError(slot int) error {
	if slot == noSlot || !s.inCluster() {
		return NoLeader
	}
	r := s.host.Node.Routing.Load()
	return redirection(r, &r.Owners[r.Slots[slot]], slot, s.conn.Secure())
}

// redirect rejects a request with the routing error why. There are two exceptions if why is NoLeader: a forwarded client gets
// notLeaderReply, and the request waits if its shard is only temporarily leaderless.
func (s *session) redirect(r *request, why error) step {
	if s.origin != nil && (why == NoLeader || why == TryAgain && !s.inCluster()) {
		return s.refuseForwarded(r)
	}
	if s.awaitLeader(r.slot, why) || why == NoLeader && s.awaitPlacement(r) {
		return retry
	}
	if isMoved(why) {
		routing := s.host.Node.Routing.Load()
		s.loop.leaderFound(routing.Owners[routing.Slots[r.slot]].Shard)
	}
	s.markRefused(r)
	return s.fail(r, why.Error())
}
