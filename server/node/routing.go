package node

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
)

// Routing says where commands are run. One is never changed: the node swaps it for another. Sessions look at it anew for
// every command, so a shard that is in no routing any more gets no command.
type Routing struct {
	Sole      *Shard // of all slots, where clients are not redirected; nil: slots decide
	Owners    []Owner
	Slots     [cluster.Slots]uint16   // place in owners; the first is nobody
	clients   map[raft.ServerID]Reach // where clients reach the nodes
	Self      Reach                   // and this one
	Importers []ImportingShard

	View *cluster.View // what it was made of
	List *[]*Shard
}

// Owner is a shard as routing sees it.
type Owner struct {
	Shard  uint32
	Local  *Shard // the replica here, or nil
	Leader Reach  // the node that led it when last heard of; zero: nobody has been heard of
}

// Reach is where clients reach a node, host:port.
type Reach struct {
	Plain  string
	secure string // with TLS, if it is elsewhere
}

func reachOf(n *cluster.Node) Reach { return Reach{n.Client, n.Secure} }

// By is the address for a client that has come with TLS, or without.
func (a Reach) By(secure bool) string {
	if secure && a.secure != "" {
		return a.secure
	}
	return a.Plain
}

// Nobody is the place among owners that has no shard.
const Nobody = 0

// soleRouting has one shard run everything.
func soleRouting(sh *Shard) *Routing { return &Routing{Sole: sh, Owners: make([]Owner, 1)} }

// reroute has commands run by the document's map, as far as there is one, and by what is open here. It may be called while
// shards open and close. A routing that was made of what is not so any more is not put in the place of a newer one.
func (n *Node) reroute(view func() *cluster.View, self cluster.NodeID) {
	for {
		now := n.Routing.Load()
		v, list := view(), n.Shards.Load() // in this order: a shard leaves the list before it leaves the routing
		if now.View == v && now.List == list {
			return
		}
		var r *Routing
		if n.Clustered && v != nil {
			r = ViewRouting(v, *list, self)
		} else {
			r = soleRouting(nil)
			if !n.Clustered && len(*list) == 1 {
				r.Sole = (*list)[0]
			}
		}
		r.View, r.List = v, list
		if n.Routing.CompareAndSwap(now, r) {
			return
		}
	}
}

// level is the feature level at which this node writes entries: the highest one that all nodes of the cluster can apply. While the node
// does not know the others, it is the lowest one.
func (n *Node) level() uint8 {
	if r := n.Routing.Load(); r != nil && r.View != nil && r.View.Level > 0 {
		return uint8(min(r.View.Level, engine.FeatureLevel))
	}
	return 1
}

// allKnow says whether all nodes of the cluster can apply a command. Those of an earlier release would stop at it.
func (n *Node) allKnow(row *command.Command) bool {
	if row.Level() <= 1 {
		return true
	}
	r := n.Routing.Load()
	return r == nil || r.View == nil || n.level() >= row.Level()
}

// ViewRouting is the cluster's slot map, with the shards that are open here.
func ViewRouting(v *cluster.View, local []*Shard, self cluster.NodeID) *Routing {
	r := &Routing{Owners: make([]Owner, 1, len(v.Document.Shards)+1), clients: make(map[raft.ServerID]Reach, len(v.Document.Nodes))}
	for i := range v.Document.Nodes {
		n := &v.Document.Nodes[i]
		r.clients[raft.ServerID(n.ID)] = reachOf(n)
	}
	r.Self = r.clients[raft.ServerID(self)]
	for i := range v.Document.Shards {
		s := &v.Document.Shards[i]
		o := Owner{Shard: s.ID}
		if n := v.Leader(s); n != nil {
			o.Leader = reachOf(n)
		}
		for _, sh := range local {
			if sh.ID == s.ID {
				o.Local = sh
			}
		}
		r.Owners = append(r.Owners, o)
		for _, span := range s.Slots {
			for slot := int(span.From); slot <= int(span.To) && slot < cluster.Slots; slot++ {
				r.Slots[slot] = uint16(len(r.Owners) - 1)
			}
		}
	}
	for _, m := range v.Document.Migrations {
		for _, sh := range local {
			if sh.ID == m.To && (m.State == cluster.MigrationCopying || m.State == cluster.MigrationOwned) {
				r.Importers = append(r.Importers, ImportingShard{m.Slots, sh})
			}
		}
	}
	return r
}

// Without is the routing without a shard that is about to close.
func (r *Routing) Without(sh *Shard) *Routing {
	next := *r
	if next.Sole == sh {
		next.Sole = nil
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

// LeaderOf is where clients reach the leader of a shard that this node does not lead; zero: it is not known. A voter here that
// has lost the leader knows better than the document, which names that one until there is another.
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

// Led lists the shards here that this node leads.
func (r *Routing) Led() (list []*Shard) {
	for i := range r.Owners {
		if sh := r.Owners[i].Local; sh != nil && sh.Leads() {
			list = append(list, sh)
		}
	}
	return list
}

// SetRouting has commands run where r says.
func (n *Node) SetRouting(r *Routing) { n.Routing.Store(r) }

// unroute keeps commands from a shard that is about to close.
func (n *Node) unroute(sh *Shard) {
	for {
		r := n.Routing.Load()
		if r == nil || n.Routing.CompareAndSwap(r, r.Without(sh)) {
			return
		}
	}
}

// Leads says whether this node leads the shard, as far as it knows.
func (sh *Shard) Leads() bool { return sh.Group.State() == raft.Leader }

// ImportingShard is a shard here to which slots are on their way: where it owns them already, it answers for them, whatever the
// map here says.
type ImportingShard struct {
	Slots []cluster.Range
	Shard *Shard
}

// Taken is the shard here that owns a slot which the map gives to another one; nil: none does.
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

// Unready says why clients of the shard should not be sent to this replica; "": they may be.
func (sh *Shard) Unready() string {
	if sh.Group.CanRead() {
		return ""
	}
	s := sh.Group.Stats()
	if sh.isReadReplica(sh.Node.Member.View()) {
		return unreadyReader(&s)
	}
	return unready(&s, sh.Node.Member.ID.Node)
}

// unreadyReader judges a read replica, which is not waiting for a vote.
func unreadyReader(s *raftfsm.Stats) string {
	switch {
	case s.Leader == "":
		return "has no leader"
	case s.Behind:
		return "has not applied its log yet"
	}
	return ""
}

// unready judges a replica that does not serve as the leader.
func unready(s *raftfsm.Stats, self string) string {
	switch {
	case s.Leader == "":
		return "has no leader"
	case !slices.ContainsFunc(s.Servers, func(x raft.Server) bool { return string(x.ID) == self && x.Suffrage == raft.Voter }):
		return "is still being copied"
	case s.Behind:
		return "has not applied its log yet"
	}
	return ""
}
