package datadir

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// fencedPrefix marks a directory with the store and the log of a replica whose Raft group has been replaced. They may have
// writes that exist nowhere else, so they are not part of the node's data (IsData), and only an operator deletes them.
const fencedPrefix = "fenced-"

// SetAsideFenced moves the log and the stores of a closed replica to a new directory, and returns its path, or "" if the
// replica has nothing. A call that follows an interrupted one moves the rest to another directory.
func (d Dir) SetAsideFenced(all *aof.Log, group uint32) (path string, err error) {
	names, err := d.listSubdirs()
	if err != nil {
		return "", err
	}
	name := GroupName(group)
	var stores []string
	for _, found := range names {
		if found == name || found == damagedPrefix+name || strings.HasPrefix(found, damagedPrefix+name+".") {
			stores = append(stores, found)
		}
	}
	log := all.Shard(uint64(group))
	first, err := log.FirstIndex()
	if err != nil || first == 0 && len(stores) == 0 {
		return "", err
	}
	path = filepath.Join(d.Path, fencedPrefix+name)
	for i := 2; d.exists(path); i++ {
		path = filepath.Join(d.Path, fmt.Sprintf("%s%s.%d", fencedPrefix, name, i))
	}
	if err := d.FS.MkdirAll(path, 0o750); err != nil {
		return "", err
	}
	if first > 0 { // a store without a log is a valid state, but not a log without its store
		if err := d.moveLog(all, group, path); err != nil {
			return "", err
		}
	}
	for _, store := range stores {
		if err := d.FS.Rename(filepath.Join(d.Path, store), filepath.Join(path, store)); err != nil {
			return "", err
		}
	}
	return path, d.syncSubdirectory(path)
}

// syncSubdirectory makes the entries of a subdirectory durable, and then its own name.
func (d Dir) syncSubdirectory(path string) error {
	return errors.Join(fsutil.SyncDir(d.FS.OpenDir, path), fsutil.SyncDir(d.FS.OpenDir, d.Path))
}

// moveLog copies a group's entries to a new log in an empty directory, and deletes them from the node's log. It removes the
// directory if the copy fails.
func (d Dir) moveLog(all *aof.Log, group uint32, dir string) error {
	from := all.Shard(uint64(group))
	first, err := from.FirstIndex()
	if err != nil {
		return err
	}
	last, err := from.LastIndex()
	if err != nil {
		return err
	}
	to, err := aof.Open(aof.Options{FS: d.FS, Dir: filepath.Join(dir, logName), Policy: aof.No, SegmentSize: salvageSegmentSize, Logger: d.Log, Fatal: func(error) {}}) // failures are returned too
	if err == nil {
		err = errors.Join(copyReadableEntries(from, to.Shard(uint64(group)), first, last), to.Sync(), to.Close(), d.syncSubdirectory(dir))
	}
	if err != nil {
		return errors.Join(err, d.FS.RemoveAll(dir))
	}
	if err := from.DeleteRange(first, last); err != nil {
		return err
	}
	return all.Sync()
}

// copyReadableEntries copies a range of entries. An empty entry takes the place of a damaged one.
func copyReadableEntries(from, to *aof.ShardLog, first, last uint64) error {
	for index := first; index <= last; index++ {
		var l raft.Log
		err := from.GetLog(index, &l)
		if damaged, _, cause := from.NextDamaged(index); err != nil && cause != nil && damaged <= index {
			l = raft.Log{Index: index, Type: raft.LogNoop}
			l.Term, err = from.Term(index)
		}
		if err == nil {
			err = to.StoreLog(&l)
		}
		if err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	return nil
}
