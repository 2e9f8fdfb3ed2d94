package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/backoff"
)

// While a watch lasts, each node counts the requests that depend on the placement of databases. It does not know the planned
// change: the node that has received the admin request decides which counts matter. The counts stay in memory until a check
// of their database resets them, so a change also considers what earlier watches have seen.

// TrafficClass identifies the requests that share a counter.
type TrafficClass struct {
	Dependency command.Dependency `json:"dependency"`
	DB         int                `json:"database"`
	OtherDB    int                `json:"other_database,omitempty" doc:"For cross-database"`
	Command    string             `json:"command,omitempty" doc:"For a feed, its name; absent if there were too many different ones"`
	User       string             `json:"user,omitempty"`
}

// Concerns reports whether a change of some databases can affect the class.
func (c TrafficClass) Concerns(databases DatabaseSet) bool {
	return c.Dependency.NeedsOneShard() || databases.Has(c.DB) || c.Dependency == command.CrossDatabase && databases.Has(c.OtherDB)
}

// TrafficCount is the number of requests of a class.
type TrafficCount struct {
	TrafficClass
	Count int64 `json:"count"`
}

// TrafficRequest asks a node for its counts that concern some databases.
type TrafficRequest struct {
	Databases DatabaseSet `json:"databases"`
	// Reset first discards those counts.
	Reset bool `json:"reset,omitempty"`
	// Watch makes the node count for at least this long.
	Watch time.Duration `json:"watch,omitempty"`
}

// NodeTraffic is the response to a TrafficRequest.
type NodeTraffic struct {
	Requests int64             `json:"requests"` // all that the node has watched in the databases
	Counts   []TrafficCount    `json:"counts"`
	Refusals []RefusedRequests `json:"refusals,omitempty"` // in all databases
}

// RefusedRequests counts the requests of a class that have failed because of the current placement.
type RefusedRequests struct {
	TrafficCount
	AgeSeconds int64  `json:"age_seconds" doc:"Time since the latest one"`
	Reason     string `json:"reason,omitempty" doc:"For operators"`
}

// TrafficFunc answers a TrafficRequest for this node.
type TrafficFunc func(q TrafficRequest) (NodeTraffic, error)

func (s *Server) handleTraffic(_ context.Context, q TrafficRequest) (NodeTraffic, error) {
	return s.Traffic(q)
}

// clusterTraffic is the sum of the nodes' counts.
type clusterTraffic struct {
	requests int64
	counts   map[TrafficClass]int64
	refusals map[TrafficClass]RefusedRequests
	missing  []string // client addresses of the nodes that did not answer
}

// askTraffic sends a request to all nodes that are not gone.
func (a admin) askTraffic(ctx context.Context, d *Document, q TrafficRequest) clusterTraffic {
	return trafficSource{a.Self, a.Traffic, a.Client}.ask(ctx, d, q)
}

// checkTraffic watches the traffic as before an operator's move or spread, and returns a refusal if requests would fail. before and
// after are the metadata around the start of the reshard. unwatched lists the nodes that did not answer.
func (a *Agent) checkTraffic(before, after *Document) (unwatched []string, err error) {
	databases := after.Reshard.Databases
	if a.opts.Traffic == nil {
		return nil, nil
	}
	source := trafficSource{a.opts.Self, a.opts.Traffic, a.opts.Client}
	if databases.IsZero() { // a reshard of all databases makes no request fail, but the slots of an import must not move
		seen := source.ask(a.ctx, before, TrafficRequest{})
		for c := range seen.counts {
			if c.Dependency == command.DatabaseImport || c.Dependency == command.RunningImport {
				return nil, refuse("an import is running")
			}
		}
		return seen.missing, nil
	}
	unwatched = source.ask(a.ctx, before, TrafficRequest{Databases: databases, Watch: changeWatchTime}).missing
	if err := backoff.Sleep(a.ctx, changeWatchTime); err != nil {
		return nil, err
	}
	seen := source.ask(a.ctx, before, TrafficRequest{Databases: databases})
	if failures := nameFailures(findings(before, after, databases, seen.counts)); failures != "" {
		return nil, refuse("the change would break clients: %s", failures)
	}
	return append(unwatched, seen.missing...), nil
}

