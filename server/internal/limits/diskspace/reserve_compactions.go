package diskspace

import (
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/lock"
)

// Pebble repeats a failed compaction at once. On a full disk it would keep taking all free space, so that the checkpoint
// with the deletions never fits. Compactions therefore back off after such a failure, and yield to that checkpoint.

const (
	compactionCategory vfs.DiskWriteCategory = "pebble-compaction"

	fullDiskBackoff        = time.Second
	compactionPollInterval = 20 * time.Millisecond
	maxCompactionDelay     = 30 * time.Second
	// compactionAbortTime is how long an aborted compaction gets to remove its files.
	compactionAbortTime = 200 * time.Millisecond
)

// compactionGate delays the files of compactions.
type compactionGate struct {
	paused atomic.Bool // running compactions fail, and new ones wait
	failed atomic.Bool // one has found the disk full since the last call of wait

	failures struct { // operations that have found the disk full
		lock.Leaf
		total int64
		byDir map[string]int64
	}
}

// FailedCompactions returns a number that grows whenever a compaction finds the disk full.
func (r *Reserve) FailedCompactions() int64 {
	f := &r.compactions.failures
	f.Lock()
	defer f.Unlock()
	return f.total
}

// FailedCompactionsIn is FailedCompactions for the database in one directory.
func (r *Reserve) FailedCompactionsIn(dir string) int64 {
	f := &r.compactions.failures
	f.Lock()
	defer f.Unlock()
	return f.byDir[dir]
}

// noteResult records err if an operation on a compaction's file in dir has found the disk full, and returns err.
func (g *compactionGate) noteResult(dir string, err error) error {
	if !aof.IsNoSpace(err) {
		return err
	}
	g.failed.Store(true)
	f := &g.failures
	f.Lock()
	defer f.Unlock()
	if f.byDir == nil {
		f.byDir = map[string]int64{}
	}
	f.total++
	f.byDir[dir]++
	return err
}

// wait returns when a compaction may create a file.
func (g *compactionGate) wait() {
	if g.failed.Swap(false) {
		time.Sleep(fullDiskBackoff)
	}
	for waited := time.Duration(0); g.paused.Load() && waited < maxCompactionDelay; waited += compactionPollInterval {
		time.Sleep(compactionPollInterval)
	}
}

// PauseCompactions aborts the running compactions, and holds back new ones until resume is called.
func (r *Reserve) PauseCompactions() (resume func()) {
	g := &r.compactions
	g.paused.Store(true)
	time.Sleep(compactionAbortTime)
	return func() { g.paused.Store(false) }
}

// compactionFile is the output of a compaction.
type compactionFile struct {
	vfs.File
	gate *compactionGate
	dir  string
}

// Write implements vfs.File.
func (f compactionFile) Write(b []byte) (int, error) {
	if f.gate.paused.Load() {
		f.gate.failed.Store(true)
		return 0, syscall.ENOSPC
	}
	n, err := f.File.Write(b)
	return n, f.gate.noteResult(f.dir, err)
}

// Sync implements vfs.File.
func (f compactionFile) Sync() error { return f.gate.noteResult(f.dir, f.File.Sync()) }

// SyncData implements vfs.File.
func (f compactionFile) SyncData() error { return f.gate.noteResult(f.dir, f.File.SyncData()) }
