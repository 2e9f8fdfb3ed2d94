package cluster

import (
	"context"
	"net/http"
)

// Nodes that bootstrap a cluster together (cluster-expect) first contact each other. One of them creates the cluster
// once all expected nodes have promised not to create another.

// pathMeet is the control API's path for exchanging a Meeting.
const pathMeet = "/v1/meet"

// Meeting is a node's description of itself during a bootstrap.
type Meeting struct {
	Node    NodeID `json:"node"`
	Cluster string `json:"cluster,omitempty"` // ID of the node's cluster; "" if it has none yet
	Expect  int    `json:"expect,omitempty"`  // cluster-expect; 0 if the node is not waiting for others
	Backs   NodeID `json:"backs,omitempty"`   // the node that it has accepted as the founder, or ""
	Asks    bool   `json:"asks,omitempty"`    // the sender asks the receiver to back it

	// These fields appear only in responses from nodes without a cluster.
	Restores  string `json:"restores,omitempty"`  // restore-from and restore-at
	Restoring bool   `json:"restoring,omitempty"` // the node is the founder, and is restoring a backup
	Discarded string `json:"discarded,omitempty"` // ID of the empty cluster that the node has discarded at this start
}

// Meet sends self to the node at a cluster address, and returns that node's description.
func (c *Client) Meet(ctx context.Context, address string, self Meeting) (other Meeting, err error) {
	err = c.call(ctx, http.MethodPost, address, pathMeet, false, self, &other)
	return other, err
}

// handleMeet serves another node's Client.Meet.
func (c control) handleMeet(r *http.Request) (any, error) {
	other, err := decodeBody[Meeting](r)
	if err != nil {
		return nil, err
	}
	if c.Meet == nil || !isHexID(string(other.Node)) {
		return nil, errInvalid
	}
	return c.Meet(other)
}
