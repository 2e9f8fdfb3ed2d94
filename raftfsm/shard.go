package raftfsm

import (
	"io"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/snapshot"
)

// shardEngine adapts an engine.Engine to the Engine interface.
type shardEngine struct {
	*engine.Engine
	cluster string
	shard   uint32
}

// ForEngine adapts e for use by a Group. Its snapshots are labeled with cluster and shard, and it rejects snapshots
// with other labels.
func ForEngine(e *engine.Engine, cluster string, shard uint32) Engine {
	return shardEngine{Engine: e, cluster: cluster, shard: shard}
}

func (e shardEngine) BeginCheckpoint() (Checkpoint, error) { return e.Engine.BeginCheckpoint() }

func (e shardEngine) PinCheckpoint() (PinnedCheckpoint, error) {
	return snapshot.Pin(e.Engine, e.cluster, e.shard)
}

func (e shardEngine) Stage(from io.Reader) (StagedCheckpoint, error) {
	return snapshot.Stage(e.Engine, e.cluster, e.shard, from)
}
