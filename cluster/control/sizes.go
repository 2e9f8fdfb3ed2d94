package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// SizesFunc measures this node. It fails if ctx ends first.
type SizesFunc func(ctx context.Context, q plan.SizesRequest) (plan.NodeSizes, error)

func (s *Server) handleSizes(ctx context.Context, q plan.SizesRequest) (plan.NodeSizes, error) {
	return s.Sizes(ctx, q)
}

// SizeSource asks nodes for their sizes.
type SizeSource struct {
	Self   metadata.NodeID
	Local  SizesFunc
	Client *Client
}

// Ask returns the report of a node, or nil if it gives none in time.
func (s SizeSource) Ask(ctx context.Context, n *metadata.Node, q plan.SizesRequest, timeout time.Duration) *plan.NodeSizes {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var report plan.NodeSizes
	var err error
	if n.ID == s.Self {
		report, err = s.Local(ctx, q)
	} else {
		report, err = sizesRoute.Call(ctx, s.Client, n.Peer, q)
	}
	if err != nil || report.Node != n.ID {
		return nil
	}
	return &report
}

// Collect asks all nodes that are not gone concurrently.
func (s SizeSource) Collect(ctx context.Context, d *metadata.Cluster, q plan.SizesRequest, timeout time.Duration) *plan.SizeTable {
	answers := make([]*plan.NodeSizes, len(d.Nodes))
	var calls sync.WaitGroup
	for i := range d.Nodes {
		if d.Nodes[i].State != metadata.NodeGone {
			calls.Go(func() { answers[i] = s.Ask(ctx, &d.Nodes[i], q, timeout) })
		}
	}
	calls.Wait()
	return plan.NewSizeTable(d, slices.DeleteFunc(answers, func(n *plan.NodeSizes) bool { return n == nil }))
}
