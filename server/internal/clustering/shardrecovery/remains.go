package shardrecovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Remains implements control.Recoveries.
func (s *Service) Remains(shards []uint32) (status.NodeRemains, error) {
	all := status.NodeRemains{Node: s.node.Self().ID, Replicas: map[uint32]status.ReplicaRemains{}}
	stored, err := s.node.Dir().ShardIDs()
	switch {
	case err != nil:
		return all, err
	case s.known() == nil:
		return all, errNotLoaded
	}
	for _, id := range stored {
		if slices.Contains(shards, id) {
			all.Replicas[id] = s.replicaRemains(id)
		}
	}
	for _, fence := range s.known() {
		all.KnownFence = max(all.KnownFence, fence)
	}
	for _, sh := range s.node.Replicas() { // a step of the clocks has reached the other shards too
		if sh.Use() {
			all.TokenLead = max(all.TokenLead, sh.Engine.Keys().TokenLead())
			sh.Unuse()
		}
	}
	return all, nil
}

// replicaRemains describes a replica that has a store here.
func (s *Service) replicaRemains(shard uint32) status.ReplicaRemains {
	r := status.ReplicaRemains{ShardState: s.lastEntry(shard), Fenced: !s.MayOpen(shard)}
	sh := s.replica(shard)
	if sh == nil {
		return r
	}
	defer sh.Unuse()
	if r.Time == 0 && sh.Engine.Clock() > 0 { // the log has no command
		r.Time = sh.Engine.Clock() + sh.Engine.Keys().ClockOffset()
	}
	r.Damaged = sh.Group.IsDamaged()
	return r
}

// maxSearchedEntries limits the search for the last command in a log. Only elections and changes of members lie after that.
const maxSearchedEntries = 256

// lastEntry returns the end of the node's log of a shard. Its index is 0 if that is empty or unreadable.
func (s *Service) lastEntry(shard uint32) (last status.ShardState) {
	log := s.node.Log().Shard(uint64(shard))
	index, err := log.LastIndex()
	if err != nil || index == 0 {
		return last
	}
	term, err := log.Term(index)
	if err != nil {
		return last
	}
	last = status.ShardState{Index: index, Term: term}
	for ; index > 0 && last.Index-index < maxSearchedEntries; index-- {
		var l raft.Log
		if log.GetLog(index, &l) != nil {
			break
		}
		if h, _, err := engine.DecodeHeader(l.Data); l.Type == raft.LogCommand && err == nil {
			last.Time = h.Clock
			break
		}
	}
	return last
}

// Predecessor implements control.Recoveries.
func (s *Service) Predecessor() string { return s.node.Origin().Cluster }

// FindBackup implements control.Recoveries. A cluster that larder cluster recover has created may have no backup of its own yet.
func (s *Service) FindBackup(ctx context.Context, shard uint32) (status.ArchivedState, error) {
	plan, err := s.planRestore(ctx, shard)
	if errors.Is(err, backup.ErrNoBackup) {
		err = absent{err}
	}
	if err != nil {
		return status.ArchivedState{}, err
	}
	last := plan.Shards[0].End()
	state := status.ArchivedState{Cluster: plan.Backup.Cluster, Backup: plan.Backup.Name}
	state.ShardState = status.ShardState{Index: last.Index, Term: last.Term, Time: plan.Clock()}
	if err := plan.Shortfall(); err != nil {
		state.Shortfall = background.OneLine(err.Error())
	}
	return state, nil
}

// absent is an error that matches metadata.ErrRefused.
type absent struct{ error }

func (absent) Is(target error) bool { return target == metadata.ErrRefused }

// planRestore plans the restore of one shard. If the node does not know the cluster's origin, the location must.
func (s *Service) planRestore(ctx context.Context, shard uint32) (*backup.Plan, error) {
	location, err := s.node.OpenLocation(ctx)
	if err != nil {
		return nil, fmt.Errorf("open backup-to: %w", err)
	}
	v := s.node.View()
	if v == nil {
		return nil, errNotLoaded
	}
	t := backup.ShardTarget{Cluster: s.node.ClusterID(), Shard: shard, Origin: s.node.Origin(), Seed: v.Metadata.Seed}
	return location.PlanShard(ctx, t)
}
