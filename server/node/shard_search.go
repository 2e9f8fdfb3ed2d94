package node

import (
	"context"
	"path/filepath"
	"runtime"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/search/replica"
	"github.com/larder-db/larder/raftfsm"
)

// searchDir is the directory of a shard's search indexes, within the directory of its store.
const searchDir = "search"

// openSearch opens the search indexes of a shard whose engine has not applied any entry yet.
func (sh *Shard) openSearch(dir string, lastIndex uint64, shards int) {
	n := sh.Node
	o := n.memory.SearchOptions(shards, n.options.SmallFiles || n.options.OneOfMany)
	o.FS, o.Dir, o.Logger, o.Yield = n.storeFiles(), filepath.Join(dir, searchDir), n.log, runtime.Gosched
	sh.Queries, sh.endQueries = context.WithCancel(sh.Ctx)
	sh.Search = replica.Open(replica.Options{
		Engine:    sh.Engine,
		Store:     o,
		LastIndex: lastIndex,
		Resume:    n.releaseEndedHolds,
		DiskFull:  n.space.Reserve.InUse,
	})
	sh.core.Search = sh.Search
	// A shard with indexes cannot defer entries, so its replay loads keys. The start of the warm-up ends the pause.
	sh.Engine.Keys().PauseSlotFills(len(sh.Search.Definitions()) > 0)
}

// closeEngine closes the search indexes, and then the engine that they read.
func (sh *Shard) closeEngine() error {
	if sh.Search != nil {
		sh.Search.Close()
	}
	return sh.Engine.Close()
}

// EndQueries cancels the searches on all shards, for a shutdown.
func (n *Node) EndQueries() {
	for _, sh := range n.Local() {
		sh.endQueries()
	}
}

// stateMachine returns the shard's engine as its Raft group uses it.
func (sh *Shard) stateMachine() raftfsm.Engine {
	e := raftfsm.ForEngine(sh.Engine, sh.Node.Member.ID.Cluster, sh.ID)
	if sh.Search == nil {
		return e
	}
	return indexedEngine{e, sh}
}

// indexedEngine keeps the log from running away from the search indexes and the checkpoints.
type indexedEngine struct {
	raftfsm.Engine
	shard *Shard
}

func (e indexedEngine) Apply(index, term uint64, entry []byte, b *engine.Batch) error {
	e.shard.Search.BeforeApply(index, term)
	if b == nil {
		e.shard.yieldToCheckpoint()
	}
	if err := e.shard.ledgers.Apply(index, term, entry, b); err != nil {
		return err
	}
	e.shard.scrub.CaptureIfMarker(index, entry)
	return nil
}

// WarmTogether passes on an optional method of the engine, which the embedded interface would hide.
func (e indexedEngine) WarmTogether(entries [][]byte) int {
	return e.shard.Engine.WarmTogether(entries)
}

func (e indexedEngine) BeginCheckpoint() (raftfsm.Checkpoint, error) {
	c, err := e.Engine.BeginCheckpoint()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	return indexedCheckpoint{c, e.shard, ctx, cancel}, nil
}

// indexedCheckpoint flushes the search indexes before it commits.
type indexedCheckpoint struct {
	raftfsm.Checkpoint
	shard  *Shard
	ctx    context.Context
	cancel context.CancelFunc
}

func (c indexedCheckpoint) Commit(index, term uint64, configuration []byte, configurationIndex uint64) error {
	c.shard.Checkpoints.committing.Store(true)
	defer c.shard.Checkpoints.committing.Store(false)
	if err := c.shard.Search.BeforeCheckpoint(c.ctx, index); err != nil && c.ctx.Err() == nil {
		c.shard.Node.log.Warn("cannot flush the search indexes: a restart before the next checkpoint rebuilds them", "shard", c.shard.ID, "error", err)
	}
	return c.Checkpoint.Commit(index, term, configuration, configurationIndex)
}

func (c indexedCheckpoint) Interrupt() {
	c.Checkpoint.Interrupt()
	c.cancel()
}

func (c indexedCheckpoint) Cancel() {
	c.Checkpoint.Cancel()
	c.cancel()
}
