package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/uncached"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/membership"
	"github.com/larder-db/larder/server/internal/scrub"
)

// shardHost implements membership.Shard and scrub.Shard, which document its methods.
type shardHost struct{ *Shard }

func (s shardHost) ID() uint32                             { return s.Shard.ID }
func (s shardHost) Group() *raftfsm.Group                  { return s.Shard.Group }
func (s shardHost) Engine() *engine.Engine                 { return s.Shard.Engine }
func (s shardHost) Context() context.Context               { return s.Ctx }
func (s shardHost) DigestJobs() *scrub.DigestJobs          { return &s.digests }
func (s shardHost) SyncRequests() *membership.SyncRequests { return &s.syncs }

func (s shardHost) Brake(commands [][][]byte) error { return s.Node.Member.Brake(s.Shard, commands) }

func (s shardHost) ScrubSearch(at *uncached.Cursor, pace uncached.Pace) (more bool, damage, err error) {
	if s.Search == nil {
		return false, nil, nil
	}
	return s.Search.ScrubNext(at, pace)
}
