package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/startup"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// This file has the parts of membership.Node that a starting member needs. The first three run before any shard is open.

// maxUnusedEntries is more than the entries that a shard logs in many starts without clients.
const maxUnusedEntries = 100

// Inspect implements membership.Node.
func (h memberHost) Inspect() startup.Contents {
	n := h.node
	stored, err := n.dir().ShardIDs()
	lacksStore := func(group uint64) bool {
		return uint32(group) != metadata.MetaGroup && !slices.Contains(stored, uint32(group))
	}
	if err != nil || slices.ContainsFunc(n.AOF.Shards(), lacksStore) {
		return startup.HasData
	}
	contents := startup.Unused
	for _, id := range stored {
		entries, err := n.checkEmpty(id)
		if err != nil {
			n.log.Debug("the data directory is not known to be empty", "shard", id, "reason", err)
			return startup.HasData
		}
		if entries > maxUnusedEntries {
			contents = startup.Emptied
		}
	}
	return contents
}

// maxProbeBytes is how much of the log checkEmpty replays although there are keys, which a health check may have deleted again.
const maxProbeBytes = 64 << 10

var errHasData = errors.New("the shard has data")

// checkEmpty returns an error unless a shard's store and its whole log yield nothing that clients can see. entries is the
// number of entries that the shard has ever had.
func (n *Node) checkEmpty(id uint32) (entries uint64, err error) {
	sh := &Shard{raftLog: n.AOF.Shard(uint64(id))}
	last, err := sh.raftLog.LastIndex()
	if err != nil {
		return 0, err
	}
	err = n.withEngineIn(datadir.ShardName(id), governor.MinFront, n.Member.Seed, nil, func(e *engine.Engine) error {
		checkKeys := func() error {
			stats := e.Keys().Stats()
			if slices.Max(stats.Keys[:]) > 0 || e.Keys().UnconfirmedCount() > 0 {
				return errHasData
			}
			return nil
		}
		replayed := 0
		err := sh.replay(e.AppliedIndex(), last, func(index, term uint64, entry []byte) error {
			replayed += len(entry)
			if replayed > maxProbeBytes && checkKeys() != nil {
				return errHasData
			}
			return e.Apply(index, term, entry, nil)
		})
		if err := cmp.Or(err, checkKeys()); err != nil {
			return err
		}
		entries = max(last, e.AppliedIndex())
		digest, err := e.Digest() // it covers functions, indexes and feeds
		if err == nil && digest != [len(digest)]byte{} {
			return errHasData
		}
		return err
	})
	return entries, err
}

// Discard implements membership.Node.
func (h memberHost) Discard() error {
	n := h.node
	if err := n.closeFiles(); err != nil {
		return err
	}
	if err := n.dir().Reset(describesData); err != nil {
		return err
	}
	return n.openFiles()
}

// findBackupsTimeout limits the wait for backup-to at the first start.
const findBackupsTimeout = time.Minute

// FindBackups implements membership.Node.
func (h memberHost) FindBackups(ctx context.Context, except []string) (_ startup.Backups, detail string) {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), findBackupsTimeout)
	defer cancel()
	bucket, err := serviceHost(h).OpenBucket(h.node.config.Load().Backup.To)
	if errors.Is(err, backup.ErrCredentials) {
		return startup.Unreadable, err.Error()
	}
	if err != nil {
		return startup.NoBackups, "" // an invalid location has never had any, and the archiver reports it
	}
	location, err := backup.Open(ctx, bucket)
	if errors.Is(err, backup.ErrNoLocation) && !errors.Is(err, backup.ErrMarker) {
		return startup.NoBackups, ""
	}
	var list []*backup.Backup
	if err == nil {
		list, err = location.List(ctx, "")
	}
	if err != nil {
		return startup.Unreadable, err.Error()
	}
	for _, b := range slices.Backward(list) {
		if !slices.Contains(except, b.Cluster) && !errors.Is(b.Fault, backup.ErrUnfinished) {
			return startup.HasBackups, fmt.Sprintf("found backup %s of cluster %.8s", b.Name, b.Cluster)
		}
	}
	return startup.NoBackups, ""
}

// SuspectReplicas implements membership.Node.
func (h memberHost) SuspectReplicas() {
	n := h.node
	n.Opening.Lock()
	defer n.Opening.Unlock()
	if n.data.rolledBack {
		return
	}
	n.data.rolledBack = true
	for _, sh := range n.All() {
		sh.Group.NoteRollback()
	}
}

// IsCopy implements membership.Node.
func (h memberHost) IsCopy() bool {
	return h.node.options.Files == nil && datadir.IsCopy(h.node.config.Load().Dir)
}

// markOriginal makes later copies of the data directory recognizable. If this is one, each replica must have recorded that.
func (n *Node) markOriginal() {
	if n.options.Files != nil {
		return
	}
	if err := datadir.MarkOriginal(n.config.Load().Dir); err != nil {
		n.log.Debug("cannot mark the data directory as the original", "error", err) // the next start tries again
	}
}

// RenewOriginal implements membership.Node.
func (h memberHost) RenewOriginal() {
	if !h.IsCopy() {
		h.node.markOriginal()
	}
}

// abandonImport undoes a failed import of Redis's files, if there was one. No shard is open.
func (n *Node) abandonImport() error {
	if n.Member == nil || n.Member.PendingImport() == "" {
		return nil
	}
	return n.Member.AbandonImport(func() error {
		if err := n.closeFiles(); err != nil {
			return err
		}
		return n.dir().Reset(describesData)
	})
}

// afterImport delays a background task until the import of Redis's files, if any, is complete.
func (n *Node) afterImport(task func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		if n.Member.AwaitImport(ctx) {
			task(ctx)
		}
	}
}
