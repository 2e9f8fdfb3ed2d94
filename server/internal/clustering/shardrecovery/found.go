package shardrecovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/work"
)

// recover runs the recovery of a shard whose founder is this node. v has that recovery, and may be outdated.
func (s *Service) recover(ctx context.Context, v *metadata.View, shard *metadata.Shard) error {
	stored, err := StoredFence(s.node.Stable(shard.ID))
	if err != nil {
		return err
	}
	if stored < shard.Fence {
		if err := s.found(ctx, v, shard); err != nil {
			return err
		}
	}
	return s.finish(ctx, shard.ID, shard.Fence)
}

// found turns the node's closed replica into the only member of the shard's new Raft group.
func (s *Service) found(ctx context.Context, v *metadata.View, shard *metadata.Shard) error {
	if err := s.syncKnown(); err != nil { // after a crash, the replica must not open with its old fence
		return err
	}
	if err := s.announce(ctx, v, shard.Fence); err != nil {
		return err
	}
	s.endWait(shard.ID)
	id, r := shard.ID, shard.Recovery
	if r.Source != metadata.FromSurvivor {
		if err := s.replaceStore(ctx, id, r); err != nil {
			return err
		}
	}
	self, log := s.node.Self(), s.node.Log()
	err := s.node.WithEngine(datadir.ShardName(id), func(e *engine.Engine) error {
		o := raftfsm.Options{
			Group: id, Engine: raftfsm.ForEngine(e, s.node.ClusterID(), id),
			Log: log.Shard(uint64(id)), Stable: s.node.Stable(id), Sync: log.Sync, Logger: s.log,
		}
		if r.Source != metadata.FromSurvivor {
			if err := raftfsm.Adopt(o.Engine, o.Log, o.Stable, o.Sync); err != nil {
				return err
			}
		}
		return raftfsm.TakeOverClosed(o, raft.Server{ID: raft.ServerID(self.ID), Address: raft.ServerAddress(self.Peer)}, r.Term)
	})
	if err != nil {
		return err
	}
	return s.admit(id, shard.Fence)
}

// replaceStore builds a store from a backup, or an empty one. Only then does it set the node's old replica aside.
func (s *Service) replaceStore(ctx context.Context, shard uint32, r *metadata.Recovery) (err error) {
	release, err := acquire(ctx, s.loading)
	if err != nil {
		return err
	}
	defer release()
	dir := s.node.Dir()
	scratch := scratchName(shard)
	path := filepath.Join(dir.Path, scratch)
	if err := dir.FS.RemoveAll(path); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dir.FS.RemoveAll(path)) }()
	err = s.node.WithEngine(scratch, func(e *engine.Engine) error {
		if r.Source == metadata.FromNothing {
			return backup.CheckpointAt(e, backup.Position{Index: r.EmptyIndex(), Term: r.Term})
		}
		return s.loadBackup(ctx, e, shard)
	})
	if err != nil {
		return err
	}
	if err := s.setAside(shard); err != nil {
		return err
	}
	return dir.Replace(filepath.Join(dir.Path, datadir.ShardName(shard)), path)
}

// removeScratchStores removes the stores that a killed process has left unfinished. A failure merely wastes space.
func (s *Service) removeScratchStores() {
	dir := s.node.Dir()
	for shard := range s.known() {
		_ = dir.FS.RemoveAll(filepath.Join(dir.Path, scratchName(shard)))
	}
}

func scratchName(shard uint32) string { return datadir.ScratchPrefix + datadir.ShardName(shard) }

