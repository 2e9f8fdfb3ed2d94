package node

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/condition"
	"github.com/larder-db/larder/server/internal/clustering/clock"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// This file connects the node to package clock.

// Clocks returns the component that watches the clocks of the node and its shards.
func (n *Node) Clocks() *clock.Monitor { return n.services.clock }

func (n *Node) newClockMonitor(log *slog.Logger) *clock.Monitor {
	if !n.options.OneOfMany { // see clockDir
		n.clock.CountSuspensions(process.Suspended)
	}
	return clock.New(clockHost{n}, &n.clock, n.Wall.Offset, log)
}

// clockCorrections returns the raftfsm.Options.ClockCorrections of a group. The meta group has no deadlines.
func (n *Node) clockCorrections(keys *keyspace.Keyspace, isMeta bool) raftfsm.ClockCorrections {
	if isMeta {
		return nil
	}
	return n.services.clock.Corrections(keys)
}

// conditionFor returns the raftfsm.Options.NodeCondition of a group. The meta group does not wait for the check of the clock: it
// has no TTLs, and the check needs the addresses that it stores.
func (n *Node) conditionFor(isMeta bool) func() condition.Set {
	return func() condition.Set {
		return n.services.health.Condition() | condition.UncheckedClock.When(!isMeta && !n.services.clock.Checked())
	}
}

// clockDir returns the directory for clock.Monitor.Resume. A node that shares its process has none, because its time may be
// simulated.
func (n *Node) clockDir() string {
	if n.options.OneOfMany {
		return ""
	}
	return n.config.Load().Dir
}

// clockHost implements clock.Node, which documents its methods.
type clockHost struct{ node *Node }

func (h clockHost) ID() metadata.NodeID    { return metadata.NodeID(h.node.Member.ID.Node) }
func (h clockHost) View() *metadata.View   { return h.node.Member.View() }
func (h clockHost) Skipped() time.Duration { return h.node.options.Embedded.Skipped() }

func (h clockHost) MetaMembers() (nodes []metadata.Node) {
	meta := h.node.Member.metaShard.Load()
	if meta == nil || !meta.Use() {
		return nil
	}
	defer meta.Unuse()
	for _, s := range meta.Group.LoggedServers() {
		nodes = append(nodes, metadata.Node{ID: metadata.NodeID(s.ID), Peer: raftfsm.DialAddress(s.Address)})
	}
	return nodes
}

func (h clockHost) EachShard(visit func(*local.Shard)) {
	h.node.Each(func(sh *Shard) { visit(&sh.core) })
}

func (h clockHost) ReadClock(ctx context.Context, address string, id metadata.NodeID) (*control.ClockReading, error) {
	core := h.node.Member.Member
	return core.Client.ReadClock(ctx, cmp.Or(core.PeerAddress(id), address), id)
}
