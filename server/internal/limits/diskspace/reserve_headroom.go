package diskspace

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A cache frees space by compacting, which first needs space, often much more than the reserve has. Its bound leaves that
// much free, but other programs could take it. So the cache holds it in one more placeholder file. Unlike the reserve, that
// headroom counts as free space: the first write of the node that finds the disk full deletes the file, and no client is
// refused for that.

const (
	headroomName = "headroom"
	// headroomRetries is the number of further failed writes that are retried after a release. They may have begun before it.
	headroomRetries = 8
)

// headroom is the state of that file. Reserve.filesMu is held while it changes.
type headroom struct {
	bytes       atomic.Int64
	retries     int
	unsupported bool // the file system cannot allocate space without writing it
}

func (r *Reserve) headroomPath() string { return filepath.Join(r.dir, headroomName) }

// Headroom returns the bytes that the node holds for its own writes.
func (r *Reserve) Headroom() int64 { return r.headroom.bytes.Load() }

// SetHeadroom changes the size of the headroom. It never takes more than half of the free space. It does nothing on a
// node that has no reserve.
func (r *Reserve) SetHeadroom(size int64) error {
	if r.FileSize() == 0 || size == r.Headroom() {
		return nil
	}
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	if size < r.Headroom() {
		r.removeHeadroomLocked()
	}
	if size == 0 || r.headroom.unsupported || r.checkFree(2*(size-r.Headroom())) != nil {
		return nil
	}
	f, err := vfs.Default.OpenReadWrite(r.headroomPath(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	err = errors.Join(f.Preallocate(0, size), f.Close())
	if err == nil && isAllocated(r.headroomPath(), size) {
		r.headroom.bytes.Store(size)
		return nil
	}
	r.headroom.unsupported = err == nil || errors.Is(err, errors.ErrUnsupported)
	r.removeHeadroomLocked()
	return err
}

// ReleaseHeadroom frees the headroom, and reports whether a write that has found the disk full should be retried.
func (r *Reserve) ReleaseHeadroom() bool {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	if r.Headroom() > 0 {
		r.removeHeadroomLocked()
		return true
	}
	if r.headroom.retries == 0 {
		return false
	}
	r.headroom.retries--
	return true
}

func (r *Reserve) removeHeadroomLocked() {
	_ = os.Remove(r.headroomPath()) // if the file remains, the next write finds the disk full and uses the reserve
	r.headroom.bytes.Store(0)
	r.headroom.retries = headroomRetries
}
