package cluster

import (
	"context"
	"encoding/json"
	"net/http"
)

// pathUsers is the control API's path for notifying a node that the users or the shared directives have changed.
const pathUsers = "/v1/users"

// TakeSettings makes the node at a cluster address load the latest users and shared directives, and returns once they are in effect
// there. The metadata has only the hashes of passwords, so passwords has the text of those that CONFIG SET has just set.
func (c *Client) TakeSettings(ctx context.Context, address string, passwords [][]byte) error {
	return c.call(ctx, http.MethodPost, address, pathUsers, false, passwords, &struct{}{})
}

// handleTakeSettings serves another node's Client.TakeSettings.
func (c control) handleTakeSettings(r *http.Request) (any, error) {
	body, err := readBody(r)
	if err != nil {
		return nil, err
	}
	var passwords [][]byte
	if c.TakeSettings == nil || len(body) > 0 && json.Unmarshal(body, &passwords) != nil {
		return nil, errInvalid
	}
	return struct{}{}, c.TakeSettings(r.Context(), passwords)
}
