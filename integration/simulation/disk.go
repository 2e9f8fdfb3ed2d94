package simulation

import (
	"bytes"
	"io/fs"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/integration/simulation/internal/replay"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/writeback"
)

// fullDiskAftermath is how long after the end of a full disk a start may still fail because of it.
const fullDiskAftermath = time.Second

// disk is a machine's disk. It is in memory, and knows which data was synced. realFiles extends it to a node's identity and votes.
type disk struct {
	vfs.FS
	files        *vfs.MemFS
	writeback    *writeback.FS // knows the pages that failed syncs have not written
	boots        int           // the number of power failures so far
	mounts       uint64        // the number of times that it has been mounted
	links        sync.Mutex
	full         atomic.Bool  // no file can be created or grow
	freedAt      atomic.Int64 // when it was last full, in Unix nanoseconds
	inUse        atomic.Bool  // a server has started, and is not stopping
	outages      atomic.Int32 // all operations fail while it is positive
	failNextSync atomic.Bool
	failNextVote atomic.Bool
	syncFailed   atomic.Bool
	latency      *latencies
	slow         atomic.Pointer[slowness] // the latest; may be nil
	readLatency  atomic.Int64             // of value files, as a time.Duration; it lasts, unlike slow

	unreadable atomic.Pointer[[]string] // paths whose reads fail
	readError  atomic.Value             // the syscall.Errno of those reads
	syncErrno  atomic.Value             // the syscall.Errno of failNextSync
	tripwire   atomic.Pointer[tripwire]
	mapped     atomic.Pointer[[]atomic.Uint64] // see MappedWords
}

func newDisk(files *vfs.MemFS, latency *latencies) *disk {
	d := &disk{files: files, latency: latency, mounts: 1}
	d.readError.Store(syscall.EIO)
	d.syncErrno.Store(syscall.EIO)
	d.writeback = writeback.New(crashtest.LockedLinks{MemFS: files, Mu: &d.links}, d.syncError)
	d.FS = errorfs.Wrap(d.writeback, errorfs.InjectorFunc(d.injectError))
	return d
}

// MountID replaces fsutil.MountID.
func (d *disk) MountID() uint64 { return d.mounts }

// MappedWords replaces the mapping of a file that is never synced. Its contents last as long as the page cache.
func (d *disk) MappedWords(n int) []atomic.Uint64 {
	if d.mapped.Load() == nil {
		d.mapped.Store(new(make([]atomic.Uint64, n)))
	}
	return *d.mapped.Load()
}

// inheritMapped copies the contents of MappedWords, to which the killed process may still write.
func (d *disk) inheritMapped(from *disk) {
	if old := from.mapped.Load(); old != nil {
		words := d.MappedWords(len(*old))
		for i := range words {
			words[i].Store((*old)[i].Load())
		}
	}
}

// syncError returns the error with which a sync fails, or nil.
func (d *disk) syncError() error {
	// A store that cannot sync while it opens or closes leaks goroutines, because a real process would exit.
	if d.inUse.Load() && d.failNextSync.CompareAndSwap(true, false) {
		d.syncFailed.Store(true)
		return d.syncErrno.Load().(error)
	}
	return nil
}

// failsVote reports whether the caller's sync of the votes fails. Only that of a vote can: a simulated server runs on after its exit,
// and Raft would panic after a failed write of a term.
func (d *disk) failsVote() bool {
	if d.failNextVote.Load() && bytes.Contains(debug.Stack(), []byte("raftfsm.guardedStable.Set(")) && d.failNextVote.Swap(false) {
		d.syncFailed.Store(true)
		return true
	}
	return false
}

