package session

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/multi"
)

const (
	// NoCluster is the error text for a cluster command without cluster mode.
	NoCluster = "ERR This instance has cluster support disabled"
	noSlot    = route.NoSlot
)

// inCluster reports whether cluster mode is on.
func (s *session) inCluster() bool { return s.host.Node.Clustered }

// returnsCalls reports whether the client's node has placed its calls. Those that cannot run here then return to that node.
func (s *session) returnsCalls() bool { return s.origin != nil && !s.inCluster() }

// forwards reports whether the session may send any command to other nodes.
func (s *session) forwards() bool { return s.host.forwardsAll() && s.duties.Routes }

// forwardsAll reports whether the node serves the keys of all shards.
func (h *Host) forwardsAll() bool { return h.Forwarding != nil && !h.Node.Clustered }

// routingTable implements route.Table.
type routingTable struct{ *node.Routing }

func (t routingTable) ShardOf(db, slot int) uint32 { return t.OwnerIn(db, slot).Shard }

func (t routingTable) Splits(db int, class command.Dependency) bool {
	return status.Splits(t.View.Metadata, db, class)
}

func (t routingTable) IsMigrating(db int) bool {
	return slices.ContainsFunc(t.View.Metadata.Migrations, func(m metadata.Migration) bool { return m.Databases.OrAll().Has(db) })
}

// router returns the router for the loop's current command.
func (l *Loop) router(rt *node.Routing) route.Router {
	return route.Router{Table: routingTable{rt}, Cluster: l.host.Node.Clustered, Keys: &l.keyIndexes}
}

// describeRoute returns the description of a command for the router.
func describeRoute(e *Entry) route.Command {
	scope := route.Node
	if e.AtLeader() || e.Own.KeysOf != nil {
		scope = route.OneSlot
	}
	c := route.Describe(e.Name, e.Descriptor, scope)
	if own := e.Own; own != nil {
		c.Server, c.Publishes, c.KeysOf, c.Channels = true, own.Publishes, own.KeysOf, own.Channels
	}
	return c
}

// callIn returns a call of the command for the router.
func (e *Entry) callIn(db int, args [][]byte) route.Call {
	return route.Call{Command: &e.route, Args: args, DB: db}
}

// callsOf returns the commands of a transaction that begins in db.
func (h *Host) callsOf(db int, queue []queuedCommand, duties origin.Duties) []route.Call {
	calls := make([]route.Call, len(queue))
	for i, q := range queue {
		calls[i], db = q.Entry.callIn(db, q.Args), h.selectedAfter(db, &q, duties)
	}
	return calls
}

// staysHere reports whether a server command runs on this node although its scope is wider.
func (s *session) staysHere(r *request, rt *node.Routing) bool {
	switch e := r.entry; {
	case e.Own == nil:
		return false
	case r.isExec() || e.Descriptor.Name == watchName:
		return s.watches.lost // EXEC aborts in any case
	case e.route.Scope == route.ChannelNode:
		return true // nodes relay the messages of all slots
	case e.route.Scope == route.Nodes:
		isMaster := s.host.leads(rt, rt.OwnerIn(0, 0).Local) || e.Name == "client|unpause" && s.host.pausedNodes.Load()
		return !s.forwards() || !rt.Sharded() || !isMaster || len(rt.View.Metadata.Nodes) == 1
	case e.Name == "script|load":
		return s.origin != nil && r.part == nil // sent ahead of an EVALSHA; see upstream.scriptsToLoad
	}
	return false
}

// plan plans a command, or the transaction of an EXEC.
func (s *session) plan(p *route.Plan, r *request, rt *node.Routing) {
	if r.isExec() {
		p.Footprint = s.watches.footprint
		s.loop.router(rt).Transaction(p, r.db, s.host.callsOf(r.db, s.multi.Commands, s.duties), s.watches.local != nil || s.upstreams.watch())
	} else {
		if r.entry.Descriptor.Name == watchName {
			p.Footprint = s.watches.footprint
		}
		s.loop.router(rt).Command(p, r.entry.callIn(s.nextDB(), r.args))
	}
	if !p.Spread || p.Lane == route.Alone {
		return
	}
	publishes := func(q queuedCommand) bool {
		return s.mayPublish(rt.OwnerIn(p.DB, p.FirstSlot).Local, q.Entry.Descriptor, q.Args)
	}
	switch {
	case r.entry.Descriptor.Flags&command.Blocking != 0 && newForwardedWait(r, s.loop.transport.Now()) != nil:
		p.Lane = route.Alone // the commands behind it must not run on other shards in the meantime
	case r.isExec() && slices.ContainsFunc(s.multi.Commands, publishes):
		p.Lane = route.Alone
	case r.isExec() && s.multi.ServerSteps == multi.PublishingSteps && p.Slot == noSlot: // it may be split
		p.Lane = route.Alone
	case r.isExec() && s.multi.ServerSteps == multi.PublishingSteps, publishes(queuedCommand{Entry: r.entry, Args: r.args}):
		p.FollowsAll = true
	}
}

