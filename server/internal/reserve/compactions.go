package reserve

import (
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/aof"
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

	failures atomic.Int64 // writes that have found the disk full
}

// FailedCompactions returns a number that grows whenever a compaction finds the disk full.
func (r *Reserve) FailedCompactions() int64 { return r.compactions.failures.Load() }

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
}

// Write implements vfs.File.
func (f compactionFile) Write(b []byte) (n int, err error) {
	if err = syscall.ENOSPC; !f.gate.paused.Load() {
		if n, err = f.File.Write(b); aof.IsNoSpace(err) {
			f.gate.failures.Add(1)
		}
	}
	if aof.IsNoSpace(err) {
		f.gate.failed.Store(true)
	}
	return n, err
}
