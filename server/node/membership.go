package node

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package membership, which documents the names that are forwarded here.

// Topology is the view of the cluster that the cluster and replication commands use. Its methods are safe for
// concurrent use, and only Transfer blocks.
type Topology interface {
	// Map returns an immutable snapshot of the cluster as this node knows it.
	Map() *ClusterMap
	// Progress returns the replication progress of a shard. Replicas is empty unless this node is its leader.
	Progress(shard uint32) ShardProgress
	// Transfer transfers a shard's leadership to the voter to, or to the most up-to-date voter if to is "". It returns
	// once that node leads, or with an error.
	Transfer(ctx context.Context, shard uint32, to string) error
}

// ClusterMap lists the nodes, the owners of slots, and the leaders.
type ClusterMap = membership.ClusterMap

// ClusterNode describes a node in a ClusterMap.
type ClusterNode = membership.ClusterNode

// ClusterShard describes a shard in a ClusterMap.
type ClusterShard = membership.ClusterShard

// ClusterMaster is a master node as clients see it.
type ClusterMaster = membership.ClusterMaster

// SlotMove describes slots that are migrating between two shards.
type SlotMove = membership.SlotMove

// Roles presents the cluster in the model of Redis Cluster, with one role per node.
type Roles = membership.Roles

// Liveness supplies this node's own observations, which are more recent than the cluster metadata.
type Liveness = membership.Liveness

// ShardProgress is the replication progress of a shard.
type ShardProgress = membership.ShardProgress

// ReplicaProgress is the replication progress of a replica on another node.
type ReplicaProgress = membership.ReplicaProgress

// ReplicaFigures holds the INFO metrics about a shard's replicas, as far as this node knows them.
type ReplicaFigures = membership.ReplicaFigures

// DocumentFigures holds the INFO metrics about the cluster metadata.
type DocumentFigures = membership.DocumentFigures

type addresses = membership.Addresses

const (
	// MigrationLoop is the pseudo event loop ID in the origin of a migration's entries.
	MigrationLoop = membership.MigrationLoop
	// TransferPatience is the timeout of a leadership transfer.
	TransferPatience = membership.TransferPatience
	// WhereCommand asks a node for the addresses of its cluster port and admin API.
	WhereCommand = membership.WhereCommand
)

// MapOf builds the ClusterMap that the node self presents to clients.
func MapOf(v *cluster.View, self cluster.NodeID, seen Liveness) *ClusterMap {
	return membership.MapOf(v, self, seen)
}

// HostPort formats a host and a port as an address.
func HostPort(host string, port int) string { return membership.HostPort(host, port) }

// AddressesOf derives a node's addresses from its configuration. toMember is the local address of a connection to a
// cluster member, or "".
func AddressesOf(v *config.Values, toMember string) addresses {
	return membership.AddressesOf(v, toMember)
}

// MayHavePeers returns an error if the configuration needs a cluster port but does not authenticate peers adequately.
func MayHavePeers(v *config.Values) error { return membership.MayHavePeers(v) }

// RestoresForAll reports whether the configuration bootstraps a cluster from a backup with cluster-expect.
func RestoresForAll(v *config.Values) bool { return membership.RestoresForAll(v) }

// Where asks the node at a client address for the addresses of its cluster port and admin API.
func Where(ctx context.Context, node string, own ...tls.Certificate) (peer, admin string, err error) {
	return membership.Where(ctx, osNetwork, node, own...)
}

// ClusterID returns the ID of the node's cluster, or "" if it has not joined one yet.
func (m *Member) ClusterID() string { return m.core.ClusterID() }

// Seed returns the cluster's key hash seed.
func (m *Member) Seed() uint64 { return m.core.Seed() }

// View returns this node's copy of the cluster metadata, or nil if it has none yet.
func (m *Member) View() *cluster.View { return m.core.View() }

// Map implements Topology.
func (m *Member) Map() *ClusterMap { return m.core.Map() }

// LeaderOf returns a shard's leader and term according to the local replica, or according to v if there is none.
func (m *Member) LeaderOf(v *cluster.View, id uint32) (cluster.NodeID, uint64) {
	return m.core.LeaderOf(v, id)
}

