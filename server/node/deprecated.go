package node

import (
	"context"
	"slices"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/standby"
)

// Present returns the shard's leader, and its other members that are reachable.
//
// Deprecated: Filter the result of [ClusterMap.Members] by [ClusterNode.Down].
func (m *ClusterMap) Present(s *ClusterShard) []*ClusterNode {
	return slices.DeleteFunc(m.Members(s), func(n *ClusterNode) bool { return n.Down && n.ID != s.Leader })
}

// BackupPlace returns the backup location that backup-to names, initializing it if the bucket is empty.
//
// Deprecated: Open the location with [OpenBucket] and [backup.Open].
func (n *Node) BackupPlace(ctx context.Context) (*backup.Place, error) {
	return n.backups.Location(ctx)
}

// PlaceOf splits a follow-from or restore-from value into the backup location and an optional cluster ID prefix.
//
// Deprecated: The server parses these directives itself.
func PlaceOf(text string) (place, clusterID string) { return standby.SplitLocation(text) }

// DirectSource returns a client for the admin API that a follow-from value names, or nil if it names a backup location.
//
// Deprecated: Create a [cluster.AdminClient].
func DirectSource(from string, network peer.Network) *cluster.AdminClient {
	api, _ := standby.DirectSource(from, config.TLS{}, network) // without TLS files, it cannot fail
	return api
}
