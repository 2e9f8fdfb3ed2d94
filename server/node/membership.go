package node

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/work"
)

// This file connects the node to package membership.

// Topology is the view of the cluster that the cluster and replication commands use. Its methods are safe for
// concurrent use, and only Transfer blocks.
type Topology interface {
	// Map returns an immutable snapshot of the cluster as this node knows it.
	Map() *membership.ClusterMap
	// Progress returns the replication progress of a shard. Replicas is empty unless this node is its leader.
	Progress(shard uint32) membership.ShardProgress
	// Transfer transfers a shard's leadership to the voter to, or to the most up-to-date voter if to is "". It returns
	// once that node leads, or with an error.
	Transfer(ctx context.Context, shard uint32, to string) error
}

// Where asks the node at a client address for the addresses of its cluster port and admin API.
func Where(ctx context.Context, node string, own ...tls.Certificate) (peer, admin string, err error) {
	return membership.Where(ctx, osNetwork, node, own...)
}

// NamesItself reports whether cluster-join has only the node's own address, so that it waits for its cluster if it is empty.
func NamesItself(v *config.Values) bool { return membership.NamesItself(v) }

// SpreadPatience is how long SpreadSettings waits for other nodes. Tests raise it.
var SpreadPatience = 3 * time.Second

// SpreadSettings makes all other responsive nodes load the latest users and shared directives, and waits up to SpreadPatience.
func (m *Member) SpreadSettings(ctx context.Context, passwords [][]byte) {
	ctx, cancel := context.WithTimeout(ctx, SpreadPatience)
	defer cancel()
	m.Member.SpreadSettings(ctx, passwords)
}

// ReplicaFigures counts the replicas of a shard that is open here.
func (m *Member) ReplicaFigures(shard *ShardFigures) membership.ReplicaFigures {
	return m.CountReplicas(shard.ID, shard.Raft.Committed)
}

// memberHost implements membership.Node, which documents its methods.
type memberHost struct{ node *Node }

func (h memberHost) SyncLog() error                 { return h.node.AOF.Sync() }
func (h memberHost) NewTask(k work.Kind) *work.Task { return h.node.newTask(k) }
func (h memberHost) CloseFiles() error              { return h.node.closeFiles() }
func (h memberHost) OpenFiles() error               { return h.node.openFiles() }
func (h memberHost) Fatal(err error)                { h.node.Fatal(err) }

func (h memberHost) ArchiveShard(ctx context.Context, id uint32) (control.ArchiveProgress, error) {
	return h.node.archiveShard(ctx, id)
}

func (h memberHost) SetBackupStatus(s *status.BackupStatus) {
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

func (h memberHost) Restore(ctx context.Context, id datadir.Identity, self metadata.Node) (datadir.Identity, error) {
	n := h.node
	if n.options.Restore == nil {
		return id, errors.New("restore-from: this program cannot restore backups")
	}
	if err := n.closeFiles(); err != nil { // the restore opens them itself
		return id, err
	}
	return n.options.Restore(ctx, n.config, n.options, id, self, n.log)
}
