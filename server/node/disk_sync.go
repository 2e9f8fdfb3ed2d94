package node

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/aio"
)

// A goroutine in fdatasync keeps its P, so a node with one P could do nothing else during a sync of its log. The kernel therefore
// syncs the log asynchronously, while the goroutine is parked. Where it cannot, the node gets a spare P (server/processors.go).

// logFiles returns the file system of the log.
func (n *Node) logFiles() vfs.FS {
	if n.options.Files != nil || n.options.Embedded != nil { // a queue would outlast an embedded server
		return n.files()
	}
	return asyncSyncFS{n.files(), &n.blockedSyncTime}
}

// BlockedSyncTime returns the total time for which syncs of the log have blocked their threads.
func (n *Node) BlockedSyncTime() time.Duration { return time.Duration(n.blockedSyncTime.Load()) }

type asyncSyncFS struct {
	vfs.FS
	blockedTime *atomic.Int64
}

// Unwrap implements vfs.FS.
func (fs asyncSyncFS) Unwrap() vfs.FS { return fs.FS }

// OpenReadWrite implements vfs.FS. The log opens the segments that it writes with this method.
func (fs asyncSyncFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, category, opts...)
	if err != nil {
		return nil, err
	}
	return asyncSyncFile{f, f.Fd(), fs.blockedTime}, nil
}

type asyncSyncFile struct {
	vfs.File
	fd          uintptr
	blockedTime *atomic.Int64
}

// SyncData implements vfs.File.
func (f asyncSyncFile) SyncData() error {
	if err := aio.SyncData(f.fd); !errors.Is(err, aio.ErrNotStarted) {
		return err
	}
	began := time.Now()
	defer func() { f.blockedTime.Add(int64(time.Since(began))) }()
	return f.File.SyncData()
}
