package server

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/embedded"
	"github.com/larder-db/larder/server/node"
)

// embeddedServer implements embedded.Server, which documents its methods.
type embeddedServer struct{ *Server }

// CatchUp ends waits last, so that a client first gets the lock or lease that has expired during its wait.
func (srv embeddedServer) CatchUp(ctx context.Context, d time.Duration) error {
	if err := srv.host.Node.CatchUpWithClock(ctx); err != nil {
		return fmt.Errorf("deleting the expired keys: %w", err)
	}
	srv.coordinator.FeedWatcher.Trim()
	return srv.host.ShortenWaits(ctx, d)
}

func (srv embeddedServer) Leads(key string) bool {
	sh := srv.host.Node.Routing.Load().OwnerIn(0, int(keyspace.Slot([]byte(key)))).Local
	return sh != nil && sh.Group.CanRead()
}

func (srv embeddedServer) LedShards() (led []uint32, total int) {
	n := srv.host.Node
	view := n.Routing.Load().View
	if view == nil { // the node has just restarted
		return nil, 0
	}
	shards := view.Metadata.Shards
	for _, s := range shards {
		if sh := n.Shard(s.ID); sh != nil && sh.Group.CanRead() {
			led = append(led, s.ID)
		}
	}
	return led, len(shards)
}

func (srv embeddedServer) InClusterMode() bool { return srv.host.Node.Clustered }

func (srv embeddedServer) Place(ctx context.Context, p embedded.Placement) (shard int, version uint64, err error) {
	if p.DB < 0 || p.DB >= srv.host.Config.Load().Databases || p.Shard < 0 || p.Shard > math.MaxInt32 {
		return 0, 0, errors.New("there is no such database or shard")
	}
	databases, now := keyspace.DatabasesOf(p.DB), time.Now().UnixMilli()
	var op metadata.Op = &metadata.MoveDatabases{Databases: databases, To: uint32(p.Shard), Now: now}
	if p.Spread {
		op = &metadata.SpreadDatabases{Databases: databases, Shards: p.Shards, Now: now, SplitTransactions: p.SplitTransactions}
	}
	v, err := srv.host.Node.Member.Meta.Load().Do(ctx, op)
	if err != nil {
		return 0, 0, err
	}
	to, _ := v.Metadata.WholeShard(p.DB)
	if r := v.Metadata.Reshard; r != nil {
		to = r.Transfers[0].To
	}
	return int(to), v.Metadata.Version, nil
}

func (srv embeddedServer) HasPlaced(version uint64) bool {
	v := srv.host.Node.Routing.Load().View
	return v != nil && v.Metadata.Version >= version && v.Metadata.Reshard == nil && len(v.Metadata.Migrations) == 0
}

func (srv embeddedServer) Password() string { return srv.host.Config.Load().RequirePass }

// IsBalanced runs the planner, because the metadata's leader may not have chosen the final preferred leaders yet.
func (srv embeddedServer) IsBalanced() bool {
	n := srv.host.Node
	if !srv.host.Config.Load().Cluster.LeaderBalancing {
		return true
	}
	var planner plan.Planner
	planner.EnsureDefaults()
	planned, err := planner.Plan(*n.Routing.Load().View.Metadata, nil, time.Now().UnixMilli())
	return err == nil && !slices.ContainsFunc(planned.Shards, func(s metadata.Shard) bool {
		sh, preferred := n.Shard(s.ID), s.Replicas[0]
		return s.Leader != preferred || preferred == metadata.NodeID(n.Member.ID.Node) && (sh == nil || !sh.Group.CanRead())
	})
}

func (srv embeddedServer) CheckFormed(nodes int) error {
	n := srv.host.Node
	view := n.Routing.Load().View
	if view == nil || len(view.Metadata.Nodes) < nodes || len(view.Metadata.Moves)+len(view.Metadata.Migrations) > 0 || view.Metadata.Reshard != nil {
		return fmt.Errorf("the node has not seen all %d nodes take their places", nodes)
	}
	d, self := view.Metadata, metadata.NodeID(n.Member.ID.Node)
	if nodes >= 3 && len(d.Voters) < 3 {
		return fmt.Errorf("the cluster metadata has %d voters", len(d.Voters))
	}
	for _, s := range d.Shards {
		switch {
		case !s.Born || view.Leader(view.Shard(s.ID)) == nil:
			return fmt.Errorf("shard %d has no leader", s.ID)
		case len(s.Replicas) < min(nodes, d.ReplicationFactor) || slices.Contains(s.Replicas, self) && n.Shard(s.ID) == nil:
			return fmt.Errorf("shard %d lacks replicas", s.ID)
		}
	}
	for _, sh := range n.All() {
		if !hasMembers(sh, d) || sh.Group.MayHaveForgotten() {
			return fmt.Errorf("the replica of group %d has not caught up", sh.ID)
		}
	}
	return nil
}

// hasMembers reports whether a replica knows a leader, and all the members that the metadata assigns to its group.
func hasMembers(sh *node.Shard, d *metadata.Cluster) bool {
	voters, learners := d.Desired(sh.ID)
	servers, _ := sh.Group.Configuration()
	_, leader := sh.Group.Leader()
	return leader != "" && len(servers) == len(voters)+len(learners) && !slices.ContainsFunc(servers, func(s raft.Server) bool {
		return (s.Suffrage == raft.Voter) != slices.Contains(voters, metadata.NodeID(s.ID))
	})
}
