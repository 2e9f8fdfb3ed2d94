package raftfsm

import (
	"context"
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
	p, err := snapshot.Pin(e.Engine, e.cluster, e.shard)
	if err != nil {
		return nil, err
	}
	return pinnedSnapshot{p}, nil
}

func (e shardEngine) Stage(from io.Reader) (StagedCheckpoint, error) {
	s, err := snapshot.Stage(e.Engine, e.cluster, e.shard, from)
	if err != nil {
		return nil, err
	}
	return stagedSnapshot{s}, nil
}

// pinnedSnapshot adapts a snapshot.Pinned to PinnedCheckpoint.
type pinnedSnapshot struct{ pinned *snapshot.Pinned }

func (p pinnedSnapshot) At() (index, term uint64, configuration []byte, configurationIndex uint64) {
	h := p.pinned.Header()
	return h.Index, h.Term, h.Configuration, h.ConfigurationIndex
}

func (p pinnedSnapshot) Write(to io.Writer) error {
	_, err := p.pinned.Write(to)
	return err
}

func (p pinnedSnapshot) WriteCompact(to io.Writer) error {
	_, err := p.pinned.WriteCompact(to)
	return err
}

func (p pinnedSnapshot) WriteWithoutKeys(to io.Writer) error {
	_, err := p.pinned.WriteWithoutKeys(to)
	return err
}

func (p pinnedSnapshot) Close() error { return p.pinned.Close() }

// stagedSnapshot adapts a snapshot.Staged to StagedCheckpoint.
type stagedSnapshot struct{ staged *snapshot.Staged }

func (s stagedSnapshot) At() (index, term uint64) {
	h := s.staged.Header()
	return h.Index, h.Term
}

func (s stagedSnapshot) Install(ctx context.Context) error { return s.staged.Install(ctx) }
func (s stagedSnapshot) Discard() error                    { return s.staged.Discard() }
