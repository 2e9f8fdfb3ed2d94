package admin

import (
	"context"
	"slices"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

// DrainRequest is a request to drain the nodes that are about to be removed.
type DrainRequest struct {
	Nodes      []string `json:"nodes" minItems:"1" maxItems:"256" doc:"Node IDs, ID prefixes or addresses"`
	KeepShards bool     `json:"keep_shards,omitempty" doc:"Merge no shards"`
	DryRun     bool     `json:"dry_run,omitempty" doc:"Check and return the plan, but change nothing"`
}

// DrainPlan is the response to a DrainRequest.
type DrainPlan struct {
	Nodes []metadata.NodeID `json:"nodes" doc:"In the order in which to remove them: the node that has answered is the last"`
	Merge []uint32          `json:"merge,omitempty" doc:"The shards that are merged into the others, if those have room"`
}

// drain drains a node.
func (a server) drain(ctx context.Context, in *nodePath) (*body[Accepted], error) {
	id, err := a.resolveNode(ctx, in.Node)
	if err == nil {
		err = a.checkDrain(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	return a.apply(ctx, &metadata.Drain{Node: id})
}

// checkDrain returns a refusal if one of some nodes is up, and the others have no room for its replicas.
func (a server) checkDrain(ctx context.Context, nodes ...metadata.NodeID) error {
	return a.checkRoom(ctx, &metadata.DrainNodes{Nodes: nodes}, status.ReplicaEvictOption, func(before, after *metadata.Cluster, sizes *plan.SizeTable) *plan.Shortage {
		isLive := func(id metadata.NodeID) bool {
			return slices.Contains(nodes, id) && before.Node(id).State == metadata.NodeUp && sizes.Nodes[id] != nil
		}
		for _, short := range plan.UnplacedReplicas(after, sizes, a.planner()) {
			if slices.ContainsFunc(after.Shard(short.Shard).Replicas, isLive) {
				return short
			}
		}
		return nil
	})
}

// drainNodes drains several nodes, and begins to merge the shards that the others do not need. It is idempotent.
func (a server) drainNodes(ctx context.Context, in *body[DrainRequest]) (*body[DrainPlan], error) {
	latest, cancel := context.WithTimeout(ctx, control.ChangeTimeout)
	defer cancel()
	v, err := a.Meta.Latest(latest)
	if err != nil {
		return nil, apiError(err)
	}
	d, op := v.Metadata, &metadata.DrainNodes{}
	if op.Nodes, err = a.resolveLeaving(ctx, in.Body.Nodes); err != nil {
		return nil, err
	}
	if _, err := op.Apply(*d); err != nil {
		return nil, apiError(err)
	}
	if err := a.checkDrain(ctx, op.Nodes...); err != nil {
		return nil, err
	}
	if !in.Body.KeepShards {
		op.Merge = plan.SurplusShards(*d, op.Nodes, a.collectSizes(ctx, d, plan.SizesRequest{}))
	}
	if !in.Body.DryRun {
		if _, err := a.apply(ctx, op); err != nil {
			return nil, err
		}
	}
	return &body[DrainPlan]{DrainPlan{op.Nodes, op.Merge}}, nil
}

// resolveLeaving returns the distinct IDs of some nodes. This node's is the last.
func (a server) resolveLeaving(ctx context.Context, names []string) (ids []metadata.NodeID, err error) {
	for _, name := range names {
		id, err := a.resolveNode(ctx, name)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	if at := slices.Index(ids, a.Self); at >= 0 {
		ids = append(slices.Delete(ids, at, at+1), a.Self)
	}
	return ids, nil
}
