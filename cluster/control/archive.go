package control

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
)

// Until the target's log is archived up to the handover, a recovery of the target from its backup would lack the slots. The source
// therefore keeps its copy for that long, from which the next attempt can send them again.

// ArchiveProgress has the indexes up to which a shard's leader has applied and archived its log. Both are 0 if it archives nothing.
type ArchiveProgress struct {
	Applied  uint64 `json:"applied"`
	Archived uint64 `json:"archived"`
}

type archiveRequest struct {
	Shard uint32 `json:"shard"`
}

// ArchiveOnLeader calls Options.Archive on the node that leads a shard according to v.
func (c *Client) ArchiveOnLeader(ctx context.Context, v *metadata.View, shard uint32) (p ArchiveProgress, err error) {
	s := v.Shard(shard)
	if s == nil {
		return p, nil
	}
	leader := v.Metadata.Node(s.Leader)
	if leader == nil {
		return p, ErrNoLeader
	}
	return archiveRoute.Call(ctx, c, leader.Peer, archiveRequest{shard})
}

// handleArchive serves another node's Client.ArchiveOnLeader.
func (s *Server) handleArchive(ctx context.Context, q archiveRequest) (ArchiveProgress, error) {
	return s.Archive(ctx, q.Shard)
}