// mayBeImporting reports whether an import has one of some databases, or the whole server. They must not move until it ends. It
// also returns true if a node has reported its sizes but does not answer, as while it starts.
func (a *Agent) mayBeImporting(d *Document, databases DatabaseSet, sizes *sizeTable) bool {
	if a.opts.Traffic == nil {
		return false
	}
	source := trafficSource{a.opts.Self, a.opts.Traffic, a.opts.Client}
	seen := source.ask(a.ctx, d, TrafficRequest{})
	for c := range seen.counts {
		if c.Dependency == command.RunningImport || c.Dependency == command.DatabaseImport && databases.Has(c.DB) {
			return true
		}
	}
	return slices.ContainsFunc(d.Nodes, func(n Node) bool {
		return sizes.nodes[n.ID] != nil && slices.Contains(seen.missing, cmp.Or(n.Client, string(n.ID)))
	})
}

// trafficSource asks nodes for their traffic.
type trafficSource struct {
	self   NodeID
	local  TrafficFunc
	client *Client
}

// ask sends a request to all nodes that are not gone.
func (s trafficSource) ask(ctx context.Context, d *Document, q TrafficRequest) clusterTraffic {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers, errs := make([]NodeTraffic, len(d.Nodes)), make([]error, len(d.Nodes))
	var calls sync.WaitGroup
	for i, n := range d.Nodes {
		switch {
		case n.State == NodeGone:
		case n.ID == s.self:
			calls.Go(func() { answers[i], errs[i] = s.local(q) })
		default:
			calls.Go(func() { answers[i], errs[i] = trafficRoute.Call(ctx, s.client, n.Peer, q) })
		}
	}
	calls.Wait()
	sum := clusterTraffic{counts: map[TrafficClass]int64{}, refusals: map[TrafficClass]RefusedRequests{}}
	for i, answer := range answers {
		if errs[i] != nil {
			sum.missing = append(sum.missing, cmp.Or(d.Nodes[i].Client, string(d.Nodes[i].ID)))
			continue
		}
		sum.requests += answer.Requests
		for _, c := range answer.Counts {
			sum.counts[c.TrafficClass] += c.Count
		}
		for _, x := range answer.Refusals {
			if other, ok := sum.refusals[x.TrafficClass]; ok {
				x.Count, x.AgeSeconds = x.Count+other.Count, min(x.AgeSeconds, other.AgeSeconds)
			}
			_, x.Reason = consequence(x.TrafficClass, &Document{})
			sum.refusals[x.TrafficClass] = x
		}
	}
	return sum
}

// collectRefusals returns the refused requests of all nodes, the latest first.
func (a admin) collectRefusals(ctx context.Context, d *Document) []RefusedRequests {
	if a.Traffic == nil || !a.Local.OneShard || len(d.Shards) < 2 {
		return nil
	}
	return slices.SortedFunc(maps.Values(a.askTraffic(ctx, d, TrafficRequest{}).refusals), func(a, b RefusedRequests) int {
		return cmp.Or(cmp.Compare(a.AgeSeconds, b.AgeSeconds), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Command, b.Command))
	})
}

// Splits reports whether a database runs a class of requests in parts while it is spread. Otherwise it refuses them.
func (d *Document) Splits(db int, class command.Dependency) bool {
	return class == command.SplitCommand || d.SplitTransactions.Has(db) && (class == command.SimpleTransaction || class == command.DivisibleTransaction && d.SplitAllTransactions.Has(db))
}

// Finding describes requests that a change would affect.
type Finding struct {
	TrafficCount
	Fails  bool   `json:"fails" doc:"If false, the requests keep working, but are atomic only within each shard, or catch the error"`
	Reason string `json:"reason" doc:"For operators"`
}

