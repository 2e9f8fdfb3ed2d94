package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/clustering/health"
	"github.com/larder-db/larder/server/internal/local"
)

// Health returns the component that judges the node's disk and its fitness to lead.
func (n *Node) Health() *health.Tracker { return n.services.health }

// handOverRetryTime is for how long HandOver repeats a transfer that has failed.
const handOverRetryTime = 500 * time.Millisecond

// HandOver transfers all of this node's leaderships to other nodes before it stops, which spares them an election
// timeout. The node is unfit to lead from then on.
func (n *Node) HandOver() {
	ctx, cancel := context.WithTimeout(context.Background(), handOverRetryTime)
	defer cancel()
	if err := n.services.health.HandOverNow(ctx); err != nil {
		n.log.Warn("cannot transfer leadership before stopping", "error", err)
	}
}

// newHealthTracker returns the tracker of a starting node.
func (n *Node) newHealthTracker() *health.Tracker {
	o := raftfsm.Options{Timeouts: n.raftTimeouts(false)}
	o.EnsureDefaults()
	return health.New(healthHost{n}, n.log, o.Timeouts)
}

// healthHost implements health.Node, which documents its methods.
type healthHost struct{ node *Node }

func (h healthHost) View() *metadata.View            { return h.node.Member.View() }
func (h healthHost) Unresponsive() []metadata.NodeID { return h.node.Member.Unresponsive() }

func (h healthHost) Groups() (list []*local.Shard) {
	for _, sh := range h.node.All() {
		list = append(list, &sh.core)
	}
	return list
}
