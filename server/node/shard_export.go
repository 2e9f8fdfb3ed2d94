package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm"
)

// maxExports limits the snapshots that are open for export at a time. Each one keeps obsolete store files on disk.
const maxExports = 4

// exportLoop is the pseudo event loop ID in the origin of entries that are proposed for backups.
const exportLoop = 1<<32 - 4

// openSnapshot opens a snapshot of a shard that this node leads. The snapshot contains every write acknowledged before
// the call. If hot is not nil, openSnapshot opens the shard's hot key list instead.
func (m *Member) openSnapshot(ctx context.Context, id uint32, hot *control.HotQuery) (control.Snapshot, error) {
	sh := m.node.Shard(id)
	if sh == nil || !sh.Use() {
		return nil, raftfsm.ErrNotLeader
	}
	if hot != nil {
		defer sh.Unuse()
		return sh.warmup.OpenFile(ctx, hot, len(m.node.Local()))
	}
	if m.exports.Add(1) > maxExports {
		m.exports.Add(-1)
		sh.Unuse()
		return nil, control.Busy("%d snapshots are already being exported from this node", maxExports)
	}
	keys := sh.Engine.Keys()
	isStandby := keys.Following() != nil
	x, err := sh.export(ctx)
	if err == nil && keys.OmitsKeys() && isStandby != (keys.Following() != nil) { // it is unknown which state the checkpoint has
		err = errors.Join(raftfsm.ErrNotLeader, x.Close())
	}
	if err != nil {
		m.exports.Add(-1)
		sh.Unuse()
		return nil, err
	}
	// A standby has no keys to omit, and its log continues only from the stored position in its source's.
	return &heldSnapshot{Export: x, shard: sh, omitsKeys: keys.OmitsKeys() && !isStandby}, nil
}

// export returns an up-to-date checkpoint for export. It first commits an empty entry, which confirms leadership and
// that all acknowledged writes are applied, and then checkpoints until that entry is included.
func (sh *Shard) export(ctx context.Context) (*raftfsm.Export, error) {
	if sh.Group.IsDamaged() && sh.Group.AwaitHandover(ctx) {
		return nil, raftfsm.ErrNotLeader
	}
	applied := make(chan error, 1)
	sh.Group.Propose(&raftfsm.Proposal{Batch: &engine.Batch{}, Loop: exportLoop, Done: func(_ *raftfsm.Proposal, err error) { applied <- err }})
	select {
	case err := <-applied:
		if errors.Is(err, raftfsm.ErrIndeterminate) { // the entry was empty, so a retry is safe
			err = fmt.Errorf("%w: %v", raftfsm.ErrNotLeader, err)
		}
		if err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	sh.Node.pacer.requestedCheckpoints.Add(1)
	defer sh.Node.pacer.requestedCheckpoints.Add(-1)
	for least := sh.Engine.AppliedIndex(); ; {
		err := sh.checkpoint() // may join an older checkpoint that is in progress
		if err != nil && !errors.Is(err, raftfsm.ErrBehind) {
			return nil, err
		}
		if index, _, _, _, ok := sh.Engine.Durable(); ok && index >= least {
			return sh.Group.Export()
		}
		select {
		case <-time.After(shortRetryDelay):
		case <-sh.Ctx.Done():
			return nil, raftfsm.ErrNotLeader
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// heldSnapshot is an exported checkpoint. It keeps its shard open until Close.
type heldSnapshot struct {
	*raftfsm.Export
	shard     *Shard
	omitsKeys bool
}

// Write implements control.Snapshot.
func (s *heldSnapshot) Write(ctx context.Context, to io.Writer) error {
	if s.omitsKeys {
		return s.Export.WriteWithoutKeys(to)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.shard.Ctx, func() { cancel(raftfsm.ErrClosed) })()
	return s.Export.Write(ctx, to)
}

// WhenOver implements control.Snapshot.
func (s *heldSnapshot) WhenOver(f func()) (stop func()) {
	closing, replaced := context.AfterFunc(s.shard.Ctx, f), s.Export.WhenReplaced(f)
	return func() {
		closing()
		replaced()
	}
}

// Close implements control.Snapshot.
func (s *heldSnapshot) Close() error {
	err := s.Export.Close()
	s.shard.Node.Member.exports.Add(-1)
	s.shard.Unuse()
	return err
}
