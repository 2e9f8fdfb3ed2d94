package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/sys/uncached"
)

// StableFile is a node's stable store: one bbolt file, synced on every write.
//
// bbolt has no checksums for the structure of its pages. The records, which have their own, are therefore read once
// (vote_stable_read.go) and kept in memory. The file is written again from them when it is opened, and when a scrub finds that it differs.
type StableFile struct {
	path string
	try  func(write func() error) error

	busy    chan struct{} // a lock that is held during I/O; it guards bolt, and changes of the records
	bolt    *bbolt.DB
	records atomic.Pointer[map[string][]byte] // replaced, never modified
	// writeFailed means that the file must be replaced. After a failed sync, ext4 may lose later writes to the same blocks.
	writeFailed bool
}

// stableBucket has the records. Its name is that in raft-boltdb, which earlier releases use.
var stableBucket = []byte("conf")

// fileLockTimeout is how long OpenStable waits for another process to release the file.
const fileLockTimeout = 200 * time.Millisecond

// OpenStable opens or creates the file. It fails if another process has it open, and with ErrStable if it is damaged. If
// try is given, every write to the file runs through it. try may repeat a write that failed on a full disk, which then
// goes to a new file.
func OpenStable(path string, try ...func(write func() error) error) (*StableFile, error) {
	f := &StableFile{path: path, try: func(write func() error) error { return write() }, busy: make(chan struct{}, 1)}
	if len(try) > 0 {
		f.try = try[0]
	}
	f.records.Store(&map[string][]byte{})
	old, err := os.Open(path)
	if err == nil {
		defer old.Close()
		err = f.load(old)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err == nil {
		err = f.rewrite()
	}
	if err != nil {
		if f.bolt != nil {
			_ = f.bolt.Close() // the first error matters
		}
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return f, nil
}

// load locks an existing file as bbolt does, and reads its records.
func (f *StableFile) load(file *os.File) error {
	const attempts = 5
	for i := 1; ; i++ {
		err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			break
		} else if !errors.Is(err, syscall.EWOULDBLOCK) {
			return err
		} else if i == attempts {
			return errors.New("another process has it open")
		}
		time.Sleep(fileLockTimeout / attempts)
	}
	content, err := io.ReadAll(file)
	if store.IsMediaError(err) {
		return fmt.Errorf("%w: %w", ErrStable, err)
	} else if err != nil {
		return err
	}
	records, err := decodeStableFile(content)
	f.records.Store(&records)
	return err
}

// rewrite atomically replaces the file with one that has the records in memory.
func (f *StableFile) rewrite() error { return f.try(f.replace) }

// replace is one attempt of rewrite.
func (f *StableFile) replace() error {
	bolt, err := f.writeReplacement()
	if err != nil {
		return err
	}
	if f.bolt != nil {
		_ = f.bolt.Close() // its file has been replaced
	}
	f.bolt = bolt
	err = fsutil.SyncDir(os.Open, filepath.Dir(f.path))
	f.writeFailed = err != nil
	return err
}

// writeReplacement implements replace, except for the sync of the directory. It returns the new file, which is open.
func (f *StableFile) writeReplacement() (bolt *bbolt.DB, err error) {
	path := f.path + ".new" // until it is complete and durable
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(path) // it may occupy the last free space on the disk
		}
	}()
	if bolt, err = bbolt.Open(path, 0o600, &bbolt.Options{Timeout: fileLockTimeout}); err != nil {
		return nil, err
	}
	err = bolt.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucket(stableBucket)
		for key, value := range *f.records.Load() {
			if err == nil {
				err = bucket.Put([]byte(key), value)
			}
		}
		return err
	})
	if err == nil { // the previous transaction counts if the meta page of the last one is damaged
		err = bolt.Update(func(*bbolt.Tx) error { return nil })
	}
	if err == nil {
		err = os.Rename(path, f.path)
	}
	if err != nil {
		return nil, errors.Join(err, bolt.Close())
	}
	return bolt, nil
}

