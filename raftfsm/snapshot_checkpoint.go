package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/invariants"
)

// Raft drives a checkpoint through its snapshot interfaces (see runSnapshots and takeSnapshot in hashicorp/raft):
//
//	FSM.Snapshot            captures the dirty entries, while Apply is not running
//	SnapshotStore.Create    records the index, term and configuration in a checkpointSink
//	FSMSnapshot.Persist     syncs the log, then commits the checkpoint with those values
//	Sink.Close              or Cancel, after a failed Persist
//	LogStore.DeleteRange    truncates the log below the checkpoint (log_store.go)
//	FSMSnapshot.Release     always follows a successful Snapshot; cancels an uncommitted checkpoint
//
// Create does not touch the checkpoint in progress, because Raft also calls it for an incoming InstallSnapshot request,
// which may arrive between the first two steps.

// pendingCheckpoint is a checkpoint that has begun but is not committed. It implements raft.FSMSnapshot.
type pendingCheckpoint struct {
	checkpoint   Checkpoint
	fsm          *fsm
	appliedIndex uint64 // index of the last entry that it includes
}

// Persist syncs the log and commits the checkpoint with the index, term and configuration of the sink.
func (b *pendingCheckpoint) Persist(to raft.SnapshotSink) error {
	at, ok := to.(*checkpointSink)
	if !ok {
		return fmt.Errorf("a checkpoint cannot be written to a %T", to)
	}
	if at.index < b.appliedIndex {
		return fmt.Errorf("a checkpoint at index %d would hold entry %d", at.index, b.appliedIndex)
	}
	g, ctx := b.fsm.group, b.fsm.instance.checkpoints
	if at.index <= g.durableIndex() {
		return nil // nothing was committed since the previous checkpoint; Release cancels this empty one
	}
	invariants.Check(at.configurationIndex <= at.index, "raftfsm: a checkpoint has the configuration of a later entry")
	if err := g.opts.Sync(); err != nil {
		return fmt.Errorf("sync the log through index %d: %w", at.index, err)
	}
	if ctx.Err() != nil { // the sink may have a configuration that the log has rejected (group_restart.go)
		return errInstanceStopping
	}
	defer context.AfterFunc(ctx, b.checkpoint.Interrupt)()
	err := b.checkpoint.Commit(at.index, at.term, raft.EncodeConfiguration(at.configuration), at.configurationIndex)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w: %w", errInstanceStopping, err)
	}
	return err
}

// Release cancels the checkpoint unless it was committed.
func (b *pendingCheckpoint) Release() { b.checkpoint.Cancel() }

// snapshotStore presents the store's last checkpoint to Raft as a snapshot. It stores nothing itself.
type snapshotStore struct {
	engine Engine
	pins   *logPins

	standIn *raft.SnapshotMeta // listed instead of the checkpoint if set; see standInSnapshot
}

var _ raft.SnapshotStore = (*snapshotStore)(nil)

// Create returns a sink that only records the checkpoint's position and configuration.
func (s *snapshotStore) Create(_ raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &checkpointSink{index, term, configuration, configurationIndex}, nil
}

// List returns the last completed checkpoint, if there is one.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	if s.standIn != nil {
		return []*raft.SnapshotMeta{s.standIn}, nil
	}
	index, term, encoded, configurationIndex, ok := s.engine.Durable()
	if !ok {
		return nil, nil
	}
	meta, err := snapshotMeta(index, term, encoded, configurationIndex)
	if err != nil {
		return nil, err
	}
	return []*raft.SnapshotMeta{meta}, nil
}

// snapshotMeta returns Raft's metadata for a checkpoint with the given encoded configuration.
func snapshotMeta(index, term uint64, encoded []byte, configurationIndex uint64) (*raft.SnapshotMeta, error) {
	configuration, err := decodeConfiguration(encoded)
	if err != nil {
		return nil, fmt.Errorf("checkpoint at index %d: %w", index, err)
	}
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 checkpointID(term, index),
		Index:              index,
		Term:               term,
		Configuration:      configuration,
		ConfigurationIndex: configurationIndex,
	}, nil
}

func checkpointID(term, index uint64) string { return fmt.Sprintf("%d-%d", term, index) }

// decodeConfiguration is raft.DecodeConfiguration, but returns an error for malformed input instead of panicking.
func decodeConfiguration(b []byte) (c raft.Configuration, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("not a Raft configuration: %v", r)
		}
	}()
	return raft.DecodeConfiguration(b), nil
}

// checkpointSink is a raft.SnapshotSink that carries a checkpoint's position and configuration, and accepts no data.
type checkpointSink struct {
	index, term        uint64
	configuration      raft.Configuration
	configurationIndex uint64
}

