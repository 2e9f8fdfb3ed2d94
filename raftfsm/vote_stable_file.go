package raftfsm

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/larder-db/larder/internal/fsutil"
)

// StableFile is a node's stable store: one bbolt file, synced on every write.
type StableFile struct {
	path string
	bolt *raftboltdb.BoltStore
	try  func(write func() error) error
}

// fileLockTimeout is how long OpenStable waits for another process to release the file.
const fileLockTimeout = 200 * time.Millisecond

// OpenStable opens or creates the file. It fails if the file is corrupt or another process has it open. If try is
// given, every write to the file runs through it. try may repeat a write that failed on a full disk, since bbolt rolls
// back a transaction that it cannot write.
func OpenStable(path string, try ...func(write func() error) error) (*StableFile, error) {
	f := &StableFile{path: path, try: func(write func() error) error { return write() }}
	if len(try) > 0 {
		f.try = try[0]
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		if err := f.try(func() error { return createStableFile(path) }); err != nil {
			return nil, fmt.Errorf("create %s: %w", path, err)
		}
	}
	err := f.try(func() (err error) { f.bolt, err = openBolt(path); return err })
	if errors.Is(err, bbolt.ErrTimeout) {
		return nil, fmt.Errorf("open %s: another process has it open", path)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return f, nil
}

// createStableFile creates the file under a temporary name and renames it once it is complete and durable, because
// bbolt cannot open a partially created file.
func createStableFile(path string) error {
	tmpPath := path + ".new"
	if err := os.Remove(tmpPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	bolt, err := openBolt(tmpPath)
	if err == nil {
		err = bolt.Close()
	}
	if err == nil {
		err = os.Rename(tmpPath, path)
	}
	if err != nil {
		_ = os.Remove(tmpPath) // it may occupy the last free space on the disk
		return err
	}
	return fsutil.SyncDir(os.Open, filepath.Dir(path))
}

// openBolt opens or creates a bbolt file, waiting up to fileLockTimeout for its lock. If bbolt panics on the file, the
// error wraps ErrStable.
func openBolt(path string) (bolt *raftboltdb.BoltStore, err error) {
	err = catchCorruption(func() (err error) {
		bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{Timeout: fileLockTimeout}})
		return err
	})
	return bolt, err
}

// Group returns the given group's part of the store. Call it once each time the group is opened.
func (f *StableFile) Group(id uint32) raft.StableStore { return newGroupStable(f, id) }

// Close closes the file and releases its lock.
func (f *StableFile) Close() error {
	if err := f.bolt.Close(); err != nil {
		return fmt.Errorf("close %s: %w", f.path, err)
	}
	return nil
}

func (f *StableFile) get(key []byte) (value []byte, err error) {
	err = catchCorruption(func() (err error) {
		value, err = f.bolt.Get(key)
		return err
	})
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, errNotFound
	}
	return value, err
}

func (f *StableFile) put(key, value []byte) error {
	if err := f.try(func() error { return catchCorruption(func() error { return f.bolt.Set(key, value) }) }); err != nil {
		return fmt.Errorf("write to %s: %w", f.path, err)
	}
	return nil
}

// catchCorruption calls do, and converts a panic or memory fault into an error that wraps ErrStable. bbolt panics on
// invalid pages, and a page missing from its memory-mapped file causes a fault.
func catchCorruption(do func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrStable, r)
		}
	}()
	return do()
}
