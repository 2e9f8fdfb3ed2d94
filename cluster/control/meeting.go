package control

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
)

// Nodes that bootstrap a cluster together (cluster-expect) first contact each other. One of them creates the cluster
// once all expected nodes have promised not to create another.

// Meeting is a node's description of itself during a bootstrap.
type Meeting struct {
	Node    metadata.NodeID `json:"node"`
	Cluster string          `json:"cluster,omitempty"` // ID of the node's cluster; "" if it has none yet
	Expect  int             `json:"expect,omitempty"`  // cluster-expect; 0 if the node is not waiting for others
	Backs   metadata.NodeID `json:"backs,omitempty"`   // the node that it has accepted as the founder, or ""
	Asks    bool            `json:"asks,omitempty"`    // the sender asks the receiver to back it

	// These fields appear only in responses from nodes without a cluster.
	Restores  string `json:"restores,omitempty"`  // restore-from and restore-at
	Restoring bool   `json:"restoring,omitempty"` // the node is the founder, and is restoring a backup
	Discarded string `json:"discarded,omitempty"` // ID of the empty cluster that the node has discarded at this start
}

func (s *Server) handleMeet(_ context.Context, other Meeting) (Meeting, error) {
	if !metadata.IsHexID(string(other.Node)) {
		return Meeting{}, errInvalid
	}
	return s.Meet(other)
}
