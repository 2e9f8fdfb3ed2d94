package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/uncached"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/membership"
	"github.com/larder-db/larder/server/internal/scrub"
)

// shardHost implements membership.Shard, scrub.Shard, diskspace.Replica and eviction.Replica, which document its methods.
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

func (s shardHost) Checkpoint() error      { return s.checkpoint() }
func (s shardHost) FreshCheckpoint() error { return s.freshCheckpoint() }
func (s shardHost) CheckpointsFail() bool  { return s.Checkpoints.Failing.Load() }
func (s shardHost) CompactionsHeld() bool  { return s.compactionsHeld.Load() }
func (s shardHost) LimitsUpdated()         { s.forgetEndedDraining() }

func (s shardHost) Evictable() (evicts bool, total, kept int64) { return s.eviction.Evictable() }

func (s shardHost) StartCheckpoint() {
	if !s.CheckpointsFail() {
		s.startJob(jobCheckpoint, func(context.Context) { _ = s.checkpoint() }) // it logs its errors
	}
}
