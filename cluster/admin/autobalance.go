package admin

import (
	"context"
	"net/http"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

// pathBusySlots returns parts of the names of keys, so it is not a part of the status.
const pathBusySlots = "/v1/busy-slots"

// AutoBalanceRequest is a request to change automatic balancing.
type AutoBalanceRequest struct {
	Mode      string `json:"mode" enum:"on,off,once" doc:"With once, a single run starts now"`
	Databases bool   `json:"databases,omitempty" doc:"Also move whole databases to new shards"`
	DryRun    bool   `json:"dry_run,omitempty" doc:"Check and return the plan, but change nothing"`
}

// BalancePlan lists what a run of automatic balancing would do, if the sizes and the loads stay as they are.
type BalancePlan struct {
	Steps   []status.BalanceStep `json:"steps"`
	Trouble string               `json:"trouble,omitempty" doc:"Why there is no plan now"`
}

func (a server) registerAutoBalance() {
	register(a, http.MethodGet, "/v1/auto-balance", "plan-auto-balance", "Get the steps that would balance the data and the load now",
		func(ctx context.Context, _ *noInput) (*body[BalancePlan], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			return &body[BalancePlan]{a.planBalance(ctx, v.Metadata)}, nil
		})
	register(a, http.MethodPost, "/v1/auto-balance", "set-auto-balance", "Turn automatic balancing on or off, or balance once", a.setAutoBalance)
	register(a, http.MethodGet, pathBusySlots, "list-busy-slots", "List the busiest slots, each with an example of its hash tags",
		func(ctx context.Context, _ *noInput) (*body[[]plan.BusySlot], error) {
			d, sizes, err := a.measure(ctx, plan.SizesRequest{SlotLoads: plan.MaxBusySlots})
			if err != nil {
				return nil, err
			}
			return &body[[]plan.BusySlot]{sizes.BusySlots(d)}, nil
		})
}

func (a server) setAutoBalance(ctx context.Context, in *body[AutoBalanceRequest]) (*body[BalancePlan], error) {
	latest, cancel := context.WithTimeout(ctx, control.ChangeTimeout)
	defer cancel()
	v, err := a.Meta.Latest(latest)
	if err != nil {
		return nil, apiError(err)
	}
	op := &metadata.SetAutoBalance{Mode: in.Body.Mode, Databases: in.Body.Databases}
	next, err := op.Apply(*v.Metadata)
	if err != nil {
		return nil, apiError(err)
	}
	plan := BalancePlan{Steps: []status.BalanceStep{}}
	if op.Mode != metadata.BalanceOff {
		d := *v.Metadata
		if consent := next.MovesDatabases(); consent != d.MovesDatabases() {
			d = d.WithAutoBalance(func(b *metadata.AutoBalance) { b.Databases, b.DatabasesOnce = consent, false })
		}
		plan = a.planBalance(ctx, &d)
	}
	if !in.Body.DryRun {
		if _, err := a.apply(ctx, op); err != nil {
			return nil, err
		}
	}
	return &body[BalancePlan]{plan}, nil
}

// planBalance measures all nodes, and rehearses a run for all goals.
func (a server) planBalance(ctx context.Context, d *metadata.Cluster) BalancePlan {
	planned := BalancePlan{Steps: []status.BalanceStep{}, Trouble: plan.BalanceObstacle(d)}
	if planned.Trouble != "" {
		return planned
	}
	sizes := a.collectSizes(ctx, d, plan.BalanceRequest(d))
	if planned.Trouble = plan.SizesObstacle(d, sizes); planned.Trouble != "" {
		return planned
	}
	in := plan.NewBalanceInput(d, sizes, a.Balance == nil || a.Balance())
	for _, step := range autobalance.Plan(in.Cluster, autobalance.ForAll, 0, in.Accepts(d)) {
		planned.Steps = append(planned.Steps, status.DescribeBalance(in, d, step))
	}
	return planned
}
