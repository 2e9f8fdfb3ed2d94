package node

import "context"

// shardHost implements diskspace.Replica and eviction.Replica, which document its methods.
type shardHost struct{ *Shard }

func (s shardHost) Checkpoint() error      { return s.checkpoint() }
func (s shardHost) FreshCheckpoint() error { return s.freshCheckpoint() }
func (s shardHost) CheckpointsFail() bool  { return s.Checkpoints.Failing.Load() }
func (s shardHost) CompactionsHeld() bool  { return s.compactionsHeld.Load() }
func (s shardHost) LimitsUpdated()         { s.observeDraining() }

func (s shardHost) Evictable() (evicts bool, total, kept int64) { return s.eviction.Evictable() }

func (s shardHost) StartCheckpoint() {
	if !s.CheckpointsFail() {
		s.startJob(jobCheckpoint, func(context.Context) { _ = s.checkpoint() }) // it logs its errors
	}
}
