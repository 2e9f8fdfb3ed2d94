package control

import "context"

// SyncRequest is the request of SyncRoute.
type SyncRequest struct {
	Group uint32 `json:"group"`
}

// SyncedEntry identifies the last entry of a replica's log that is known to be on stable storage.
type SyncedEntry struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

func (s *Server) handleSync(_ context.Context, q SyncRequest) (SyncedEntry, error) {
	return s.SyncLog(q.Group)
}
