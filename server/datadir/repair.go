package datadir

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/raftfsm"
)

// This file has the steps of `larder repair` that depend on the layout of the data directory. A repair builds a new
// store or log in a scratch directory, sets the damaged one aside, and renames the new one. The next start deletes the
// damaged one (damage.go).

// ScratchPrefix begins the names of a repair's scratch directories.
const ScratchPrefix = "repair-"

// Replace sets a damaged subdirectory aside, if it exists, and gives its name to another.
func (d Dir) Replace(damaged, repaired string) error {
	if d.exists(damaged) {
		if _, err := d.setAside(damaged); err != nil {
			return err
		}
	}
	if err := d.FS.Rename(repaired, damaged); err != nil {
		return err
	}
	return fsutil.SyncDir(d.FS.OpenDir, filepath.Dir(damaged))
}

// SetAsideDamagedStable renames the raft.db of a stopped node if it is damaged. The next open creates an empty one, with
// which no replica starts until raftfsm.RestoreStable has filled it. The caller holds the directory's lock.
func (d Dir) SetAsideDamagedStable() (damage, err error) {
	path := filepath.Join(d.Path, stableName)
	f, err := raftfsm.OpenStable(path)
	if err == nil {
		return nil, f.Close()
	}
	if !errors.Is(err, raftfsm.ErrStable) {
		return nil, nil // the next open reports it, unless the node's reserve of disk space helps
	}
	damage = err
	_, err = d.setAside(path)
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
func (d Dir) RepairLog(replace bool) (losses []LogLoss, err error) {
	groups, err := d.ShardIDs()
	if err != nil {
		return nil, err
	}
	votes, err := raftfsm.OpenStable(filepath.Join(d.Path, stableName), d.RetryWithReserve)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, votes.Close()) }()
	damaged, scratch := LogPath(d.FS, d.Path), filepath.Join(d.Path, ScratchPrefix+logName)
	if err := d.FS.RemoveAll(scratch); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.FS.RemoveAll(scratch)) }()
	salvage, err := aof.NewSalvage(d.FS, damaged)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, salvage.Close()) }()
	log, err := aof.Open(aof.Options{FS: d.FS, Dir: scratch, Policy: aof.No, SegmentSize: salvageSegmentSize, Logger: d.Log, Fatal: func(error) {}}) // failures are returned too
	if err != nil {
		return nil, err
	}
	for _, group := range append([]uint32{metadata.MetaGroup}, groups...) {
		switch stable := votes.Group(group); raftfsm.StoredMembership(stable) {
		case raftfsm.HasLearners:
			err = errors.New("another node has a copy of this node's log: run `larder cluster recover` there, and let this node join it with an empty data directory")
		case raftfsm.HasVoters:
			if replace {
				err = raftfsm.MarkLogLost(stable)
			}
		default:
			var loss LogLoss
			loss, err = d.copyEntries(salvage, log, group)
			losses = append(losses, loss)
		}
		if err != nil {
			return nil, errors.Join(err, log.Close())
		}
	}
	err = errors.Join(log.Sync(), log.Close())
	if err != nil || !replace {
		return losses, err
	}
	return losses, d.Replace(damaged, scratch)
}

// salvageSegmentSize is the size of the segments of a repaired log.
const salvageSegmentSize = 4 << 20

// storedCheckpoint returns the last checkpoint of a group that is not open.
func (d Dir) storedCheckpoint(group uint32) (store.Meta, error) {
	s, err := store.Open(store.Options{FS: d.FS, Dir: filepath.Join(d.Path, GroupName(group)), Logger: d.Log, HoldCompactions: true, Damaged: func(error) {}})
	if err != nil {
		return store.Meta{}, err
	}
	checkpoint, _ := s.Meta()
	return checkpoint, s.Close()
}

// CheckNeededEntries returns an error if the log has a damaged entry that no checkpoint covers. No group may be open.
func (d Dir) CheckNeededEntries(all *aof.Log) error {
	for _, group := range all.Shards() {
		log := all.Shard(group)
		if _, _, cause := log.NextDamaged(1); cause == nil {
			continue
		}
		checkpoint, _ := d.storedCheckpoint(uint32(group)) // an unreadable store covers nothing
		if _, _, cause := log.NextDamaged(checkpoint.Index + 1); cause != nil {
			return fmt.Errorf("%w; %w", cause, errOnlyLog)
		}
	}
	return nil
}

// copyEntries appends a group's readable entries after its checkpoint to log.
func (d Dir) copyEntries(from *aof.Salvage, log *aof.Log, group uint32) (loss LogLoss, err error) {
	checkpoint, err := d.storedCheckpoint(group)
	if err != nil {
		return loss, fmt.Errorf("the log and a store are both damaged; %s: %w", raftfsm.ReplaceDataDirectory, err)
	}
	to := log.Shard(uint64(group))
	if checkpoint.Index > 0 {
		err = to.Reset(checkpoint.Index, checkpoint.Term)
	}
	if err != nil {
		return loss, err
	}
	loss.Group = group
	loss.Last, loss.Known, err = from.Entries(uint64(group), checkpoint.Index, checkpoint.Term, func(l *raft.Log) error { return to.StoreLog(l) })
	if err == nil && (loss.Last == 0 || group == metadata.MetaGroup && loss.Last < loss.Known) {
		err = fmt.Errorf("the log has lost the cluster metadata or the first entry of a shard; %s", raftfsm.ReplaceDataDirectory)
	}
	return loss, err
}