// Scrub verifies the file as a restart would read it, and rewrites it if it is damaged. damage then describes what was
// found.
func (f *StableFile) Scrub() (damage, err error) {
	defer f.acquire()()
	if damage, err = f.compareWithDisk(); damage == nil {
		return nil, err
	}
	if err := f.rewrite(); err != nil {
		return nil, fmt.Errorf("%s: %v; it cannot be rewritten: %w", f.path, damage, err)
	}
	return fmt.Errorf("%s: %v; it has been rewritten", f.path, damage), nil
}

// compareWithDisk returns damage unless the file on the disk has the records in memory.
func (f *StableFile) compareWithDisk() (damage, err error) {
	file, err := uncached.Open(vfs.Default, f.path, func(int) error { return nil })
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("the file is missing"), nil
	} else if err != nil {
		return nil, err
	}
	content, damage := io.ReadAll(io.NewSectionReader(file, 0, file.Size()))
	if err := errors.Join(file.Err(), file.Close()); err != nil {
		return nil, err
	} else if damage != nil {
		return damage, nil
	}
	records, damage := decodeStableFile(content)
	if damage == nil && !maps.EqualFunc(records, *f.records.Load(), bytes.Equal) {
		damage = errors.New("the records differ from those that were written")
	}
	return damage, nil
}

// acquire takes the lock, and returns the function that releases it.
func (f *StableFile) acquire() (release func()) {
	f.busy <- struct{}{}
	return func() { <-f.busy }
}

// Group returns the given group's part of the store. Call it once each time the group is opened.
func (f *StableFile) Group(id uint32) raft.StableStore { return &groupStable{records: f, group: id} }

// SkipSyncs makes writes durable only against the end of the process, not against a power failure. It is for tests.
func (f *StableFile) SkipSyncs() {
	defer f.acquire()()
	f.bolt.NoSync = true
}

// Close closes the file and releases its lock.
func (f *StableFile) Close() error {
	defer f.acquire()()
	if err := f.bolt.Close(); err != nil {
		return fmt.Errorf("close %s: %w", f.path, err)
	}
	return nil
}

func (f *StableFile) get(key []byte) []byte { return bytes.Clone((*f.records.Load())[string(key)]) }

func (f *StableFile) put(key, value []byte) error {
	defer f.acquire()()
	write := func() error {
		if f.writeFailed {
			if err := f.replace(); err != nil {
				return err
			}
		}
		err := f.bolt.Update(func(tx *bbolt.Tx) error { return tx.Bucket(stableBucket).Put(key, value) })
		f.writeFailed = err != nil
		return err
	}
	if err := f.try(func() error { return catchCorruption(write) }); err != nil {
		return fmt.Errorf("write to %s: %w", f.path, err)
	}
	records := maps.Clone(*f.records.Load())
	records[string(key)] = value
	f.records.Store(&records)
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

// ErrVotesLost means that a replica cannot continue, because its stable store is lost and it is not its group's only member.
var ErrVotesLost = errors.New("the replica has lost its votes, and its group has other members; " + ReplaceDataDirectory)

// RestoreStable gives a closed replica the records that it needs to start, if its stable store has lost them. It reports
// whether that was necessary. Only a group's sole member can do without its earlier votes; for others it is an error.
func RestoreStable(e Engine, log Log, stable raft.StableStore, id raft.ServerID) (restored bool, err error) {
	r, err := Inspect(e, log, stable)
	switch {
	case errors.Is(err, ErrNothingHeld):
		return false, nil
	case err != nil || r.Term >= r.LastTerm:
		return false, err
	case !r.IsSoleVoter(id):
		return false, ErrVotesLost
	}
	if err := stable.SetUint64(keyMembership, uint64(Alone)); err != nil {
		return false, err
	}
	return true, stable.SetUint64(keyCurrentTerm, r.LastTerm)
}
