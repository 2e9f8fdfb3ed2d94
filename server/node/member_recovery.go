package node

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// This file connects the node to package shardrecovery.

// isAdmitted reports whether the replica may run the commands of clients and migrations: it belongs to the Raft group that v
// names, and no recovery is still preparing that. v may be nil.
func (sh *Shard) isAdmitted(v *metadata.View) bool {
	if v == nil || v.Shard(sh.ID) == nil {
		return sh.fence == 0
	}
	s := v.Shard(sh.ID)
	return s.Fence == sh.fence && s.Recovery == nil
}

// isFenced reports whether v shows that the replica's Raft group has been replaced. v may be nil.
func (sh *Shard) isFenced(v *metadata.View) bool {
	return v != nil && v.Shard(sh.ID) != nil && v.Shard(sh.ID).Fence > sh.fence
}

// admittedShards returns the shards of a list that are admitted.
func admittedShards(v *metadata.View, list []*Shard) []*Shard {
	return slices.DeleteFunc(slices.Clone(list), func(sh *Shard) bool { return !sh.isAdmitted(v) })
}

// recoveryHost implements shardrecovery.Node, which documents its methods.
type recoveryHost struct{ serviceHost }

func (h recoveryHost) Self() metadata.Node                  { return h.node.Member.Self() }
func (h recoveryHost) Client() *control.Client              { return h.node.Member.Client }
func (h recoveryHost) Dir() datadir.Dir                     { return h.node.dir() }
func (h recoveryHost) Log() *aof.Log                        { return h.node.AOF }
func (h recoveryHost) Stable(group uint32) raft.StableStore { return h.node.data.stable.Group(group) }
func (h recoveryHost) Wake()                                { background.Signal(h.node.Member.wakeReplicas) }

func (h recoveryHost) HasLatestMetadata() bool {
	meta := h.node.Member.metaShard.Load()
	if meta == nil || h.View() == nil {
		return false
	}
	_, leader := meta.Group.Leader()
	return leader != "" && meta.Group.IsCurrent()
}

// The front of an engine without Raft gets this part of maxmemory, within LeastFront and maxRecoveryFront.
const (
	recoveryFrontDivisor = 8
	maxRecoveryFront     = 256 << 20
)

func (h recoveryHost) WithEngine(name string, work func(*engine.Engine) error) error {
	n := h.node
	front := min(max(n.config.Load().MaxMemory.Bytes/recoveryFrontDivisor, governor.MinFront), maxRecoveryFront)
	return n.withEngineIn(name, front, n.Member.Seed, func(error) {}, work) // a replica reports its damage once it is open
}

func (h recoveryHost) OpenLocation(ctx context.Context) (*backup.Location, error) {
	to := h.node.config.Load().Backup.To
	if to == "" {
		return nil, control.ErrNoBackups
	}
	bucket, err := h.OpenBucket(to)
	if err != nil {
		return nil, err
	}
	location, err := backup.Open(ctx, backup.Patient(bucket))
	if err != nil {
		return nil, err
	}
	return location, location.Unlock("")
}

func (h recoveryHost) Replicas() (list []*local.Shard) {
	for _, sh := range h.node.Local() {
		list = append(list, &sh.core)
	}
	return list
}

func (h recoveryHost) CloseReplica(ctx context.Context, id uint32) error {
	ctx, cancel := context.WithTimeout(ctx, closeShardTimeout)
	defer cancel()
	h.node.Member.Founding.Delete(id)
	return h.node.CloseShard(ctx, h.node.Shard(id))
}

func (h recoveryHost) ResetFeeds(ctx context.Context, id uint32) error {
	sh := h.node.Shard(id)
	if sh == nil || !sh.Use() {
		return raftfsm.ErrClosed
	}
	defer sh.Unuse()
	if b := sh.feedReset(keyspace.ResetByRecovery); b != nil {
		return sh.ProposeAndWait(ctx, b)
	}
	return nil
}

func (h recoveryHost) Checkpoint(id uint32) {
	if sh := h.node.Shard(id); sh != nil && sh.Use() {
		defer sh.Unuse()
		_ = sh.freshCheckpoint() // it logs a failure
	}
}