// Write always fails, which rejects snapshots sent with Raft's own InstallSnapshot RPC.
func (s *checkpointSink) Write([]byte) (int, error) {
	return 0, errors.New("a shard's state is not installed through Raft's snapshot store")
}

func (s *checkpointSink) Close() error  { return nil }
func (s *checkpointSink) Cancel() error { return nil }
func (s *checkpointSink) ID() string    { return checkpointID(s.term, s.index) }

// sharedCheckpoint is the result of a checkpoint that concurrent callers wait for.
type sharedCheckpoint struct {
	done chan struct{}
	err  error
	hold bool // see holdCheckpoints
}

// Checkpoint writes the applied state to the store and truncates the log below it. It succeeds if there is nothing to
// write. If a checkpoint is already in progress, the call waits for that one, which may not include the latest entries.
func (g *Group) Checkpoint() error {
	for {
		c, ours := g.joinCheckpoint(false)
		if ours {
			c.err = g.takeCheckpoint()
			g.endCheckpoint(c)
		}
		if !c.hold {
			<-c.done
			return c.err
		}
		select {
		case <-c.done:
		case <-time.After(g.opts.Timeouts.Drain):
			return fmt.Errorf("checkpoint of shard %d: %w: its store is being repaired", g.opts.Group, ErrBehind)
		}
	}
}

// holdCheckpoints takes a checkpoint if it can, and postpones all later ones until release is called.
func (g *Group) holdCheckpoints(ctx context.Context) (release func(), err error) {
	for {
		c, ours := g.joinCheckpoint(true)
		if ours {
			_ = g.takeCheckpoint() // the caller continues with the previous one
			return func() { g.endCheckpoint(c) }, nil
		}
		select {
		case <-c.done:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// endCheckpoint ends a checkpoint that joinCheckpoint has registered.
func (g *Group) endCheckpoint(c *sharedCheckpoint) {
	g.checkpoint.Store(nil)
	close(c.done)
}

// StopCheckpoints aborts the checkpoint in progress and refuses later ones, with ErrBehind. It is for a group that is about to be closed.
func (g *Group) StopCheckpoints() { g.running.Load().stopCheckpoints() }

// joinCheckpoint returns the checkpoint in progress. If there is none, it registers a new one and returns true, and the
// caller must take it.
func (g *Group) joinCheckpoint(hold bool) (c *sharedCheckpoint, ours bool) {
	c = &sharedCheckpoint{done: make(chan struct{}), hold: hold}
	for !g.checkpoint.CompareAndSwap(nil, c) {
		if running := g.checkpoint.Load(); running != nil {
			return running, false
		}
	}
	return c, true
}

// raftBehindPrefix starts the text of Raft's equivalent of ErrBehind, for which Raft exports no error value.
const raftBehindPrefix = "cannot take snapshot now, wait until the configuration entry"

// snapshotInstance makes a Raft instance take a checkpoint and waits for it. Direct commits are suspended until the
// checkpoint has begun, because Raft supplies its index.
func (g *Group) snapshotInstance(i *instance) error {
	ended, resume := g.gate.suspendDirect()
	resume = sync.OnceFunc(resume)
	defer resume()
	<-ended
	i.fsm.onSnapshot.Store(&resume)
	return i.raft.Snapshot().Error()
}

// takeCheckpoint makes Raft take a checkpoint and waits for it. If Raft is restarted concurrently, it retries on the
// new instance. It also retries a checkpoint that the undo of a script has cancelled.
func (g *Group) takeCheckpoint() error {
	for {
		i := g.running.Load()
		err := g.snapshotInstance(i)
		if err == nil || errors.Is(err, raft.ErrNothingNewToSnapshot) {
			return nil
		}
		if strings.HasSuffix(err.Error(), keyspace.ErrCancelled.Error()) && i.checkpoints.Err() == nil { // Raft keeps only the text
			continue
		}
		if i.context.Err() != nil {
			g.restartMu.Lock() // wait for the restart to finish
			replaced := g.running.Load() != i
			g.restartMu.Unlock()
			if replaced {
				continue
			}
		}
		// the instance is about to be replaced
		halted := g.opts.Repair != nil && strings.HasSuffix(err.Error(), errApplyStopped.Error()) // Raft keeps only the text
		if halted || strings.HasPrefix(err.Error(), raftBehindPrefix) || i.checkpoints.Err() != nil && g.context.Err() == nil {
			err = fmt.Errorf("%w: %w", ErrBehind, err)
		}
		return fmt.Errorf("checkpoint of shard %d: %w", g.opts.Group, err)
	}
}