// findings returns the counts that a reshard of some databases would affect, with the failures first. before and after are the
// metadata around the Op that starts it. Requests that fail already are omitted.
func findings(before, after *Document, databases DatabaseSet, counts map[TrafficClass]int64) []Finding {
	list := []Finding{}
	for c := range maps.Keys(counts) {
		if c.Concerns(databases) && isAffected(before, after, databases, c) {
			f := Finding{TrafficCount: TrafficCount{c, counts[c]}}
			f.Fails, f.Reason = consequence(c, after)
			list = append(list, f)
		}
	}
	rank := map[bool]int{false: 1}
	slices.SortFunc(list, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(rank[a.Fails], rank[b.Fails]), cmp.Compare(a.DB, b.DB), cmp.Compare(b.Count, a.Count), cmp.Compare(a.Command, b.Command),
			cmp.Compare(a.User, b.User), cmp.Compare(a.Dependency, b.Dependency), cmp.Compare(a.OtherDB, b.OtherDB))
	})
	return list
}

// isAffected reports whether a dependency is met before a reshard, and no longer after it.
func isAffected(before, after *Document, databases DatabaseSet, c TrafficClass) bool {
	r := after.Reshard
	if r == nil {
		return false
	}
	target := func(db int) (shard uint32, whole bool) {
		switch {
		case !databases.Has(db):
			return before.WholeShard(db)
		case r.Shards > 1:
			return 0, false
		}
		return r.Transfers[0].To, true
	}
	from, wasWhole := before.WholeShard(c.DB)
	to, isWhole := target(c.DB)
	switch {
	case c.Dependency.NeedsOneShard():
		return len(before.Shards) == 1
	case c.Dependency == command.DatabaseImport:
		return databases.Has(c.DB)
	case c.Dependency == command.CrossDatabase:
		otherFrom, _ := before.WholeShard(c.OtherDB)
		otherTo, _ := target(c.OtherDB)
		return wasWhole && from == otherFrom && (!isWhole || to != otherTo)
	case c.Dependency == command.UndeclaredKeys: // in a spread database, such a key may be on the script's shard by chance
		return !isWhole
	}
	return wasWhole && !isWhole
}

// consequence describes what happens to a class of requests whose dependency is no longer met.
func consequence(c TrafficClass, d *Document) (fails bool, reason string) {
	switch c.Dependency {
	case command.SplitCommand:
		return false, "is split by shard"
	case command.CaughtScriptCall:
		return false, "the call will fail, but the script catches its errors"
	case command.RDBBackup:
		return len(d.upNodes()) > d.totalReplicas(), "an RDB file needs a node with all shards, and no migration: use larder export"
	case command.SimpleTransaction, command.DivisibleTransaction:
		if d.Splits(c.DB, c.Dependency) {
			return false, "the transaction is split by shard"
		}
		return true, "a transaction across slots, which --split-transactions would split"
	case command.CrossSlotCommand:
		return true, "its keys are in several slots"
	case command.CrossSlotExec:
		return true, "the keys of the transaction, with the watched ones, are in several slots"
	case command.UndeclaredKeys:
		return true, "the script uses a key outside the slot of its declared keys"
	case command.KeyPatterns:
		return true, "BY and GET patterns read keys of other slots"
	case command.NestedWholeCommand:
		return true, "covers the whole database, inside a transaction or script"
	case command.ChangeFeed:
		return true, "the feed gets one stream per shard, and its consumers must read all"
	case command.CrossDatabase:
		return true, fmt.Sprintf("uses databases %d and %d together", c.DB, c.OtherDB)
	case command.NestedGlobalCommand:
		return true, "covers all shards, inside a transaction or script"
	case command.RedisReplica:
		return true, "a Redis replica needs a cluster with one shard"
	case command.DatabaseImport:
		return true, "the database is being imported: finish that first"
	case command.RunningImport:
		return true, "an import into the whole server needs a cluster with one shard"
	}
	return true, string(c.Dependency) // from a node of a later release
}