// Progress implements Topology.
func (m *Member) Progress(id uint32) ShardProgress { return m.core.Progress(id) }

// Transfer implements Topology.
func (m *Member) Transfer(ctx context.Context, id uint32, to string) error {
	return m.core.Transfer(ctx, id, to)
}

// RequestSync has a node sync its log in the background, unless an earlier request is still in flight.
func (m *Member) RequestSync(shard uint32, node string) { m.core.RequestSync(shard, node) }

// DocumentFigures returns the metrics of the current cluster metadata.
func (m *Member) DocumentFigures() DocumentFigures { return m.core.DocumentFigures() }

// Traffic returns the counters of the traffic on the cluster port.
func (m *Member) Traffic() peer.Traffic { return m.core.Traffic() }

// ResetTraffic resets the counters that Traffic returns.
func (m *Member) ResetTraffic() { m.core.ResetTraffic() }

// Users returns the ACL users in this node's copy of the metadata, or nil if none have been defined.
func (m *Member) Users() *cluster.Users { return m.core.Users() }

// LatestUsers returns the users including all changes committed before the call.
func (m *Member) LatestUsers(ctx context.Context) (*cluster.Users, error) {
	return m.core.LatestUsers(ctx)
}

// FollowUsers calls see whenever the users change, until ctx ends.
func (m *Member) FollowUsers(ctx context.Context, see func(*cluster.Users)) {
	m.core.FollowUsers(ctx, see)
}

// ChangeUsers applies the operation that change derives from the current users, and returns the resulting users once this node has them.
func (m *Member) ChangeUsers(ctx context.Context, change func(*cluster.Users) (*cluster.ChangeUsers, error)) (*cluster.Users, error) {
	return m.core.ChangeUsers(ctx, change)
}

// SeedUsers offers the users from this node's configuration files to the cluster; cluster.SeedUsers decides whether they apply.
func (m *Member) SeedUsers(ctx context.Context, lines [][]byte, files bool) (current bool, err error) {
	return m.core.SeedUsers(ctx, lines, files)
}

// SpreadPatience is how long SpreadUsers waits for other nodes. Tests raise it.
var SpreadPatience = 3 * time.Second

// SpreadUsers makes all other responsive nodes load the latest users, and waits up to SpreadPatience until they have.
func (m *Member) SpreadUsers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, SpreadPatience)
	defer cancel()
	m.core.SpreadUsers(ctx)
}

// ReplicaFigures counts the replicas of a shard that is open here.
func (m *Member) ReplicaFigures(shard *ShardFigures) ReplicaFigures {
	return m.core.CountReplicas(shard.ID, shard.Raft.Committed)
}

// memberHost implements membership.Node, which documents its methods.
type memberHost struct{ node *Node }

func (h memberHost) SyncLog() error                 { return h.node.AOF.Sync() }
func (h memberHost) NewTask(k work.Kind) *work.Task { return h.node.newTask(k) }
func (h memberHost) CloseFiles() error              { return h.node.closeFiles() }
func (h memberHost) OpenFiles() error               { return h.node.openFiles() }
func (h memberHost) Fatal(err error)                { h.node.Fatal(err) }

func (h memberHost) SetBackupStatus(s *cluster.BackupStatus) {
	h.node.services.backups.SetLeaderStatus(s)
}

func (h memberHost) Shard(id uint32) *membership.Shard {
	if sh := h.node.Shard(id); sh != nil {
		return &sh.membership
	}
	return nil
}

func (h memberHost) Shards() []*membership.Shard {
	local := h.node.Local()
	list := make([]*membership.Shard, len(local))
	for i, sh := range local {
		list[i] = &sh.membership
	}
	return list
}

func (h memberHost) Restore(ctx context.Context, id Identity, self cluster.Node) (Identity, error) {
	n := h.node
	if n.options.Restore == nil {
		return id, errors.New("restore-from: this program cannot restore backups")
	}
	if err := n.closeFiles(); err != nil { // the restore opens them itself
		return id, err
	}
	return n.options.Restore(ctx, n.config, n.options, id, self, n.log)
}