// injectError returns the error with which an operation fails, or nil.
func (d *disk) injectError(op errorfs.Op) error {
	d.delay(op)
	d.tripwire.Load().observe(op)
	if d.outages.Load() > 0 {
		return syscall.EIO
	}
	switch op.Kind {
	case errorfs.OpFileRead, errorfs.OpFileReadAt:
		if slices.Contains(d.unreadablePaths(), op.Path) {
			return &fs.PathError{Op: "read", Path: op.Path, Err: d.readError.Load().(error)}
		}
	case errorfs.OpRename, errorfs.OpRemove, errorfs.OpRemoveAll: // a new file of the same name has other sectors
		if old := d.unreadable.Load(); old != nil {
			rest := slices.DeleteFunc(slices.Clone(*old), func(path string) bool { return path == op.Path || filepath.Dir(path) == op.Path })
			d.unreadable.CompareAndSwap(old, &rest)
		}
	case errorfs.OpCreate, errorfs.OpMkdirAll, errorfs.OpFileWrite, errorfs.OpFilePreallocate:
		if d.full.Load() {
			return syscall.ENOSPC
		}
	case errorfs.OpFileWriteAt: // for a renamed segment Path is the old name, so Stat and all writes fail, as with copy-on-write
		if d.full.Load() {
			if info, err := d.files.Stat(op.Path); err != nil || op.Offset >= info.Size() {
				return syscall.ENOSPC
			}
		}
	}
	return nil
}

// delay lets an operation take its time.
func (d *disk) delay(op errorfs.Op) {
	// Pebble syncs its empty write-ahead log while it holds a mutex, and waiting for that would stop simulated time. The same
	// goes for the directory of a search index, whose compaction scheduler takes that mutex periodically. The replaying
	// runtime has no such limit.
	mayWait := func() bool {
		return replay.Active() || (filepath.Ext(op.Path) != ".log" || filepath.Base(filepath.Dir(op.Path)) == "log") && !isIndexMetadata(op.Path)
	}
	slow, delay := d.slow.Load(), time.Duration(0)
	if (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) && mayWait() {
		d.latency.sync()
	}
	if latency := d.readLatency.Load(); latency > 0 && op.Kind == errorfs.OpFileReadAt && filepath.Ext(op.Path) == ".val" {
		<-time.After(time.Duration(latency)) // see slowness.wait
	}
	if slow == nil {
		return
	}
	switch op.Kind {
	case errorfs.OpFileRead, errorfs.OpFileReadAt:
		delay = slow.reads
	case errorfs.OpFileWrite, errorfs.OpFileWriteAt:
		delay = slow.writes
	case errorfs.OpFileSync, errorfs.OpFileSyncData:
		delay = slow.syncs
	}
	if delay > 0 && mayWait() {
		slow.wait(delay)
	}
}

// delayVote lets the write of a term or a vote take its time, if realFiles cannot delay its syncs.
func (d *disk) delayVote() {
	if slow := d.slow.Load(); slow != nil && !replay.Active() {
		slow.wait(max(slow.writes, slow.syncs))
	}
}

// isIndexMetadata reports whether path is the directory of a search index, or a file in it other than a table.
func isIndexMetadata(path string) bool {
	return filepath.Base(path) == "search" || filepath.Base(filepath.Dir(path)) == "search" && filepath.Ext(path) != ".sst"
}

func (d *disk) unreadablePaths() []string {
	if paths := d.unreadable.Load(); paths != nil {
		return *paths
	}
	return nil
}

// isFaulty reports whether the disk may make a server exit or fail to start.
func (d *disk) isFaulty() bool {
	return d.full.Load() || d.syncFailed.Load() || time.Since(time.Unix(0, d.freedAt.Load())) < fullDiskAftermath
}

// free makes room on a full disk.
func (d *disk) free() {
	d.freedAt.Store(time.Now().UnixNano())
	d.full.Store(false)
}

// afterCrash returns a clone of the disk that has the given percentage of the unsynced data. With 100 the page cache
// survives, and with it the pages that failed syncs have not written.
func (d *disk) afterCrash(kept int, seed uint64) *disk {
	d.links.Lock()
	defer d.links.Unlock()
	next := newDisk(crashtest.Left(d.files, kept, seed, 0), d.latency)
	next.boots, next.mounts = d.boots, d.mounts
	if kept == 100 {
		next.writeback.Inherit(d.writeback)
		next.inheritMapped(d)
	} else {
		next.boots++
		next.mounts++
		if err := d.writeback.Forget(next.files); err != nil {
			panic(err) // the clone is in memory, and has no faults
		}
	}
	next.unreadable.Store(d.unreadable.Load())
	next.readError.Store(d.readError.Load())
	next.readLatency.Store(d.readLatency.Load())
	return next
}