// loadBackup gives an empty engine the newest archived state of a shard.
func (s *Service) loadBackup(ctx context.Context, e *engine.Engine, shard uint32) error {
	plan, err := s.planRestore(ctx, shard)
	if err != nil {
		return err
	}
	dir := s.node.Dir()
	if usage, err := dir.FS.GetDiskUsage(dir.Path); err == nil && int64(usage.AvailBytes) < backup.SpaceForReplay(plan) { // the node's other shards need the disk
		return fmt.Errorf("the disk of this node has %d MB free, but the backup needs %d MB: free up space, or add a node and run recover-shard again",
			usage.AvailBytes>>20, backup.SpaceForReplay(plan)>>20)
	}
	s.log.Info("restoring a shard", "event", "recovery", "shard", shard, "backup", plan.Backup.Name, "bytes", plan.Size(), "last_write", backup.Moment(plan.Clock()))
	part := &plan.Shards[0]
	last := part.End()
	if err := backup.InstallSnapshot(ctx, e, plan.Backup, part.State); err != nil {
		return err
	}
	task := s.node.NewTask(work.Repair)
	isCanceled := func() bool {
		task.Step()
		return ctx.Err() != nil
	}
	if err := backup.ApplyEntries(e, plan.PlannedEntries(ctx, part), isCanceled); err != nil {
		return err
	}
	if index, _, _, _, _ := e.Durable(); index < last.Index {
		return errors.Join(ctx.Err(), fmt.Errorf("the archived log ends at entry %d instead of %d", index, last.Index))
	}
	return nil
}

// metadataTimeout limits a request to the meta group.
const metadataTimeout = 10 * time.Second

// finish prepares a founded group for clients, and ends its recovery.
func (s *Service) finish(ctx context.Context, shard uint32, fence uint64) error {
	latest, err := s.applyOp(ctx, metadata.Look{}) // a restarted node replays recoveries that have long ended
	if err != nil {
		return err
	}
	d, now := latest.Metadata, latest.Shard(shard)
	if now == nil || now.Fence != fence || now.Recovery == nil {
		return nil
	}
	sh := s.replica(shard)
	if sh == nil {
		return fmt.Errorf("%w: the new replica is not open; the node's log has the reason", errNotYet)
	}
	s.endWait(shard)
	err = s.prepare(ctx, d, sh)
	sh.Unuse()
	if err == nil {
		err = s.node.ResetFeeds(ctx, shard)
	}
	if err == nil {
		// New replicas then start with the new configuration, and not with one in which they voted. They would still need a
		// unanimous election, so a full or damaged disk does not keep the shard from serving.
		s.node.Checkpoint(shard)
		_, err = s.applyOp(ctx, metadata.EndRecovery{Shard: shard, Fence: fence})
	}
	if err == nil {
		s.log.Warn("the shard has been recovered, and serves clients again", "event", "recovery", "shard", shard, "source", string(now.Recovery.Source))
	}
	return err
}

// prepare logs the entries that must precede those of clients.
func (s *Service) prepare(ctx context.Context, d *metadata.Cluster, sh *local.Shard) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sh.Ctx, cancel)()
	if err := sh.Group.WaitReady(ctx); err != nil {
		return err
	}
	if d.Source != "" { // a standby gets its slots and its tokens from the source's log
		return nil
	}
	if err := sh.Engine.Settle(); err != nil {
		return err
	}
	a := alignment{md: d, shard: d.Shard(sh.ID), keys: sh.Engine.Keys(), log: control.GroupLog{Group: sh.Group, Loop: local.BackgroundLoop}}
	if a.shard.OmitsKeys && !a.keys.OmitsKeys() { // the state is empty, or precedes the shard's first command
		if _, err := a.propose(ctx, command.OmitKeysArgs()); err != nil {
			return err
		}
	}
	if a.shard.Recovery.Source == metadata.FromNothing {
		if err := s.restoreDefinitions(ctx, &a, sh); err != nil {
			return fmt.Errorf("copy the functions, indexes and feeds: %w", err)
		}
	}
	if err := a.run(ctx); err != nil {
		return fmt.Errorf("match the slots to the metadata: %w", err)
	}
	_, err := a.propose(ctx, command.RaiseTokensArgs(d.TokenLead))
	return err
}

func (s *Service) applyOp(ctx context.Context, o metadata.Op) (*metadata.View, error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	return s.node.Meta().Do(ctx, o)
}
