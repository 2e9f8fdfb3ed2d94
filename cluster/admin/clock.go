package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// ClocksReset is the response to a request to reset the shards' clocks.
type ClocksReset struct {
	Shards  []status.ShardClock `json:"shards" doc:"The shards whose clocks were off, as they were"`
	Skipped []metadata.NodeID   `json:"skipped" doc:"Nodes that did not answer in time, or whose release cannot reset clocks"`
}

func (a server) registerClocks() {
	register(a, http.MethodPost, "/v1/clock/reset", "reset-clocks", "Set the clocks of the shards to the wall clock, and keep all TTLs",
		func(ctx context.Context, _ *noInput) (*body[ClocksReset], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, control.RequestTimeout)
			defer cancel()
			nodes := v.Metadata.Nodes
			results, errs := make([][]status.ShardClock, len(nodes)), make([]error, len(nodes))
			var calls sync.WaitGroup
			for i, n := range nodes {
				calls.Go(func() {
					if n.ID == a.Self || n.State != metadata.NodeGone {
						results[i], errs[i] = control.ResetClocksRoute.Ask(ctx, a.Local, a.Client, &n, control.None{})
					}
				})
			}
			calls.Wait()
			out := ClocksReset{Shards: append([]status.ShardClock{}, slices.Concat(results...)...), Skipped: []metadata.NodeID{}}
			slices.SortFunc(out.Shards, func(a, b status.ShardClock) int { return cmp.Compare(a.Shard, b.Shard) })
			for i, err := range errs {
				if err != nil {
					out.Skipped = append(out.Skipped, nodes[i].ID)
				}
			}
			return &body[ClocksReset]{out}, nil
		})
}
