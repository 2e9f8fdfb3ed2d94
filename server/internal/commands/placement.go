package commands

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/session"
)

// Without cluster mode, clients know one master. With several shards, that is the leader of membership.ClusterMap.Main.

// roleShard returns the shard that determines this node's role, or nil, and whether this node leads it. Without cluster mode,
// a node without a replica counts as a follower, so that a load balancer finds only one master.
func roleShard(h *session.Host, m *membership.ClusterMap) (s *membership.ClusterShard, leads bool) {
	if h.Node.Clustered || len(m.Shards) == 0 {
		return m.Own()
	}
	s = m.Main()
	return s, s.Leads(m.Self)
}

var errSeveralShards = errors.New("the cluster has several shards now")

// DropRedisReplicas disconnects all Redis replicas and discards their backlog, which would lack the writes of other shards.
func (p *Process) DropRedisReplicas() { p.replicas.Lost(errSeveralShards) }

// infoPlacement writes the shards of a cluster that has several without cluster mode. larder export and larder import read them.
func infoPlacement(f *infoSnapshot, b *infoText) {
	v := f.host.Node.Member.View()
	if v == nil || !f.host.Node.Routing.Load().Sharded() {
		return
	}
	d, m := v.Metadata, f.host.Topology.Map()
	b.int("placement_shards", int64(len(d.Shards)))
	b.int("placement_migrations", int64(len(d.Migrations)))
	b.int("placement_changes", int64(d.NextID))
	for i := range d.Shards {
		s, leader := &d.Shards[i], ""
		if at := slices.IndexFunc(m.Shards, func(x membership.ClusterShard) bool { return x.ID == s.ID }); at >= 0 {
			leader = membership.HostPort(m.LeaderAddr(&m.Shards[at], f.viewer.secure))
		}
		b.text(fmt.Sprint("placement_shard", s.ID), fmt.Sprintf("leader=%s,databases=%s", leader, formatDatabases(d.DatabasesOn(s))))
	}
}

// formatDatabases formats a set without commas, which separate the values of a field.
func formatDatabases(s metadata.DatabaseSet) string { return strings.ReplaceAll(s.String(), ",", ";") }
