package admin

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/backoff"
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
	SplitTransactions bool `json:"split_transactions,omitempty" doc:"Split transactions across slots that watch no keys, until the databases are whole again"`
}

// PlacementRequest has the fields that moves and spreads of databases share.
type PlacementRequest struct {
	Databases   metadata.DatabaseSet `json:"databases" doc:"Numbers and ranges, such as 1 or 1,4-6"`
	Evict       bool                 `json:"evict,omitempty" doc:"Let a cache evict keys where the data does not fit"`
	DryRun      bool                 `json:"dry_run,omitempty" doc:"Return the plan and the findings of earlier watches, but change nothing"`
	Check       bool                 `json:"check,omitempty" doc:"Discard earlier findings, watch the traffic, and return the plan and the findings, but change nothing"`
	WatchMillis int64                `json:"watch_ms,omitempty" minimum:"0" maximum:"86400000" doc:"How long to watch; by default a minute for a check, and three seconds before a change"`
	Force       bool                 `json:"force,omitempty" doc:"Make the change without watching, even if requests will fail"`
}

// The default durations of a watch.
const checkWatchTime = time.Minute

// WatchTime returns how long the request watches the traffic before it returns.
func (q *PlacementRequest) WatchTime() time.Duration {
	asked := time.Duration(q.WatchMillis) * time.Millisecond
	switch {
	case q.Check:
		return cmp.Or(asked, checkWatchTime)
	case q.Force || q.DryRun:
		return 0
	}
	return cmp.Or(asked, agent.ChangeWatchTime)
}

// PlacementPlan is the response to a move or a spread of databases.
type PlacementPlan struct {
	plan.ReshardPlan
	Requests  int64              `json:"requests" doc:"Number of requests in the databases that the findings are based on"`
	Findings  []status.Finding   `json:"findings" doc:"The requests that would fail or lose atomicity; failures come first"`
	Unwatched []string           `json:"unwatched,omitempty" doc:"Nodes that did not answer, so that the findings lack their clients"`
	Splits    command.Dependency `json:"splits,omitempty" doc:"The widest class of transactions that the databases split afterwards"`
}

// Breaks reports whether requests would fail after the change.
func (p *PlacementPlan) Breaks() bool { return len(p.Findings) > 0 && p.Findings[0].Fails }

func (a server) registerPlacement() {
	register(a, http.MethodGet, "/v1/placement", "get-placement", "List the shards and slots of all databases",
		func(ctx context.Context, _ *noInput) (*body[[]metadata.Placement], error) {
			v, err := a.waitView(ctx)
			if err != nil {
				return nil, err
			}
			return &body[[]metadata.Placement]{v.Metadata.AllPlacements()}, nil
		})
	register(a, http.MethodPost, "/v1/placement/move", "move-databases", "Put databases on one shard, or check that; /v1/reshard has the progress",
		func(ctx context.Context, in *body[MoveDatabasesRequest]) (*body[PlacementPlan], error) {
			q := &in.Body
			return a.changePlacement(ctx, &q.PlacementRequest, func() metadata.Op {
				return &metadata.MoveDatabases{Databases: q.Databases, To: q.To, Evict: q.Evict, Now: a.Clock().UnixMilli()}
			})
		})
	register(a, http.MethodPost, "/v1/placement/spread", "spread-databases", "Distribute databases over shards, or check that; /v1/reshard has the progress",
		func(ctx context.Context, in *body[SpreadDatabasesRequest]) (*body[PlacementPlan], error) {
			q := &in.Body
			return a.changePlacement(ctx, &q.PlacementRequest, func() metadata.Op {
				return &metadata.SpreadDatabases{Databases: q.Databases, Shards: q.Shards, Evict: q.Evict, Now: a.Clock().UnixMilli(), SplitTransactions: q.SplitTransactions}
			})
		})
}

// changePlacement watches the traffic, and then rehearses or applies an Op that starts a move or a spread.
func (a server) changePlacement(ctx context.Context, q *PlacementRequest, newOp func() metadata.Op) (*body[PlacementPlan], error) {
	out := PlacementPlan{Findings: []status.Finding{}}
	if wait := q.WatchTime(); wait > 0 {
		var err error
		if out.Unwatched, err = a.watchTraffic(ctx, q, newOp(), wait); err != nil {
			return nil, err
		}
	}
	dryRun := q.DryRun || q.Check
	planned, err := a.runReshard(ctx, newOp(), dryRun, func(before, after *metadata.Cluster, _ *plan.SizeTable) error {
		for _, class := range []command.Dependency{command.SimpleTransaction, command.DivisibleTransaction} {
			if _, spreads := newOp().(*metadata.SpreadDatabases); spreads && status.Splits(after, q.Databases.First(), class) {
				out.Splits = class
			}
		}
		if !a.affectsClients(before, after) {
			return nil
		}
		seen := a.askTraffic(ctx, before, control.TrafficRequest{Databases: q.Databases})
		out.Requests, out.Findings = seen.Requests, status.Findings(before, after, q.Databases, seen.Counts)
		out.Unwatched = slices.Compact(slices.Sorted(slices.Values(append(out.Unwatched, seen.Missing...))))
		if out.Breaks() && !dryRun && !q.Force {
			return apiError(refuseFindings(out.Findings))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	out.ReshardPlan = planned.Body
	return &body[PlacementPlan]{out}, nil
}

// affectsClients reports whether an Op starts a new reshard whose effect on clients this node can check.
func (a server) affectsClients(before, after *metadata.Cluster) bool {
	return a.Traffic != nil && before.Reshard == nil && after.Reshard != nil
}

// watchTraffic makes all nodes watch, and waits until they have. It returns at once if the Op is refused or affects no client.
// The nodes keep watching if ctx ends.
func (a server) watchTraffic(ctx context.Context, q *PlacementRequest, op metadata.Op, wait time.Duration) (unwatched []string, err error) {
	watches := false
	_, err = a.runReshard(ctx, op, true, func(before, after *metadata.Cluster, _ *plan.SizeTable) error {
		if watches = a.affectsClients(before, after); watches {
			unwatched = a.askTraffic(ctx, before, control.TrafficRequest{Databases: q.Databases, Reset: q.Check, Watch: wait}).Missing
		}
		return nil
	})
	if err == nil && watches {
		if err := backoff.Sleep(ctx, wait); err != nil {
			return nil, apiError(err)
		}
	}
	return unwatched, err
}

// refuseFindings returns the refusal of a change that would make requests fail.
func refuseFindings(list []status.Finding) error {
	return metadata.Refuse("the change would break clients: %s. --dry-run lists all. Change the clients and run --check again, or use --force", status.NameFailures(list))
}

// askTraffic sends a request to all nodes that are not gone.
func (a server) askTraffic(ctx context.Context, d *metadata.Cluster, q control.TrafficRequest) control.ClusterTraffic {
	return control.TrafficSource{Self: a.Self, Local: a.Traffic, Client: a.Client}.Ask(ctx, d, q)
}

// collectRefusals returns the refused requests of all nodes, the latest first.
func (a server) collectRefusals(ctx context.Context, d *metadata.Cluster) []status.RefusedRequests {
	if a.Traffic == nil || !a.Local.OneShard || len(d.Shards) < 2 {
		return nil
	}
	return slices.SortedFunc(maps.Values(a.askTraffic(ctx, d, control.TrafficRequest{}).Refusals), func(a, b status.RefusedRequests) int {
		return cmp.Or(cmp.Compare(a.AgeSeconds, b.AgeSeconds), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Command, b.Command))
	})
}
