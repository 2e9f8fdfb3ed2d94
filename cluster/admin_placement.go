package cluster

import (
	"context"
	"net/http"
)

// MoveDatabasesRequest is a request to put databases on one shard.
type MoveDatabasesRequest struct {
	PlacementRequest
	To uint32 `json:"to,omitempty" doc:"The target shard; absent for a new one"`
}

// SpreadDatabasesRequest is a request to distribute the keys of databases over shards.
type SpreadDatabasesRequest struct {
	PlacementRequest
	Shards            int  `json:"shards" doc:"The number of shards; existing ones are used first"`
	SplitTransactions bool `json:"split_transactions,omitempty" doc:"Split simple transactions across slots, until the databases are whole again"`
}

// PlacementRequest has the fields that moves and spreads of databases share.
type PlacementRequest struct {
	Databases DatabaseSet `json:"databases" doc:"Numbers and ranges, such as 1 or 1,4-6"`
	Evict     bool        `json:"evict,omitempty" doc:"Let a cache evict keys where the data does not fit"`
	DryRun    bool        `json:"dry_run,omitempty" doc:"Check and return the plan, but change nothing"`
}

func (a admin) registerPlacement() {
	register(a, http.MethodGet, "/v1/placement", "get-placement", "List the shards and slots of all databases",
		func(ctx context.Context, _ *noInput) (*body[[]Placement], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			return &body[[]Placement]{v.Document.AllPlacements()}, nil
		})
	register(a, http.MethodPost, "/v1/placement/move", "move-databases", "Put databases on one shard; /v1/reshard has the progress",
		func(ctx context.Context, in *body[MoveDatabasesRequest]) (*body[ReshardPlan], error) {
			q := &in.Body
			return a.runReshard(ctx, &MoveDatabases{q.Databases, q.To, q.Evict, a.Clock().UnixMilli()}, q.DryRun, nil)
		})
	register(a, http.MethodPost, "/v1/placement/spread", "spread-databases", "Distribute databases over shards; /v1/reshard has the progress",
		func(ctx context.Context, in *body[SpreadDatabasesRequest]) (*body[ReshardPlan], error) {
			q := &in.Body
			return a.runReshard(ctx, &SpreadDatabases{q.Databases, q.Shards, q.Evict, a.Clock().UnixMilli(), q.SplitTransactions}, q.DryRun, nil)
		})
}
