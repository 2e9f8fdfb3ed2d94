package node

import (
	"context"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A replica that needs a copy receives the files of its leader's store (raftfsm/snapshot_files.go). The node then closes the
// replica, moves the new store to the place of the old one, and opens the replica again. The term and the vote stay.

// receivedStore is a complete store in a subdirectory of the replica's own.
type receivedStore struct {
	path string
	at   logPosition // of its checkpoint
}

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
		o.OnReceived = func(path string, index, term uint64) {
			sh.receivedStore.Store(&receivedStore{path, logPosition{index, term}})
			background.Signal(n.Member.wakeReplicas)
		}
	}
	return o
}

// adoptReceivedStores closes the replicas that have received a store, and puts that in place. OpenAll reopens them.
func (m *Member) adoptReceivedStores(ctx context.Context) {
	for _, sh := range m.node.Local() {
		received := sh.receivedStore.Swap(nil)
		if received == nil {
			sh.Group.DiscardUnusedFiles()
			continue
		}
		if err := m.adoptStore(ctx, sh, *received); err != nil && ctx.Err() == nil {
			m.cannotMoveStores.Store(!aof.IsNoSpace(err))
			m.node.log.Error("the received store cannot be put in place", "shard", sh.ID, "error", err)
		}
		m.updateRouting()
	}
}

func (m *Member) adoptStore(ctx context.Context, sh *Shard, received receivedStore) error {
	closing, cancel := context.WithTimeout(ctx, closeShardTimeout)
	defer cancel()
	if err := m.node.CloseShard(closing, sh); err != nil {
		return err
	}
	if !sh.lacksEntry(received.at) { // it has caught up from another leader's log
		return nil
	}
	if err := m.node.dir().ReplaceBySubdirectory(m.FolderOf(sh.ID), received.path); err != nil {
		return err
	}
	m.node.log.Info("a snapshot has been installed", "shard", sh.ID, "as", "files")
	if last, err := sh.raftLog.LastIndex(); err != nil || last == 0 {
		return err
	}
	// A log that ends before its store would look as if it had lost entries, and the replica's vote would hardly count.
	if err := sh.raftLog.Reset(received.at.index, received.at.term); err != nil {
		return err
	}
	return m.node.AOF.Sync()
}
