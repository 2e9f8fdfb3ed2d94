package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A replica without data receives the files of its leader's store (raftfsm/snapshot_files.go). The node then closes the
// replica, moves the new store to the place of the empty one, and opens the replica again. The log, the term and the
// vote stay.

// A store is sent as files from these sizes on. A smaller one takes less time as records than a replica takes to reopen.
const (
	minCopiedStore     = 32 << 20
	minCopiedSmallFile = 32 << 10 // with Options.SmallFiles
)

// fileOptions returns raftfsm.Options.Files. The meta group cannot be reopened, and sends only records.
func (sh *Shard) fileOptions(isMeta bool) *raftfsm.FileOptions {
	n := sh.Node
	if isMeta {
		return nil
	}
	o := &raftfsm.FileOptions{Store: sh.Engine.Store(), Cluster: n.Member.ID.Cluster, MinBytes: minCopiedStore, Room: n.spaceForRepair}
	if n.options.SmallFiles {
		o.MinBytes = minCopiedSmallFile
	}
	if !n.Member.cannotMoveStores.Load() {
		o.OnReceived = func(path string) {
			sh.receivedStore.Store(&path)
			background.Signal(n.Member.wakeReplicas)
		}
	}
	return o
}

// adoptReceivedStores closes the replicas that have received a store, and puts that in place. OpenAll reopens them.
func (m *Member) adoptReceivedStores(ctx context.Context) {
	for _, sh := range m.node.Local() {
		path := sh.receivedStore.Swap(nil)
		if path == nil {
			sh.Group.DiscardUnusedFiles()
			continue
		}
		if err := m.adoptStore(ctx, sh, *path); err != nil && ctx.Err() == nil {
			m.cannotMoveStores.Store(!aof.IsNoSpace(err))
			m.node.log.Error("the received store cannot be put in place", "shard", sh.ID, "error", err)
		}
		m.updateRouting()
	}
}

func (m *Member) adoptStore(ctx context.Context, sh *Shard, path string) error {
	closing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := m.node.CloseShard(closing, sh); err != nil {
		return err
	}
	if _, _, _, _, hasData := sh.Engine.Durable(); hasData { // it has caught up from another leader's log
		return nil
	}
	if err := m.node.dir().ReplaceBySubdirectory(m.FolderOf(sh.ID), path); err != nil {
		return err
	}
	m.node.log.Info("a snapshot has been installed", "shard", sh.ID, "as", "files")
	return nil
}
