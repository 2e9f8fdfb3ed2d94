package cluster

import (
	"context"
	"net/http"
)

const pathSync = "/v1/sync"

type syncRequest struct {
	Group uint32 `json:"group"`
}

// SyncedEntry identifies the last entry of a replica's log that is known to be on stable storage.
type SyncedEntry struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// SyncLog asks the node at address to sync its log, and returns the last entry of the group that this covers.
func (c *Client) SyncLog(ctx context.Context, address string, group uint32) (last SyncedEntry, err error) {
	err = c.call(ctx, http.MethodPost, address, pathSync, true, syncRequest{group}, &last)
	return last, err
}

func (c control) handleSync(r *http.Request) (any, error) {
	request, err := decodeBody[syncRequest](r)
	if err != nil {
		return nil, err
	}
	if c.SyncLog == nil {
		return nil, refuse("this node cannot sync its log on request")
	}
	return c.SyncLog(request.Group)
}
