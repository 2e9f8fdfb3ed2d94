package diskspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// COMPACT removes from the node's files all values that were deleted or overwritten before it, so that operators can
// honor a request for erasure. It proceeds in this order:
//
//  1. Checkpoint, and remove the entries so far from the log.
//  2. Rewrite the stores' and the indexes' files that hold dead records.
//  3. Continue the log in a new file, and delete the earlier files. This comes after step 1 because the log copies live
//     entries into its newest file.

const (
	// followerGrace is how long followers get to store the entries that are about to be removed from the log, and to
	// receive the entry that follows them.
	followerGrace = 2 * time.Second
	// eraseViewTimeout is how long COMPACT waits for backups, snapshots and long reads.
	eraseViewTimeout = 30 * time.Second
)

// StartCompaction requests that all deleted data be removed from the files, in the background.
func (mgr *Manager) StartCompaction() {
	mgr.compactionsRequested.Add(1)
	background.Signal(mgr.compactNow)
}

// ServeCompactions serves StartCompaction until ctx ends. It is apart from FreeGarbage, because it waits for followers and
// long reads, during which a full node must keep making room.
func (mgr *Manager) ServeCompactions(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-mgr.compactNow:
		}
		if requested := mgr.compactionsRequested.Load(); requested != mgr.compactionsDone.Load() && ctx.Err() == nil {
			mgr.compactAll(ctx)
			mgr.compactionsDone.Store(requested)
		}
	}
}

// Compacting reports whether work that StartCompaction requested is unfinished.
func (mgr *Manager) Compacting() bool {
	return mgr.compactionsDone.Load() != mgr.compactionsRequested.Load()
}

// compactAll does the work that StartCompaction requests.
func (mgr *Manager) compactAll(ctx context.Context) {
	began, before := process.Uptime(), mgr.Usage()
	err := mgr.eraseDeleted(ctx)
	mgr.compactionIncomplete.Store(err != nil)
	if err != nil && ctx.Err() == nil {
		mgr.Log.Warn("the requested compaction has left deleted data on disk; send COMPACT again", "error", err)
	}
	mgr.Log.Info("the requested compaction has ended", "complete", err == nil, "bytes_before", before, "bytes_after", mgr.Usage(),
		"took", (process.Uptime() - began).Round(time.Millisecond))
}

// eraseDeleted performs the steps of COMPACT. After an error it continues with the others, to free as much space as possible.
func (mgr *Manager) eraseDeleted(ctx context.Context) error {
	err := mgr.dropLogEntries(ctx)
	mgr.Shards.Each(func(sh *Shard) {
		if e := sh.eraseFiles(); e != nil {
			err = errors.Join(err, fmt.Errorf("shard %d: %w", sh.ID, e))
		}
	})
	return errors.Join(err, mgr.replaceLogFiles(ctx))
}

var errNoRoomToCompact = errors.New("the disk has no room for a compaction: delete keys or free space")

// eraseFiles rewrites the files of the store and of the indexes. It gives up if compactions find the disk full.
func (sh *Shard) eraseFiles() (err error) {
	_ = runUntil(sh.Ctx, governor.MaxDiskPoll, watchFailures(sh.mgr.Reserve.FailedCompactions), func(ctx context.Context) error {
		err = sh.Engine.Store().Erase(ctx, eraseViewTimeout)
		if ctx.Err() == nil { // the indexes would be reopened, which takes space
			err = errors.Join(err, sh.Search.Erase(ctx))
		} else {
			err = cmp.Or(err, ctx.Err())
		}
		if err != nil && ctx.Err() != nil && sh.Ctx.Err() == nil {
			err = fmt.Errorf("%w (%w)", errNoRoomToCompact, err)
		}
		return nil // runUntil would discard the error of cancelled work
	})
	return err
}

// ReplaceLog checkpoints the shards, and replaces the segments of the log.
func (mgr *Manager) ReplaceLog(ctx context.Context) error {
	_ = mgr.dropLogEntries(ctx) // only the result of the next step matters
	return mgr.replaceLogFiles(ctx)
}

// replaceLogFiles continues the log in a new file, and deletes the earlier ones.
func (mgr *Manager) replaceLogFiles(ctx context.Context) error {
	mgr.AOF.Erase()
	err := mgr.truncateLog(false, true)
	if !mgr.AOF.Erased() { // recent entries are retained for followers
		err = errors.Join(mgr.dropLogEntries(ctx), mgr.truncateLog(false, true))
	}
	if !mgr.AOF.Erased() {
		return errors.Join(errors.New("old log segments are still in use"), err)
	}
	return nil
}

// dropLogEntries removes the entries that have been applied so far from the shards' logs.
func (mgr *Manager) dropLogEntries(ctx context.Context) (err error) {
	applied := map[*Shard]uint64{}
	mgr.Shards.Each(func(sh *Shard) {
		applied[sh] = sh.Engine.AppliedIndex()
		if sh.Group.CanRead() { // the log always keeps its last entry, so another one must follow
			proposing, cancel := context.WithTimeout(ctx, followerGrace)
			defer cancel()
			_ = sh.ProposeAndWait(proposing, &engine.Batch{}) // dropEntriesThrough reports the consequence
		}
	})
	if mgr.node.Replicated() {
		select {
		case <-time.After(followerGrace):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	mgr.Shards.Each(func(sh *Shard) {
		if index, ok := applied[sh]; ok {
			err = errors.Join(err, sh.dropEntriesThrough(index))
		}
	})
	return err
}

// hasCommands reports whether a log entry may hold data.
func hasCommands(entry []byte) bool {
	h, _, err := engine.DecodeHeader(entry)
	return err != nil || len(entry) > h.Size()
}

// dropEntriesThrough takes a checkpoint and removes the entries up to index from the log. It fails if one of them that
// has commands must stay.
func (sh *Shard) dropEntriesThrough(index uint64) error {
	if err := sh.replica.FreshCheckpoint(); err != nil {
		return err
	}
	if err := sh.Group.CutLogBelow(index + 1); err != nil {
		return err
	}
	first, err := sh.RaftLog.FirstIndex()
	if err != nil {
		return err
	}
	durable, _, _, _, _ := sh.Engine.Durable()
	if first < min(index+1, durable) {
		return fmt.Errorf("shard %d: log archiving, a backup or a follower that catches up still needs the log", sh.ID)
	}
	var l raft.Log
	if first <= index && sh.RaftLog.GetLog(first, &l) == nil && l.Type == raft.LogCommand && hasCommands(l.Data) {
		return fmt.Errorf("shard %d: the log keeps its last entry until the next write, or a COMPACT on the leader", sh.ID)
	}
	return nil
}

// CompactionIncomplete reports whether the last requested compaction has left deleted data on disk.
func (mgr *Manager) CompactionIncomplete() bool { return mgr.compactionIncomplete.Load() }
