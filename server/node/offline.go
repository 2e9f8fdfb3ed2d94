package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// Offline is a data folder that is changed while no server runs on it: package recovery fills it from a backup, or makes a survivor the only
// node of a new cluster. It reaches no other node, and is the only voter of each group that it opens.
type Offline struct {
	node    *Node
	address raft.ServerAddress
}

// OpenOffline opens the folder that the configuration names. With locked set, the caller holds its lock. files is Options.Files.
func OpenOffline(c *config.Config, log *slog.Logger, locked bool, files vfs.FS) (*Offline, error) {
	n := newNode(c, log, func(err error) { log.Error("the data folder cannot be changed", "error", err) })
	n.options.Files = files
	if locked {
		n.lock = io.NopCloser(nil)
	}
	if err := n.openFiles(); err != nil {
		return nil, errors.Join(err, n.Close(context.Background(), false))
	}
	n.SetEviction(c.Load())
	return &Offline{node: n}, nil
}

// Close closes all that is open.
func (o *Offline) Close(ctx context.Context) error { return o.node.Close(ctx, false) }

// SetIdentity gives the node an identity, before it opens a group. Groups that it takes over have the address as its own.
func (o *Offline) SetIdentity(id Identity, address string) {
	o.node.Member, o.address = &Member{node: o.node, ID: id}, raft.ServerAddress(address)
}

// Shards lists the shards that have a folder.
func (o *Offline) Shards() ([]uint32, error) { return o.node.shardFolders() }

// Log returns a group's part of the log.
func (o *Offline) Log(group uint32) *aof.ShardLog { return o.node.AOF.Shard(uint64(group)) }

// Stable returns a group's term and vote.
func (o *Offline) Stable(group uint32) raft.StableStore { return o.node.stable.Group(group) }

// SyncLog syncs the log.
func (o *Offline) SyncLog() error { return o.node.AOF.Sync() }

// WithEngine opens the engine of a group for as long as work runs. front is its memory in bytes, and random draws its seed if it is new.
func (o *Offline) WithEngine(group uint32, front int64, random func() uint64, work func(*engine.Engine) error) error {
	n := o.node
	e, err := engine.Open(engine.Options{
		Random: random, Budget: front, Reserve: n.addressSpace(ShardOptions{system: true}), Logger: n.log,
		Store: store.Options{FS: n.files(), Dir: filepath.Join(n.config.Load().Dir, groupFolder(group)), Cache: n.cache, Logger: n.log, Fatal: n.Fatal, HoldCompactions: true},
	})
	if err != nil {
		return err
	}
	return errors.Join(work(e), e.Close())
}

// CatchUp applies the entries after the store's checkpoint, including those that may not have been committed: the node is about to commit them.
func (o *Offline) CatchUp(e *engine.Engine, group uint32) error {
	sh := &Shard{part: o.Log(group)}
	last, err := sh.part.LastIndex()
	if err != nil || last <= e.AppliedIndex() {
		return err
	}
	return sh.replay(e.AppliedIndex(), last, func(index, term uint64, entry []byte) error {
		return e.Apply(index, term, entry, nil)
	})
}

// TakeOver makes the node the only voter of a shard, of which it has a store and a log. It returns how many keys there are.
func (o *Offline) TakeOver(ctx context.Context, shard uint32, shards int) (keys int64, err error) {
	sh, err := o.open(ctx, ShardOptions{ID: shard, takeOver: true, shards: shards})
	if err == nil {
		keys = sh.keyCount()
		err = o.node.CloseShard(ctx, sh)
	}
	if err != nil {
		return 0, fmt.Errorf("shard %d: %w", shard, err)
	}
	return keys, nil
}

// OpenMeta opens the meta group, until Close. first is the configuration of a new group; nil: the node takes over the group that it has.
func (o *Offline) OpenMeta(ctx context.Context, shards int, first []raft.Server) (*cluster.Meta, error) {
	n, m := o.node, o.node.Member
	sh, err := o.open(ctx, ShardOptions{ID: cluster.MetaGroup, folder: metaFolder, system: true, takeOver: first == nil, Bootstrap: first, shards: shards})
	if err != nil {
		return nil, fmt.Errorf("the meta group: %w", err)
	}
	m.client = cluster.NewClient(nil) // it calls no other node
	meta, err := cluster.OpenMeta(cluster.MetaOptions{Self: cluster.NodeID(m.ID.Node), Group: sh.Group, Engine: sh.Engine, Client: m.client, Loop: metaLoop, Logger: n.log})
	if err != nil {
		return nil, err
	}
	m.Meta.Store(meta)
	return meta, nil
}

// open opens a group of which this node is, or becomes, the only voter.
func (o *Offline) open(ctx context.Context, s ShardOptions) (*Shard, error) {
	m := o.node.Member
	s.Self, s.Transport, s.Seed = raft.ServerID(m.ID.Node), raftfsm.NewLoopback(o.address), m.Seed
	sh, err := o.node.OpenShard(s)
	if err != nil {
		return nil, err
	}
	if s.system {
		m.system.Store(sh)
	}
	return sh, sh.WaitReady(ctx)
}
