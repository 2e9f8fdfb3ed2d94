package process

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// DiskStall implements DEBUG LARDER-DISK, which simulates an unresponsive disk. Writes to the log and to Raft's stable
// store block for a while. No write fails, and no data is lost.
type DiskStall struct {
	until      atomic.Int64 // uptime at which the stall ends; 0 if there has been none
	BeforeVote func()       // if set, it is called before a term or a vote is written
}

// stallPollInterval is how often a blocked writer checks whether the stall has ended.
const stallPollInterval = 5 * time.Millisecond

// wait blocks while the disk is stalled.
func (j *DiskStall) wait() {
	for until := j.until.Load(); until > 0 && time.Duration(until) > Uptime(); until = j.until.Load() {
		time.Sleep(stallPollInterval)
	}
}

// waitBeforeVote calls BeforeVote, and then blocks while the disk is stalled.
func (j *DiskStall) waitBeforeVote() {
	if j.BeforeVote != nil {
		j.BeforeVote()
	}
	j.wait()
}

// Set stalls the disk for d. A duration of 0 ends the stall.
func (j *DiskStall) Set(d time.Duration) { j.until.Store(int64(Uptime() + d)) }

// WrapLog returns a file system for the log whose writes obey the stall.
func WrapLog(fs vfs.FS, stall *DiskStall) vfs.FS { return stallingFS{fs, stall} }

// WrapStable returns a stable store whose writes obey the stall.
func WrapStable(s raft.StableStore, stall *DiskStall) raft.StableStore {
	return stallingStable{s, stall}
}

// stallingFS wraps the log's file system so that writes obey a DiskStall.
type stallingFS struct {
	vfs.FS
	stall *DiskStall
}

// Unwrap implements vfs.FS.
func (fs stallingFS) Unwrap() vfs.FS { return fs.FS }

// OpenReadWrite implements vfs.FS. The log opens the segments that it writes with this method.
func (fs stallingFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, category, opts...)
	if err != nil {
		return nil, err
	}
	return stallingFile{f, fs.stall}, nil
}

// stallingFile is a log segment whose writes and syncs obey a DiskStall.
type stallingFile struct {
	vfs.File
	stall *DiskStall
}

// WriteAt implements vfs.File.
func (f stallingFile) WriteAt(b []byte, offset int64) (int, error) {
	f.stall.wait()
	return f.File.WriteAt(b, offset)
}

// Sync implements vfs.File.
func (f stallingFile) Sync() error {
	f.stall.wait()
	return f.File.Sync()
}

// SyncData implements vfs.File.
func (f stallingFile) SyncData() error {
	f.stall.wait()
	return f.File.SyncData()
}

// stallingStable is a Raft stable store whose writes obey a DiskStall.
type stallingStable struct {
	raft.StableStore
	stall *DiskStall
}

// Set implements raft.StableStore. It first calls waitBeforeVote.
func (s stallingStable) Set(key, value []byte) error {
	s.stall.waitBeforeVote()
	return s.StableStore.Set(key, value)
}

// SetUint64 implements raft.StableStore. It first calls waitBeforeVote.
func (s stallingStable) SetUint64(key []byte, v uint64) error {
	s.stall.waitBeforeVote()
	return s.StableStore.SetUint64(key, v)
}
