package control

import (
	"context"
	"fmt"

	"github.com/larder-db/larder/cluster/metadata"
)

// maxReachNodes limits the nodes of a reachRequest.
const maxReachNodes = 256

type reachRequest struct {
	Node   metadata.NodeID   `json:"node"`
	Peers  []metadata.NodeID `json:"peers"`
	Mutual bool              `json:"mutual"`
}

type reachResponse struct {
	Reached []metadata.NodeID `json:"reached"`
}

// Reach makes the node id at address probe its peers now, and returns those that have answered. If mutual is set, their probes
// of that node must succeed too. Only the first 256 peers are probed.
func (c *Client) Reach(ctx context.Context, address string, id metadata.NodeID, peers []metadata.NodeID, mutual bool) ([]metadata.NodeID, error) {
	response, err := reachRoute.Call(ctx, c, address, reachRequest{id, peers[:min(len(peers), maxReachNodes)], mutual})
	return response.Reached, err
}

func (s *Server) handleReach(ctx context.Context, q reachRequest) (reachResponse, error) {
	switch {
	case len(q.Peers) > maxReachNodes:
		return reachResponse{}, fmt.Errorf("%w: more than %d nodes to probe", errInvalid, maxReachNodes)
	case q.Node != s.Self:
		return reachResponse{}, metadata.Refuse("this is node %s", s.Self)
	}
	return reachResponse{s.Reach(ctx, q.Peers, q.Mutual)}, nil
}
