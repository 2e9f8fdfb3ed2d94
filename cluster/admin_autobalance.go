package cluster

import (
	"context"
	"net/http"

	"github.com/larder-db/larder/cluster/internal/autobalance"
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
	Steps   []BalanceStep `json:"steps"`
	Trouble string        `json:"trouble,omitempty" doc:"Why there is no plan now"`
}

func (a admin) registerAutoBalance() {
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
		func(ctx context.Context, _ *noInput) (*body[[]BusySlot], error) {
			d, sizes, err := a.measure(ctx, SizesRequest{SlotLoads: maxBusySlots})
			if err != nil {
				return nil, err
			}
			return &body[[]BusySlot]{sizes.busySlots(d)}, nil
		})
}

func (a admin) setAutoBalance(ctx context.Context, in *body[AutoBalanceRequest]) (*body[BalancePlan], error) {
	latest, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	v, err := a.Meta.Latest(latest)
	if err != nil {
		return nil, adminError(err)
	}
	op := &SetAutoBalance{Mode: in.Body.Mode, Databases: in.Body.Databases}
	next, err := op.Apply(*v.Metadata)
	if err != nil {
		return nil, adminError(err)
	}
	plan := BalancePlan{Steps: []BalanceStep{}}
	if op.Mode != balanceOff {
		d := *v.Metadata
		if consent := next.movesDatabases(); consent != d.movesDatabases() {
			d = d.withAutoBalance(func(b *AutoBalance) { b.Databases, b.DatabasesOnce = consent, false })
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
func (a admin) planBalance(ctx context.Context, d *Document) BalancePlan {
	plan := BalancePlan{Steps: []BalanceStep{}, Trouble: d.balanceObstacle()}
	if plan.Trouble != "" {
		return plan
	}
	sizes := a.collectSizes(ctx, d, d.balanceRequest())
	if plan.Trouble = d.sizesObstacle(sizes); plan.Trouble != "" {
		return plan
	}
	in := d.newBalanceInput(sizes, a.Balance == nil || a.Balance())
	for _, step := range autobalance.Plan(in.Cluster, autobalance.ForAll, 0, in.accepts(d)) {
		plan.Steps = append(plan.Steps, in.describe(d, step))
	}
	return plan
}
