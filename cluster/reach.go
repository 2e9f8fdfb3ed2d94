package cluster

import (
	"context"
	"fmt"
	"net/http"
)

const (
	pathReach = "/v1/reach"
	// maxReachNodes limits the nodes of a request to pathReach.
	maxReachNodes = 256
)

type reachRequest struct {
	Node   NodeID   `json:"node"`
	Peers  []NodeID `json:"peers"`
	Mutual bool     `json:"mutual"`
}

type reachResponse struct {
	Reached []NodeID `json:"reached"`
}

// Reach makes the node id at address probe its peers now, and returns those that have answered. If mutual is set, their probes
// of that node must succeed too. Only the first 256 peers are probed.
func (c *Client) Reach(ctx context.Context, address string, id NodeID, peers []NodeID, mutual bool) ([]NodeID, error) {
	var response reachResponse
	err := c.call(ctx, http.MethodPost, address, pathReach, false, reachRequest{id, peers[:min(len(peers), maxReachNodes)], mutual}, &response)
	return response.Reached, err
}

func (c control) handleReach(r *http.Request) (any, error) {
	q, err := decodeBody[reachRequest](r)
	switch {
	case err != nil:
		return nil, err
	case len(q.Peers) > maxReachNodes:
		return nil, fmt.Errorf("%w: more than %d nodes to probe", errInvalid, maxReachNodes)
	case q.Node != c.Self:
		return nil, refuse("this is node %s", c.Self)
	case c.Reach == nil:
		return nil, refuse("this node cannot probe others")
	}
	return reachResponse{c.Reach(r.Context(), q.Peers, q.Mutual)}, nil
}
