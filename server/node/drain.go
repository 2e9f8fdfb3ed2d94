package node

import (
	"context"
	"time"
)

// holdCommands implements raftfsm.Options.HoldCommands. In cluster mode and with several shards nothing is held, because sessions
// redirect or forward the calls of a batch that the transfer has rejected.
func (sh *Shard) holdCommands(ctx context.Context) (release func()) {
	n := sh.Node
	if n.Clustered || n.Routing.Load().Sole != sh {
		return func() {}
	}
	n.sessions.commandHolds.Add(1)
	_ = n.Serving().AwaitBatches(ctx, sh) // after a timeout, the remaining batches fail without effect
	return func() { n.sessions.commandHolds.Add(-1) }
}

// HoldsCommands reports whether commands for the leader must wait, because this node is transferring its leadership.
func (n *Node) HoldsCommands() bool { return n.sessions.commandHolds.Load() > 0 }

// ArchiveRest uploads the log entries that no other node is sure to archive, until ctx ends: those of the shards that this
// node has led since the given time, or that have no leader.
func (n *Node) ArchiveRest(ctx context.Context, since time.Time) {
	n.services.backups.FlushArchives(ctx, since, func(shard uint32) bool {
		sh := n.Shard(shard)
		if sh == nil {
			return false
		}
		_, leader := sh.Group.Leader()
		return leader == "" || sh.Leads()
	})
}
