package cluster

import (
	"context"
	"net/http"
)

// pathUsers is the control API's path for notifying a node that the users have changed.
const pathUsers = "/v1/users"

// TakeUsers makes the node at a cluster address load the latest users, and returns once they are in effect there.
func (c *Client) TakeUsers(ctx context.Context, address string) error {
	return c.call(ctx, http.MethodPost, address, pathUsers, false, nil, &struct{}{})
}

// handleTakeUsers serves another node's Client.TakeUsers.
func (c control) handleTakeUsers(r *http.Request) (any, error) {
	if c.TakeUsers == nil {
		return nil, errInvalid
	}
	return struct{}{}, c.TakeUsers(r.Context())
}
