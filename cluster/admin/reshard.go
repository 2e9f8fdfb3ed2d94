package admin

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

// ReshardRequest is a request to change the number of shards.
type ReshardRequest struct {
	Shards int  `json:"shards" doc:"The number of shards at the end"`
	Evict  bool `json:"evict,omitempty" doc:"Let a cache evict keys where the data does not fit"`
	DryRun bool `json:"dry_run,omitempty" doc:"Check and return the plan, but change nothing"`
}

func (a server) registerReshard() {
	register(a, http.MethodPost, "/v1/reshard", "start-reshard", "Add or remove shards, and divide the slots equally among them", a.startReshard)
	register(a, http.MethodGet, "/v1/reshard", "watch-reshard", "Get the progress of the reshard; 404 if none is in progress",
		func(ctx context.Context, _ *noInput) (*body[status.ReshardReport], error) {
			r, err := a.survey(ctx)
			if err != nil {
				return nil, err
			}
			if r.Reshard == nil {
				return nil, huma.NewError(http.StatusNotFound, metadata.ErrNoReshard.Error())
			}
			return &body[status.ReshardReport]{*r.Reshard}, nil
		})
	about := func(op func() metadata.Op) func(context.Context, *noInput) (*body[Accepted], error) {
		return func(ctx context.Context, _ *noInput) (*body[Accepted], error) { return a.apply(ctx, op()) }
	}
	register(a, http.MethodPost, "/v1/reshard/pause", "pause-reshard", "Pause the reshard", about(func() metadata.Op { return &metadata.PauseReshard{} }))
	register(a, http.MethodPost, "/v1/reshard/resume", "resume-reshard", "Resume the reshard", about(func() metadata.Op { return &metadata.ResumeReshard{Now: a.Clock().UnixMilli()} }))
	register(a, http.MethodDelete, "/v1/reshard", "cancel-reshard", "Cancel the reshard; slots that have moved stay where they are",
		a.cancelReshard)
}

type cancelReshardInput struct {
	Begun int64 `query:"begun" doc:"Cancel only the reshard that has begun at this time; ignored until an upgrade is finalized"`
}

func (a server) cancelReshard(ctx context.Context, in *cancelReshardInput) (*body[Accepted], error) {
	v, err := a.waitView(ctx)
	if err != nil {
		return nil, err
	}
	op := &metadata.CancelReshard{}
	if v.Metadata.Level() >= metadata.ConditionsLevel {
		op.Begun = in.Begun
	}
	return a.apply(ctx, op)
}

func (a server) startReshard(ctx context.Context, in *body[ReshardRequest]) (*body[plan.ReshardPlan], error) {
	op := &metadata.StartReshard{Shards: in.Body.Shards, Evict: in.Body.Evict, Now: a.Clock().UnixMilli()}
	return a.runReshard(ctx, op, in.Body.DryRun, func(_, _ *metadata.Cluster, sizes *plan.SizeTable) error {
		if op.Shards == 1 {
			return nil
		}
		return a.checkSeveralShards(ctx, sizes)
	})
}

// runReshard rehearses an Op that starts a reshard, and applies it. check, which may be nil, gets the metadata before and after it.
func (a server) runReshard(ctx context.Context, op metadata.Op, dryRun bool, check func(before, after *metadata.Cluster, sizes *plan.SizeTable) error) (*body[plan.ReshardPlan], error) {
	latest, cancel := context.WithTimeout(ctx, control.ChangeTimeout)
	defer cancel()
	v, err := a.Meta.Latest(latest)
	if err != nil {
		return nil, apiError(err)
	}
	d, err := op.Apply(*v.Metadata)
	if err != nil {
		return nil, apiError(err)
	}
	if a.Sizes == nil {
		return nil, apiError(metadata.Refuse("this node cannot measure the shards"))
	}
	q := plan.SizesRequest{SlotWeights: true}
	if d.Reshard != nil {
		q.Databases = d.Reshard.Databases
	}
	sizes := a.collectSizes(ctx, v.Metadata, q)
	if check != nil {
		if err := check(v.Metadata, &d, sizes); err != nil {
			return nil, err
		}
	}
	planned, err := plan.RehearseReshard(d, sizes)
	if err != nil {
		return nil, apiError(err)
	}
	if !dryRun {
		if _, err := a.apply(ctx, op); err != nil {
			return nil, err
		}
	}
	return &body[plan.ReshardPlan]{planned}, nil
}
