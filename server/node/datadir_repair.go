package node

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/fsutil"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
)

// This file has the steps of `larder repair` that depend on the layout of the data directory. A repair builds a new
// store or log in a scratch directory, sets the damaged one aside, and renames the new one. The next start deletes the
// damaged one (datadir_damage.go).

// scratchPrefix begins the names of a repair's scratch directories.
const scratchPrefix = "repair-"

// WithDamagedEngine is WithEngine for a store whose files may be missing or truncated. damaged is called for each error
// about damage, possibly concurrently.
func (o *Offline) WithDamagedEngine(group uint32, damaged func(error), work func(*engine.Engine) error) error {
	return o.withEngineIn(groupDirName(group), LeastFront, o.node.Member.Seed, damaged, work)
}

// WithScratchEngine calls work with an empty engine in the scratch directory of the given name. If work returns no error
// and true, the engine's store replaces the group's.
func (o *Offline) WithScratchEngine(name string, group uint32, front int64, work func(*engine.Engine) (replace bool, err error)) (err error) {
	n, replace := o.node, false
	dir := filepath.Join(n.config.Load().Dir, scratchPrefix+name)
	if err := n.files().RemoveAll(dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.files().RemoveAll(dir)) }()
	err = o.withEngineIn(scratchPrefix+name, front, n.Member.Seed, nil, func(e *engine.Engine) (err error) {
		replace, err = work(e)
		return err
	})
	if err != nil || !replace {
		return err
	}
	return n.replaceDir(filepath.Join(n.config.Load().Dir, groupDirName(group)), dir)
}

// replaceDir sets a damaged subdirectory aside, if it exists, and gives its name to another.
func (n *Node) replaceDir(damaged, repaired string) error {
	if n.exists(damaged) {
		if _, err := n.setAside(damaged); err != nil {
			return err
		}
	}
	if err := n.files().Rename(repaired, damaged); err != nil {
		return err
	}
	return fsutil.SyncDir(n.files().OpenDir, filepath.Dir(damaged))
}

// SetAsideDamagedStable renames the raft.db of a stopped node if it is damaged. The next open creates an empty one, with
// which no replica starts until raftfsm.RestoreStable has filled it. The caller holds the directory's lock.
func SetAsideDamagedStable(c *config.Config, log *slog.Logger) (damage, err error) {
	path := filepath.Join(c.Load().Dir, "raft.db")
	f, err := raftfsm.OpenStable(path)
	if err == nil {
		return nil, f.Close()
	}
	if !errors.Is(err, raftfsm.ErrStable) {
		return nil, nil // the next open reports it, unless the node's reserve of disk space helps
	}
	damage = err
	_, err = newNode(c, log, func(error) {}).setAside(path)
	return damage, err
}

// LogLoss describes the entries of a group that remain in a damaged log.
type LogLoss struct {
	Group uint32
	Last  uint64 // the entries up to this index are in the store or readable
	Known uint64 // the highest index of a readable entry
}

// RepairLog reads the damaged log of a stopped node, and returns what remains for each group that has no other voter.
// With replace, it replaces the log by those entries; the other groups then fetch theirs from their leaders. The caller
// holds the directory's lock.
func RepairLog(c *config.Config, log *slog.Logger, replace bool) (losses []LogLoss, err error) {
	n := newNode(c, log, func(error) {}) // failures are returned too
	dir := c.Load().Dir
	groups, err := n.storedShardIDs()
	if err != nil {
		return nil, err
	}
	if n.stable, err = raftfsm.OpenStable(filepath.Join(dir, "raft.db"), n.reserve.retryWithReserve); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, n.closeFiles()) }()
	damaged, scratch := LogFolder(n.files(), dir), filepath.Join(dir, scratchPrefix+logName)
	if err := n.files().RemoveAll(scratch); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, n.files().RemoveAll(scratch)) }()
	salvage, err := aof.NewSalvage(n.files(), damaged)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, salvage.Close()) }()
	if n.AOF, err = aof.Open(aof.Options{FS: n.files(), Dir: scratch, Policy: aof.No, SegmentSize: salvageSegmentSize, Logger: log, Fatal: n.Fatal}); err != nil {
		return nil, err
	}
	for _, group := range append([]uint32{cluster.MetaGroup}, groups...) {
		switch stable := n.stable.Group(group); raftfsm.StoredMembership(stable) {
		case raftfsm.HasLearners:
			err = errors.New("another node has a copy of this node's log: run `larder cluster recover` there, and let this node join it with an empty data directory")
		case raftfsm.HasVoters:
			if replace {
				err = raftfsm.MarkLogLost(stable)
			}
		default:
			var loss LogLoss
			loss, err = n.copyEntries(salvage, group)
			losses = append(losses, loss)
		}
		if err != nil {
			return nil, err
		}
	}
	err, n.AOF = errors.Join(n.AOF.Sync(), n.AOF.Close()), nil
	if err != nil || !replace {
		return losses, err
	}
	return losses, n.replaceDir(damaged, scratch)
}

// salvageSegmentSize is the size of the segments of a repaired log.
const salvageSegmentSize = 4 << 20

// storedCheckpoint returns the last checkpoint of a group that is not open.
func (n *Node) storedCheckpoint(group uint32) (store.Meta, error) {
	s, err := store.Open(store.Options{FS: n.files(), Dir: filepath.Join(n.config.Load().Dir, groupDirName(group)), Logger: n.log, HoldCompactions: true, Damaged: func(error) {}})
	if err != nil {
		return store.Meta{}, err
	}
	checkpoint, _ := s.Meta()
	return checkpoint, s.Close()
}

// checkNeededEntries returns an error if the log has a damaged entry that no checkpoint covers. No group may be open.
func (n *Node) checkNeededEntries() error {
	for _, group := range n.AOF.Shards() {
		log := n.AOF.Shard(group)
		if _, _, cause := log.NextDamaged(1); cause == nil {
			continue
		}
		checkpoint, _ := n.storedCheckpoint(uint32(group)) // an unreadable store covers nothing
		if _, _, cause := log.NextDamaged(checkpoint.Index + 1); cause != nil {
			return fmt.Errorf("%w; %w", cause, errOnlyLog)
		}
	}
	return nil
}

// copyEntries appends a group's readable entries after its checkpoint to the node's log.
func (n *Node) copyEntries(from *aof.Salvage, group uint32) (loss LogLoss, err error) {
	checkpoint, err := n.storedCheckpoint(group)
	if err != nil {
		return loss, fmt.Errorf("the log and a store are both damaged; %s: %w", raftfsm.ReplaceDataDirectory, err)
	}
	to := n.AOF.Shard(uint64(group))
	if checkpoint.Index > 0 {
		err = to.Reset(checkpoint.Index, checkpoint.Term)
	}
	if err != nil {
		return loss, err
	}
	loss.Group = group
	loss.Last, loss.Known, err = from.Entries(uint64(group), checkpoint.Index, checkpoint.Term, func(l *raft.Log) error { return to.StoreLog(l) })
	if err == nil && (loss.Last == 0 || group == cluster.MetaGroup && loss.Last < loss.Known) {
		err = fmt.Errorf("the log has lost the cluster metadata or the first entry of a shard; %s", raftfsm.ReplaceDataDirectory)
	}
	return loss, err
}
