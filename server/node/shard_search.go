package node

import (
	"context"
	"path/filepath"

	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/server/internal/work"
)

// searchDir is the directory of a shard's search indexes, within the directory of its store.
const searchDir = "search"

// openSearch opens the search indexes of a shard whose engine has not applied any entry yet.
func (sh *Shard) openSearch(dir string, lastIndex uint64, shards int) {
	n := sh.Node
	o := n.memory.SearchOptions(shards, n.options.SmallFiles || n.options.OneOfMany)
	o.FS, o.Dir, o.Logger = n.storeFiles(), filepath.Join(dir, searchDir), n.log
	build, compaction := n.newTask(work.IndexBuild), n.newTask(work.IndexCompaction)
	sh.Queries, sh.endQueries = context.WithCancel(sh.Ctx)
	sh.Search = replica.Open(replica.Options{
		Engine:    sh.Engine,
		Store:     o,
		LastIndex: lastIndex,
		Resume:    n.releaseEndedHolds,
		DiskFull:  n.space.Reserve.InUse,
		BuildStep: func(awaited bool) { build.StepWith(0, work.Critical.If(awaited)) },
		// Checkpoints wait for the flushes, so these never sleep.
		CompactionStep: func(awaited bool) { compaction.StepWith(0, max(work.Urgent, work.Critical.If(awaited))) },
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
