package session

import (
	"slices"
	"time"

	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/uplink"
	"github.com/larder-db/larder/server/session/internal/witness"
)

// A loop traces the calls that it forwards to a shard in a ledger. Package witness manages those, and this file connects it to the
// node. The upstreams' part is in forward_settle.go, and the leader's in forward_tags.go.

// serveLedgers connects the node's ledgers to the spool, the hub and the scheduler.
func (h *Host) serveLedgers() {
	n := h.Node
	n.Ledgers().Serve(ledger.Host{Spool: h.Spool, Hub: h.Messages.Once(), NewReadStep: n.NewWitnessStep})
}

// newTracers returns the loop's tracers.
func (l *Loop) newTracers() witness.Tracers {
	h := l.host
	return witness.Tracers{Cluster: witnessCluster{l}, Ledgers: h.Node.Ledgers(), Spool: h.Spool, Random: h.Node.Random, Changed: l.pollUpstreams}
}

// maintainTracers is called on each tick.
func (l *Loop) maintainTracers() {
	l.tracers.Tick()
	if l.id == 0 {
		for _, sh := range l.host.Node.Local() {
			sh.Ledgers().ExpireMessages()
		}
	}
}

// witnessCluster implements witness.Cluster.
type witnessCluster struct{ loop *Loop }

func (c witnessCluster) Now() time.Time     { return c.loop.transport.Now() }
func (c witnessCluster) Post(f func()) bool { return c.loop.transport.Post(f) }

func (c witnessCluster) Dial(node string, user uplink.User) witness.Link {
	return c.loop.uplinks.Open(node, user)
}

func (c witnessCluster) Replica(shard uint32) witness.Replica {
	if sh := c.loop.host.localReplica(shard); sh != nil {
		return witnessReplica{sh}
	}
	return nil
}

func (c witnessCluster) Leader(shard uint32) string {
	return c.loop.host.leaderOf(c.loop.host.Node.Routing.Load(), shard)
}

func (c witnessCluster) ReportLeader(shard uint32, former, leader string, term uint64) bool {
	return c.loop.host.noteOtherLeader(shard, former, leader, term)
}

func (c witnessCluster) Voters(shard uint32) (nodes []string, formerLeader string) {
	h := c.loop.host
	rt := h.Node.Routing.Load()
	if rt.View == nil || rt.View.Shard(shard) == nil {
		return nil, ""
	}
	sh := rt.View.Shard(shard)
	for _, id := range sh.Replicas[:rt.View.Metadata.VotersIn(sh)] {
		if string(id) != h.Node.Member.ID.Node {
			nodes = append(nodes, string(id))
		}
	}
	return nodes, h.Forwarding.reports.find(rt, shard).former
}

// localReplica returns this node's replica of a shard, or nil. Only event loops may use it.
func (h *Host) localReplica(shard uint32) *node.Shard {
	list := h.Node.Local()
	if at := slices.IndexFunc(list, func(sh *node.Shard) bool { return sh.ID == shard }); at >= 0 {
		return list[at]
	}
	return nil
}

// witnessReplica implements witness.Replica.
type witnessReplica struct{ shard *node.Shard }

func (r witnessReplica) Term() uint64        { return r.shard.Group.Term() }
func (r witnessReplica) Leads() bool         { return r.shard.Leads() }
func (r witnessReplica) Votes() bool         { return r.shard.Group.Votes() }
func (r witnessReplica) IsCurrent() bool     { return r.shard.Group.IsCurrent() }
func (r witnessReplica) EndLedger(id uint64) { r.shard.EndLedger(id) }
func (r witnessReplica) RequestReleases()    { r.shard.Group.RequestReleases() }
func (r witnessReplica) Resets() uint64      { return r.shard.Engine.Keys().Anew() }

func (r witnessReplica) Leader() string {
	_, id := r.shard.Group.Leader()
	return string(id)
}

func (r witnessReplica) CanFollow() bool {
	return !r.shard.Group.IsDamaged() && !r.shard.Node.Health().StepsAside()
}

func (r witnessReplica) OpenLedger(id, term uint64, onEnd func()) *ledger.Ledger {
	return r.shard.Ledgers().Open(id, term, onEnd)
}
