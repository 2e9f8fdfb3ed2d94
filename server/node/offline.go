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
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/limits/memory"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Offline gives access to a data directory on which no server is running. Package recovery uses it to restore a backup,
// or to make a surviving node the only member of a new cluster. It contacts no other node, and is the only voter of
// each group that it opens.
type Offline struct {
	node    *Node
	address raft.ServerAddress
}

// OpenOffline opens the configured data directory. locked reports whether the caller already holds its lock. files has
// the meaning of Options.Files.
func OpenOffline(c *config.Config, log *slog.Logger, locked bool, files vfs.FS) (*Offline, error) {
	n := newNode(c, log, func(err error) { log.Error("the data directory cannot be changed", "error", err) })
	n.options.Files, n.data.offline = files, true
	if locked {
		n.data.lock = io.NopCloser(nil)
	}
	err := n.openFiles()
	if err == nil {
		err = n.dir().CheckNeededEntries(n.AOF)
	}
	if err != nil {
		return nil, errors.Join(err, n.Close(context.Background(), false))
	}
	n.SetEviction(c.Load())
	return &Offline{node: n}, nil
}

// Close closes all open groups and files, without a checkpoint.
func (o *Offline) Close(ctx context.Context) error { return o.node.Close(ctx, false) }

// SetIdentity sets the node's identity, and the address that it has in the groups that it takes over. It must be called
// before a group is opened.
func (o *Offline) SetIdentity(id datadir.Identity, address string) {
	o.node.Member, o.address = newMember(o.node), raft.ServerAddress(address)
	o.node.Member.ID = id
}

// Shards returns the sorted IDs of the shards that have a store directory.
func (o *Offline) Shards() ([]uint32, error) { return o.node.dir().ShardIDs() }

// Log returns a group's part of the log.
func (o *Offline) Log(group uint32) *aof.ShardLog { return o.node.AOF.Shard(uint64(group)) }

// Stable returns the store of a group's term and vote.
func (o *Offline) Stable(group uint32) raft.StableStore { return o.node.data.stable.Group(group) }

// SyncLog syncs the log.
func (o *Offline) SyncLog() error { return o.node.AOF.Sync() }

// SetMetaAside moves the node's replica of the meta group out of the way. It must not be open.
func (o *Offline) SetMetaAside() error {
	_, err := o.node.dir().SetAsideFenced(o.node.AOF, metadata.MetaGroup)
	return err
}

// WithEngine opens a group's engine without Raft, calls work, and closes the engine. front is its memory budget in
// bytes. random supplies the hash seed if the store is new.
func (o *Offline) WithEngine(group uint32, front int64, random func() uint64, work func(*engine.Engine) error) error {
	return o.node.withEngineIn(datadir.GroupName(group), front, random, nil, work)
}

// withEngineIn is Offline.WithEngine for the store in a subdirectory. damaged is store.Options.Damaged.
func (n *Node) withEngineIn(dirName string, front int64, random func() uint64, damaged func(error), work func(*engine.Engine) error) error {
	o := engine.Options{
		Random: random, Budget: front, Reserve: n.addressSpace(ShardOptions{isMeta: true}), Logger: n.log, Origin: n.origin(),
		Store: store.Options{FS: n.files(), Dir: filepath.Join(n.config.Load().Dir, dirName), Damaged: damaged, Cache: memory.StoreCache(n.memory), Logger: n.log, Fatal: n.Fatal, HoldCompactions: true, CopyAll: dirName == datadir.MetaName},
	}
	if dirName != datadir.MetaName {
		o.Store.ShareDictionaries = n.sharesDictionaries
	}
	e, err := engine.Open(o)
	if err != nil {
		return err
	}
	return errors.Join(work(e), e.Close())
}

// CatchUp applies the log entries after the store's checkpoint to e. This includes entries that may not have been
// committed, because the node is about to commit them.
func (o *Offline) CatchUp(e *engine.Engine, group uint32) error {
	sh := &Shard{raftLog: o.Log(group)}
	last, err := sh.raftLog.LastIndex()
	if err != nil || last <= e.AppliedIndex() {
		return err
	}
	return sh.replay(e.AppliedIndex(), last, func(index, term uint64, entry []byte) error {
		return e.Apply(index, term, entry, nil)
	})
}

// TakeOver makes the node the only voter of a shard whose store and log it has, and returns the number of keys. shards
// is the approximate number of shards in the cluster.
func (o *Offline) TakeOver(ctx context.Context, shard uint32, shards int) (keys int64, err error) {
	sh, err := o.open(ctx, ShardOptions{ID: shard, takeOver: true, shardCount: shards})
	if err == nil {
		keys = sh.core.KeyCount()
		err = errors.Join(o.resetFeeds(ctx, sh), o.node.CloseShard(ctx, sh))
	}
	if err != nil {
		return 0, fmt.Errorf("shard %d: %w", shard, err)
	}
	return keys, nil
}

// OpenMeta opens the meta group, which stays open until Close. first is the initial configuration of a new group. If it
// is nil, the node becomes the only voter of the existing group.
func (o *Offline) OpenMeta(ctx context.Context, shards int, first []raft.Server) (*control.Meta, error) {
	m := o.node.Member
	sh, err := o.open(ctx, ShardOptions{ID: metadata.MetaGroup, dirName: datadir.MetaName, isMeta: true, takeOver: first == nil, Bootstrap: first, shardCount: shards})
	if err != nil {
		return nil, fmt.Errorf("the meta group: %w", err)
	}
	m.Client = control.NewClient(nil) // never contacts another node
	return m.OpenMeta(sh.Group, sh.Engine)
}

// open opens a group of which this node is, or becomes, the only voter, and waits until it is ready.
func (o *Offline) open(ctx context.Context, s ShardOptions) (*Shard, error) {
	m := o.node.Member
	s.Self, s.Transport, s.Seed = raft.ServerID(m.ID.Node), raftfsm.NewLoopback(o.address), m.Seed
	sh, err := o.node.OpenShard(s)
	if err != nil {
		return nil, err
	}
	defer background.WatchProgress(ctx, sh.Engine.AppliedIndex)()
	return sh, sh.WaitReady(ctx)
}

// WithDamagedEngine is WithEngine for a store whose files may be missing or truncated. damaged is called for each error
// about damage, possibly concurrently.
func (o *Offline) WithDamagedEngine(group uint32, damaged func(error), work func(*engine.Engine) error) error {
	return o.node.withEngineIn(datadir.GroupName(group), governor.MinFront, o.node.Member.Seed, damaged, work)
}

// WithScratchEngine calls work with an empty engine in the scratch directory of the given name. If work returns no error
// and true, the engine's store replaces the group's.
func (o *Offline) WithScratchEngine(name string, group uint32, front int64, work func(*engine.Engine) (replace bool, err error)) (err error) {
	n, replace := o.node, false
	dir := filepath.Join(n.config.Load().Dir, datadir.ScratchPrefix+name)
	if err := n.files().RemoveAll(dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.files().RemoveAll(dir)) }()
	err = o.node.withEngineIn(datadir.ScratchPrefix+name, front, n.Member.Seed, nil, func(e *engine.Engine) (err error) {
		replace, err = work(e)
		return err
	})
	if err != nil || !replace {
		return err
	}
	return n.dir().Replace(filepath.Join(n.config.Load().Dir, datadir.GroupName(group)), dir)
}
