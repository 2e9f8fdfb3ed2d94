package node

import (
	"net"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/condition"
)

// Routing maps slots to the shards that run their commands. It is immutable; the node replaces it atomically. Sessions
// load it for every command, so a shard that has been removed from the routing receives no more commands.
type Routing struct {
	Sole      *Shard // the local replica of the only shard, outside cluster mode; see also Sharded
	Owners    []Owner
	Slots     [metadata.Slots]uint16  // index into Owners; Nobody for an unassigned slot
	clients   map[raft.ServerID]Reach // client addresses of all nodes
	Self      Reach                   // client addresses of this node
	Importers []ImportingShard

	View *metadata.View // the metadata that the routing was built from
	// the value of Node.Shards that it was built from
	List *[]*Shard

	databaseRoutes
}

// Owner is a shard's entry in a Routing.
type Owner struct {
	Shard  uint32
	Local  *Shard // the local replica, or nil
	Leader Reach  // the last known leader; zero if none is known

	leaderID string // of Leader
	term     uint64 // in which the metadata has learned of that leader
	listed   bool   // the metadata assigns this node a replica
}

// Reach holds a node's client addresses, as host:port.
type Reach struct {
	Plain  string
	secure string // the TLS address, if it differs from Plain

	external metadata.ExternalAddress
}

func reachOf(n *metadata.Node) Reach { return Reach{n.Client, n.Secure, n.External} }

// By returns the address for a client that connects with TLS if secure is true, and otherwise without.
func (a Reach) By(secure bool) string {
	if secure && a.secure != "" {
		return a.secure
	}
	return a.Plain
}

// External is By for a cluster client that connects over IPv6 or IPv4. As in Redis, an announced IPv6 address has no brackets.
func (a Reach) External(secure, ipv6 bool) string {
	host, port, err := net.SplitHostPort(a.By(secure))
	if err != nil || a.external == (metadata.ExternalAddress{}) {
		return a.By(secure)
	}
	externalPort := a.external.Port
	if secure && a.secure != "" {
		externalPort = a.external.SecurePort
	}
	if externalPort != 0 {
		port = strconv.Itoa(externalPort)
	}
	return a.external.Host(host, ipv6) + ":" + port
}

// Nobody is the index of the placeholder in Routing.Owners that unassigned slots refer to.
const Nobody = 0

// soleRouting returns a routing that sends all commands to sh, which may be nil.
func soleRouting(sh *Shard) *Routing { return &Routing{Sole: sh, Owners: make([]Owner, 1)} }

// updateRouting rebuilds the routing from the metadata that view returns, which may be nil, and the open shards. It may
// run concurrently with shards opening and closing: a routing built from outdated inputs never replaces a newer one.
func (n *Node) updateRouting(view func() *metadata.View, self metadata.NodeID) {
	for {
		now := n.Routing.Load()
		v, list := view(), n.Shards.Load() // load after the routing: a shard leaves the list before it leaves the routing
		if now.View == v && now.List == list {
			return
		}
		var r *Routing
		switch {
		case n.Clustered && v != nil:
			r = ViewRouting(v, admittedShards(v, *list), self)
		case n.Clustered:
			r = soleRouting(nil)
		default:
			r = plainRouting(v, admittedShards(v, *list), self)
		}
		r.View, r.List, r.version = v, list, now.version+1
		if n.Routing.CompareAndSwap(now, r) {
			if r.Sharded() || now.Sharded() {
				n.Serving().RoutingChanged()
			}
			return
		}
	}
}

// featureLevel returns the feature level at which this node writes entries: the highest one that all nodes of the
// cluster can apply. It is metadata.MinLevel until the node has the cluster metadata.
func (n *Node) featureLevel() uint8 {
	if r := n.Routing.Load(); r != nil && r.View != nil && r.View.Level > metadata.MinLevel {
		return uint8(min(r.View.Level, engine.FeatureLevel))
	}
	return metadata.MinLevel
}

// Supports reports whether all nodes of the cluster can apply entries of a feature level.
func (n *Node) Supports(level uint8) bool { return n.featureLevel() >= level }

// ViewRouting builds a cluster mode routing from the metadata and the open shards.
func ViewRouting(v *metadata.View, local []*Shard, self metadata.NodeID) *Routing {
	r := &Routing{Owners: make([]Owner, 1, len(v.Metadata.Shards)+1), clients: make(map[raft.ServerID]Reach, len(v.Metadata.Nodes))}
	for i := range v.Metadata.Nodes {
		n := &v.Metadata.Nodes[i]
		r.clients[raft.ServerID(n.ID)] = reachOf(n)
	}
	r.Self = r.clients[raft.ServerID(self)]
	for i := range v.Metadata.Shards {
		s := &v.Metadata.Shards[i]
		r.Owners = append(r.Owners, newOwner(v, s, local, self))
		r.assign(&r.Slots, s.ID, s.Slots)
	}
	for _, m := range v.Metadata.Migrations {
		for _, sh := range local {
			if sh.ID == m.To && (m.State == metadata.MigrationCopying || m.State == metadata.MigrationOwned) {
				r.Importers = append(r.Importers, ImportingShard{m.Slots, sh})
			}
		}
	}
	return r
}

