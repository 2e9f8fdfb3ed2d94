package datadir

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/raftfsm"
)

// A store or a log that cannot be opened is renamed, and the node starts with an empty one, which other replicas fill.
// The damaged directory is deleted only after that. If no other replica has the data, the node leaves the directory as
// it is and does not start.

// damagedPrefix marks a directory that has been set aside. Its name is "damaged-" and the original name, followed by
// ".2" and so on if that name is taken.
const damagedPrefix = "damaged-"

// setAside renames a subdirectory of the data directory, and returns its new path.
func (d Dir) setAside(path string) (string, error) {
	dir, name := filepath.Split(path)
	aside := filepath.Join(dir, damagedPrefix+name)
	for i := 2; d.exists(aside); i++ {
		aside = filepath.Join(dir, fmt.Sprintf("%s%s.%d", damagedPrefix, name, i))
	}
	if err := d.FS.Rename(path, aside); err != nil {
		return "", err
	}
	return aside, fsutil.SyncDir(d.FS.OpenDir, dir)
}

func (d Dir) exists(path string) bool {
	_, err := d.FS.Stat(path)
	return err == nil
}

// takeBackStore undoes setAside if the repair has not completed. The cause may have been temporary, and the store may
// be the last copy.
func takeBackStore(d Dir, o engine.Options) error {
	dir, name := filepath.Split(o.Store.Dir)
	aside := filepath.Join(dir, damagedPrefix+name)
	if !d.exists(aside) {
		return nil
	}
	e, err := engine.Open(o)
	if err != nil {
		return nil // the caller meets the same error
	}
	_, _, _, _, repaired := e.Durable()
	if err := e.Close(); err != nil || repaired {
		return err
	}
	if err := Delete(d.FS, o.Store.Dir, d.FS.RemoveAll); err != nil {
		return err
	}
	return errors.Join(d.FS.Rename(aside, o.Store.Dir), fsutil.SyncDir(d.FS.OpenDir, dir))
}

// OpenLog opens the node's log, which may have damaged entries. If it is so damaged that its entries are not even known,
// and other voters have them, OpenLog opens an empty one.
func (d Dir) OpenLog(o aof.Options) (*aof.Log, error) {
	log, err := aof.Open(o)
	if !errors.Is(err, aof.ErrDamaged) && !store.IsMediaError(err) {
		return log, err
	}
	if refusal := d.markLogLost(); refusal != nil {
		return nil, fmt.Errorf("%w; %w", err, refusal)
	}
	aside, renameErr := d.setAside(o.Dir)
	if renameErr != nil {
		return nil, errors.Join(err, renameErr)
	}
	d.Log.Error("the log is damaged; this node does not vote until the leaders have sent its entries again", "kept_in", aside, "error", err)
	return aof.Open(o)
}

var errOnlyLog = errors.New("no other voter has its entries: run `larder repair` with this server's configuration")

// markLogLost makes all replicas abstain from elections. It fails if one of them is its group's only voter.
func (d Dir) markLogLost() (err error) {
	if d.Offline {
		return errOnlyLog
	}
	shards, err := d.ShardIDs()
	if err != nil {
		return err
	}
	stable, err := raftfsm.OpenStable(filepath.Join(d.Path, stableName), d.RetryWithReserve)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stable.Close()) }()
	if raftfsm.StoredMembership(stable.Group(metadata.MetaGroup)) != raftfsm.HasVoters || slices.ContainsFunc(shards, func(id uint32) bool {
		m := raftfsm.StoredMembership(stable.Group(id))
		return m == raftfsm.Alone || m == raftfsm.HasLearners
	}) {
		return errOnlyLog
	}
	for _, id := range append(shards, metadata.MetaGroup) {
		if err := raftfsm.MarkLogLost(stable.Group(id)); err != nil {
			return err
		}
	}
	return nil
}

// RemoveSetAside deletes the damaged copies of a subdirectory. It does so durably, so that takeBackStore does not find one
// from an earlier repair. A failure is only logged, since it merely wastes space.
func (d Dir) RemoveSetAside(name string) {
	names, err := d.FS.List(d.Path)
	for _, found := range names {
		if found == damagedPrefix+name || strings.HasPrefix(found, damagedPrefix+name+".") {
			err = errors.Join(err, d.FS.RemoveAll(filepath.Join(d.Path, found)), fsutil.SyncDir(d.FS.OpenDir, d.Path))
		}
	}
	if err != nil {
		d.Log.Warn("cannot delete damaged files that are no longer needed", "error", err)
	}
}

// OpenEngine opens a group's engine, on an empty store if its own is too damaged to open and other replicas exist. It
// then calls o.Store.Damaged. stable is the group's part of raft.db.
func OpenEngine(d Dir, group uint32, stable raft.StableStore, o engine.Options) (*engine.Engine, error) {
	if err := takeBackStore(d, o); err != nil {
		return nil, err
	}
	e, err := engine.Open(o)
	if !errors.Is(err, store.ErrCorrupt) || d.Offline || raftfsm.StoredMembership(stable) < raftfsm.HasLearners {
		return e, err
	}
	aside, renameErr := d.setAside(o.Store.Dir)
	if renameErr != nil {
		return nil, errors.Join(err, renameErr)
	}
	d.Log.Error("the store cannot be opened; keeping it until another replica has sent a new one", "shard", group, "kept_in", aside, "error", err)
	o.Store.Damaged(err)
	return engine.Open(o)
}

// RemoveSetAsideShared deletes the damaged copies of the files that all groups share: raft.db and the log.
func (d Dir) RemoveSetAsideShared() {
	d.RemoveSetAside(stableName)
	d.RemoveSetAside(filepath.Base(LogPath(d.FS, d.Path)))
}

// SetAsideBytes returns the size of a group's store that could not be opened, or 0 if there is none.
func (d Dir) SetAsideBytes(group uint32) (size int64) {
	dir := filepath.Join(d.Path, damagedPrefix+GroupName(group))
	names, _ := d.FS.List(dir)
	for _, name := range names {
		if info, err := d.FS.Stat(filepath.Join(dir, name)); err == nil {
			size += info.Size()
		}
	}
	return size
}
