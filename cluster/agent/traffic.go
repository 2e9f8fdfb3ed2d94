package agent

import (
	"cmp"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/backoff"
)

// checkTraffic watches the traffic as before an operator's move or spread, and returns a refusal if requests would fail. before and
// after are the metadata around the start of the reshard. unwatched lists the nodes that did not answer.
func (a *Agent) checkTraffic(before, after *metadata.Cluster) (unwatched []string, err error) {
	databases := after.Reshard.Databases
	if a.opts.Traffic == nil {
		return nil, nil
	}
	source := control.TrafficSource{Self: a.opts.Self, Local: a.opts.Traffic, Client: a.opts.Client}
	if databases.IsZero() { // a reshard of all databases makes no request fail, but the slots of an import must not move
		seen := source.Ask(a.ctx, before, control.TrafficRequest{})
		for c := range seen.Counts {
			if c.Dependency == command.DatabaseImport || c.Dependency == command.RunningImport {
				return nil, metadata.Refuse("an import is running")
			}
		}
		return seen.Missing, nil
	}
	unwatched = source.Ask(a.ctx, before, control.TrafficRequest{Databases: databases, Watch: ChangeWatchTime}).Missing
	if err := backoff.Sleep(a.ctx, ChangeWatchTime); err != nil {
		return nil, err
	}
	seen := source.Ask(a.ctx, before, control.TrafficRequest{Databases: databases})
	if failures := status.NameFailures(status.Findings(before, after, databases, seen.Counts)); failures != "" {
		return nil, metadata.Refuse("the change would break clients: %s", failures)
	}
	return append(unwatched, seen.Missing...), nil
}

// mayBeImporting reports whether an import has one of some databases, or the whole server. They must not move until it ends. It
// also returns true if a node has reported its sizes but does not answer, as while it starts.
func (a *Agent) mayBeImporting(d *metadata.Cluster, databases metadata.DatabaseSet, sizes *plan.SizeTable) bool {
	if a.opts.Traffic == nil {
		return false
	}
	source := control.TrafficSource{Self: a.opts.Self, Local: a.opts.Traffic, Client: a.opts.Client}
	seen := source.Ask(a.ctx, d, control.TrafficRequest{})
	for c := range seen.Counts {
		if c.Dependency == command.RunningImport || c.Dependency == command.DatabaseImport && databases.Has(c.DB) {
			return true
		}
	}
	return slices.ContainsFunc(d.Nodes, func(n metadata.Node) bool {
		return sizes.Nodes[n.ID] != nil && slices.Contains(seen.Missing, cmp.Or(n.Client, string(n.ID)))
	})
}

// ChangeWatchTime is how long the traffic is watched before a move or a spread.
const ChangeWatchTime = 3 * time.Second