func newOwner(v *metadata.View, s *metadata.Shard, local []*Shard, self metadata.NodeID) Owner {
	o := Owner{Shard: s.ID, term: s.Term, listed: slices.Contains(s.Replicas, self)}
	if n := v.Leader(s); n != nil {
		o.Leader, o.leaderID = reachOf(n), string(n.ID)
	}
	for _, sh := range local {
		if sh.ID == s.ID {
			o.Local = sh
		}
	}
	return o
}

// Without returns a copy of the routing that does not refer to a shard that is about to close.
func (r *Routing) Without(sh *Shard) *Routing {
	next := *r
	if next.Sole == sh {
		next.Sole, next.only.Local = nil, nil
	}
	next.Owners = append([]Owner(nil), r.Owners...)
	next.Importers = slices.DeleteFunc(slices.Clone(r.Importers), func(t ImportingShard) bool { return t.Shard == sh })
	for i := range next.Owners {
		if next.Owners[i].Local == sh {
			next.Owners[i].Local = nil
		}
	}
	return &next
}

// LeaderOf returns the addresses to redirect a shard's clients to, or zero if the leader is unknown or is this node. A
// local voter that has lost its leader overrides the metadata, which names the old leader until a new one is elected.
func (r *Routing) LeaderOf(o *Owner) Reach {
	address := o.Leader
	if o.Local != nil {
		switch _, id := o.Local.Group.Leader(); {
		case id == "" && o.Local.Group.Votes():
			return Reach{}
		case r.clients[id] != (Reach{}):
			address = r.clients[id]
		}
	}
	if address == r.Self {
		return Reach{}
	}
	return address
}

// Led returns the shards in Owners that this node leads.
func (r *Routing) Led() (list []*Shard) {
	for i := range r.Owners {
		if sh := r.Owners[i].Local; sh != nil && sh.Leads() {
			list = append(list, sh)
		}
	}
	return list
}

// SetRouting replaces the node's routing.
func (n *Node) SetRouting(r *Routing) { n.Routing.Store(r) }

// unroute removes a shard that is about to close from the routing.
func (n *Node) unroute(sh *Shard) {
	for {
		r := n.Routing.Load()
		if r == nil || n.Routing.CompareAndSwap(r, r.Without(sh)) {
			return
		}
	}
}

// Leads reports whether this replica believes that it is the leader. The leadership is not confirmed.
func (sh *Shard) Leads() bool { return sh.Group.State() == raft.Leader }

// ImportingShard is a local shard that is the target of a migration. It serves the slots that it already owns, even if
// the local metadata still assigns them to the source.
type ImportingShard struct {
	Slots []metadata.Range
	Shard *Shard
}

// Taken returns the locally led shard that has taken ownership of a slot in a migration still in progress, or nil.
func (r *Routing) Taken(slot int) *Shard {
	for i := range r.Importers {
		t := &r.Importers[i]
		for _, span := range t.Slots {
			if int(span.From) <= slot && slot <= int(span.To) && t.Shard.Leads() && t.Shard.Engine.SlotState(uint16(slot)) == keyspace.Owned {
				return t.Shard
			}
		}
	}
	return nil
}

// Unready returns the reason why clients should not be sent to this replica, or "" if it is ready.
func (sh *Shard) Unready() string {
	if sh.Group.CanRead() {
		return ""
	}
	s := sh.Group.Stats()
	self, mustVote := sh.Node.Member.ID.Node, true
	if v := sh.Node.Member.View(); v != nil {
		_, learners := v.Metadata.Desired(sh.ID)
		mustVote = !slices.Contains(learners, metadata.NodeID(self))
	}
	return followerUnreadyReason(&s, self, mustVote)
}

// followerUnreadyReason implements Unready for a replica that is not serving as the leader. mustVote is false for a replica
// that is meant to stay a learner: a read replica, or the last of an even number.
func followerUnreadyReason(s *raftfsm.Stats, self string, mustVote bool) string {
	joined := slices.ContainsFunc(s.Servers, func(x raft.Server) bool { return string(x.ID) == self && (x.Suffrage == raft.Voter || !mustVote) })
	return (s.Condition | condition.Joining.When(!joined)).Reason()
}

// ServesLocalReads reports whether this node serves reads locally without READONLY: read-replica-local-reads is on, and
// the node is a read replica of the only shard. A new replica forwards reads until it has received the shard's data.
func (n *Node) ServesLocalReads() bool {
	r := n.Routing.Load()
	return r != nil && r.Sole != nil && r.Sole.ServesLocalReads()
}

// ServesLocalReads is Node.ServesLocalReads for one of several shards.
func (sh *Shard) ServesLocalReads() bool {
	return sh.Node.config.Load().Cluster.LocalReads && sh.Engine.AppliedIndex() > 0 && sh.isReadReplica(sh.Node.Routing.Load().View)
}

// isReadReplica reports whether v lists this replica as a read replica. v may be nil.
func (sh *Shard) isReadReplica(v *metadata.View) bool {
	if v == nil || v.Shard(sh.ID) == nil {
		return false
	}
	return slices.Contains(plan.Readers(v.Metadata, v.Shard(sh.ID)), metadata.NodeID(sh.Node.Member.ID.Node))
}
