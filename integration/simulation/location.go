package simulation

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/simulation/internal/replay"
)

// fileServer is a simulated disk that all machines have mounted as their backup location.
type fileServer struct {
	mountPoint string
	disk       atomic.Pointer[disk]
	bootedAt   atomic.Int64 // in Unix nanoseconds
}

// mounted is the file server of the current run, or nil.
var mounted atomic.Pointer[fileServer]

func mountFileServer(mountPoint string, seed uint64) {
	s := &fileServer{mountPoint: mountPoint}
	s.disk.Store(newDisk(vfs.NewCrashableMem(), newLatencies(^seed)))
	mounted.Store(s)
}

// disturbLocation makes the backup location full, slow or unreachable.
func disturbLocation(_ *Run, s history.Step, rng *rand.Rand) (string, func()) {
	d := mounted.Load().disk.Load()
	switch rng.IntN(3) {
	case 0:
		d.full.Store(true)
		return "the backup location is full", d.free
	case 1:
		d.outages.Add(1)
		return "the backup location is unreachable", func() { d.outages.Add(-1) }
	}
	slow := randomSlowness(rng, pick(rng, 200*time.Millisecond, hang))
	undo := slow.apply(nil, s.Duration)
	d.slow.Store(slow)
	return fmt.Sprintf("slow backup location: %v", slow), undo
}

// crashLocation cuts the power of the file server. All operations fail until it returns.
func crashLocation(_ *Run, _ history.Step, rng *rand.Rand) (string, func()) {
	server, kept := mounted.Load(), pick(rng, 0, 0, 50)
	d := server.disk.Load()
	d.outages.Add(1)
	return fmt.Sprintf("power failure of the backup location, which keeps %d%% of its unsynced data", kept), func() {
		server.reboot(d, kept, rng.Uint64())
	}
}

// reboot ends a power failure of the disk d, unless an overlapping one has ended first.
func (s *fileServer) reboot(d *disk, kept int, seed uint64) {
	s.bootedAt.Store(time.Now().UnixNano())
	s.disk.CompareAndSwap(d, d.afterCrash(kept, seed))
}

// hostFS replaces vfs.Default. It adds the mounted file server to the real file system, for the methods that backup.Folder uses.
type hostFS struct{ vfs.FS }

func (h hostFS) resolve(path string) (vfs.FS, string) {
	if s := mounted.Load(); s != nil && strings.HasPrefix(path+"/", s.mountPoint+"/") {
		return s.disk.Load(), h.PathJoin("/", path[len(s.mountPoint):])
	}
	return h.FS, path
}

func (h hostFS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	fs, path := h.resolve(path)
	return fs.Create(path, category)
}

func (h hostFS) Open(path string, options ...vfs.OpenOption) (vfs.File, error) {
	fs, path := h.resolve(path)
	return fs.Open(path, options...)
}

func (h hostFS) OpenDir(path string) (vfs.File, error) {
	fs, path := h.resolve(path)
	return fs.OpenDir(path)
}

func (h hostFS) Link(from, to string) error {
	fs, from := h.resolve(from)
	_, to = h.resolve(to)
	h.stamp(fs, from)
	return fs.Link(from, to)
}

func (h hostFS) Rename(from, to string) error {
	fs, from := h.resolve(from)
	_, to = h.resolve(to)
	h.stamp(fs, from)
	return fs.Rename(from, to)
}

// stamp dates a file of the real file system by the simulated clock, which may be years ahead. A restore distrusts log entries
// that are dated after their files.
func (h hostFS) stamp(fs vfs.FS, path string) {
	if fs == h.FS {
		_ = os.Chtimes(path, time.Time{}, time.Now()) // the caller's operation fails too
	}
}

func (h hostFS) Remove(path string) error {
	fs, path := h.resolve(path)
	return fs.Remove(path)
}

func (h hostFS) MkdirAll(path string, mode os.FileMode) error {
	fs, path := h.resolve(path)
	return fs.MkdirAll(path, mode)
}

func (h hostFS) List(path string) ([]string, error) {
	fs, path := h.resolve(path)
	return fs.List(path)
}

func (h hostFS) Stat(path string) (vfs.FileInfo, error) {
	fs, path := h.resolve(path)
	info, err := fs.Stat(path)
	if err == nil && info.ModTime().IsZero() { // a crashed vfs.MemFS has lost its dates
		info = datedFile{info, time.Unix(0, mounted.Load().bootedAt.Load())}
	}
	return info, err
}

func (h hostFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if replay.Active() {
		return vfs.DiskUsage{TotalBytes: 24 << 30, AvailBytes: 24 << 30}, nil
	}
	return h.FS.GetDiskUsage(path)
}

type datedFile struct {
	vfs.FileInfo
	date time.Time
}

func (f datedFile) ModTime() time.Time { return f.date }