// survey returns the local replica for a plan whose shard is o, or nil, and the state for route.Decide.
func (s *session) survey(p *route.Plan, r *request, rt *node.Routing, o *node.Owner) (sh *node.Shard, x route.State) {
	x.Forwards, x.Unfinished = s.forwards(), s.unfinished() > 0
	if p.Split || p.Anywhere || p.Refusal != "" {
		x.Batched = s.localCalls() > 0
		return nil, x
	}
	if sh = o.Local; s.inCluster() {
		sh = s.replicaInCluster(p, r, rt)
	}
	x.Leads = s.host.leads(rt, sh)
	switch {
	case x.Leads:
	case sh != nil:
		x.Replica = s.replicaMayAnswer(r, sh)
	}
	if !x.Forwards {
		return sh, x
	}
	if sh != nil && rt.Sharded() && lackedSlot(p, sh) != nil { // the call waits in the upstream, from where it can follow the slot
		x.Leads, x.Replica = false, false
	}
	x.Batched = s.flight.MayBeBatched(o.Shard)
	if x.Leads {
		if u := s.upstreams.to(o.Shard); u != nil {
			x.Upstream = s.remoteCalls > 0 && u.Len() > 0
			x.Watching = u.watches() && u.Node() == s.host.Forwarding.self
		}
	}
	return sh, x
}

// leads reports whether requests for the leader run in sh, which may be nil. Without forwarding, they wait there until it is ready.
func (h *Host) leads(rt *node.Routing, sh *node.Shard) bool {
	switch {
	case sh == nil:
		return false
	case !h.forwardsAll():
		return sh.Leads()
	case rt.Sharded():
		return sh.Group.CanRead()
	}
	return h.Forwarding.Leads()
}

// replicaInCluster returns the local replica for a plan in cluster mode, or nil. A script without keys gets the slot that its probe
// has found if this node serves that. Otherwise, as in Redis, it runs on any shard, and gets an error when it uses the key.
func (s *session) replicaInCluster(p *route.Plan, r *request, rt *node.Routing) *node.Shard {
	if p.Slot != noSlot {
		return replicaOfSlot(rt, p.Slot)
	}
	probed := r.scriptRoute
	if r.isExec() {
		probed = s.multi.scriptRoute
	}
	if probed.found && (s.multi == nil || r.isExec()) {
		if sh := replicaOfSlot(rt, probed.slot); sh != nil && (sh.Leads() || s.replicaMayAnswer(r, sh)) {
			p.Slot = probed.slot
			return sh
		}
	}
	return replicaOfSlot(rt, noSlot)
}

// replicaOfSlot returns the local replica of a slot in cluster mode, or any for noSlot, or nil. It prefers one that leads, which
// may have taken over the slot before the routing shows that.
func replicaOfSlot(rt *node.Routing, slot int) (sh *node.Shard) {
	if slot == noSlot {
		for _, o := range rt.Owners {
			if sh == nil || o.Local != nil && o.Local.Leads() && !sh.Leads() {
				sh = o.Local
			}
		}
	} else if sh = rt.OwnerIn(0, slot).Local; len(rt.Importers) > 0 && (sh == nil || !sh.Leads()) {
		if taker := rt.Taken(slot); taker != nil {
			return taker
		}
	}
	return sh
}

// servingShard returns the local shard that leads a slot in cluster mode, or else one that follows if mayFollow is set, or nil.
func (l *Loop) servingShard(rt *node.Routing, slot int, mayFollow bool) *loopShard {
	if sh := replicaOfSlot(rt, slot); sh != nil && (sh.Leads() || mayFollow) {
		return l.shardState(sh)
	}
	return nil
}

// inspect returns the local replica with the keys of a command, and their slot, for callers that do not run the command.
func (s *session) inspect(desc *command.Command, args [][]byte) (ls *loopShard, slot int, why error) {
	rt := s.host.Node.Routing.Load()
	switch {
	case s.home.shard != nil:
		return s.loop.shardState(s.home.shard), s.home.slot, nil
	case rt.Sole != nil:
		return s.loop.shardState(rt.Sole), noSlot, nil
	}
	var p route.Plan
	s.loop.inspected.Descriptor = desc
	s.loop.router(rt).Command(&p, route.Call{Command: &s.loop.inspected, Args: args, DB: s.nextDB()})
	switch sh := rt.OwnerIn(p.DB, p.FirstSlot).Local; {
	case s.inCluster() && p.Refusal != "":
		why = crossSlot
	case s.inCluster():
		if ls = s.loop.servingShard(rt, p.Slot, s.readOnly && desc.IsRead()); ls == nil {
			why = s.notLeaderError(p.Slot)
		}
	case sh == nil:
		why = NoLeader
	default:
		ls = s.loop.shardState(sh)
	}
	return ls, p.Slot, why
}

// lackedSlot returns a slot that a plan needs and sh does not own, or nil. It leaves keys in several slots of a spread database
// to the engine.
func lackedSlot(p *route.Plan, sh *node.Shard) *engine.Refusal {
	for db := range p.Databases.All() {
		table, slot := sh.Engine.Keys().SlotsOf(db), p.Slot
		if table != nil && !p.Spread {
			for slot = 0; table.State(uint16(slot)) == keyspace.Owned; slot++ { // a table that is not nil lacks a slot
			}
		}
		if slot != noSlot && table.State(uint16(slot)) != keyspace.Owned {
			return &engine.Refusal{Slot: uint16(slot), State: table.State(uint16(slot)), DB: db}
		}
	}
	return nil
}
