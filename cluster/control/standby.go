package control

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
)

// Standby is a node's interface to its standby state.
type Standby interface {
	// Shards returns the status of the shards that this node leads, or nil if the cluster is not a standby.
	Shards() []metadata.StandbyShard
	// Hold makes the node search for a newer restore point until one search succeeds, and then stop searching. The hold
	// expires after StandbyHoldsTime unless it is renewed.
	Hold()
	// StopSource records the promotion at the backup location of the source cluster, whose nodes then refuse writes.
	StopSource(ctx context.Context, source string) error
}

func (s *Server) handleStandby(context.Context, None) ([]metadata.StandbyShard, error) {
	s.Standby.Hold()
	return append([]metadata.StandbyShard{}, s.Standby.Shards()...), nil
}
