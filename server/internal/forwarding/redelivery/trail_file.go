package redelivery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"unsafe"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/cluster/metadata"
)

// A store to a mapped file can wait for a stalled disk, and stops the event loop while it does. A running node therefore keeps its
// trail in shared memory if that outlives it, and moves it to the data directory when it stops. The file in memory is locked while it
// is mapped, and ends with the path of the other one.

const (
	sharedMemory = "/dev/shm"
	sharedPrefix = "larder-tickets-"
	// hostIPCNamespace names the initial IPC namespace of Linux.
	hostIPCNamespace = "ipc:[4026531839]"
)

// LastingMemory returns a directory in memory that outlives this process, or "". A container gets a new /dev/shm at each start,
// unless it shares that of its host or its pod.
func LastingMemory() string {
	namespace, _ := os.Readlink("/proc/self/ns/ipc") // "" on other systems
	if namespace == hostIPCNamespace || os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		return sharedMemory
	}
	return ""
}

// TrailFile is the location of a node's trail.
type TrailFile struct {
	Node      metadata.NodeID
	Path      string // absolute, in the data directory
	MemoryDir string // may be ""; other users may write to it
	// CacheID identifies the page cache. Only contents that were written through it are kept, and none if it is "".
	CacheID string
	// Failed is called if the file becomes inaccessible, which ends the recording.
	Failed func(error)
}

func (f TrailFile) sharedPath() string {
	return filepath.Join(f.MemoryDir, fmt.Sprintf("%s%016x", sharedPrefix, xxh3.HashString(string(f.Node)+f.Path)))
}

// Exists reports whether an earlier process has left a trail.
func (f TrailFile) Exists() bool {
	return !isMissing(f.Path) || f.MemoryDir != "" && !isMissing(f.sharedPath())
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// OpenOnDisk opens or creates the trail at Path.
func (f TrailFile) OpenOnDisk() (*Trail, error) {
	file, err := os.OpenFile(f.Path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // the mapping stays
	if f.read(file) == nil {
		// This allocates the blocks, for which a store cannot report an error.
		if _, err := file.WriteAt(make([]byte, trailBytes), 0); err != nil {
			return nil, err
		}
	}
	return f.mapFile(file)
}

// OpenInMemory opens or creates the trail in MemoryDir. A new one takes over the contents at Path.
func (f TrailFile) OpenInMemory() (*Trail, error) {
	f.removeAbandoned()
	file, err := openOwn(f.sharedPath(), os.O_CREATE)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // the mapping stays, and keeps the lock
	if err := lockFile(file); err != nil {
		return nil, err
	}
	if f.read(file) == nil {
		if _, err := file.WriteAt(append(f.readSaved(), f.Path...), 0); err != nil {
			return nil, errors.Join(err, os.Remove(file.Name()))
		}
	}
	t, err := f.mapFile(file)
	if err == nil {
		t.savedPath = f.Path
		_ = os.Remove(f.Path) // it is usually missing, and the next process prefers the file in memory
	}
	return t, err
}

// openOwn opens a file of this user that no other user can have changed.
func openOwn(path string, flags int) (*os.File, error) {
	file, err := os.OpenFile(path, flags|os.O_RDWR|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	var stat unix.Stat_t
	err = unix.Fstat(int(file.Fd()), &stat)
	if err == nil && (int(stat.Uid) != os.Geteuid() || stat.Nlink != 1 || stat.Mode&(unix.S_IFMT|0o077) != unix.S_IFREG) {
		err = errors.New("it is no private file of this user")
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("opening %s: %w", path, err), file.Close())
	}
	return file, nil
}

func lockFile(file *os.File) error {
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("locking %s: %w", file.Name(), err)
	}
	return nil
}

// removeAbandoned frees the memory of crashed nodes whose data directory is gone, or now belongs to this node.
func (f TrailFile) removeAbandoned() {
	entries, _ := os.ReadDir(f.MemoryDir) // opening the trail reports the error
	for _, e := range entries {
		path := filepath.Join(f.MemoryDir, e.Name())
		if !strings.HasPrefix(e.Name(), sharedPrefix) || path == f.sharedPath() {
			continue
		}
		file, err := openOwn(path, 0)
		if err != nil {
			continue
		}
		tail := make([]byte, unix.PathMax)
		n, _ := file.ReadAt(tail, trailBytes) // 0 while it is being created
		saved := string(tail[:n])
		if n > 0 && (saved == f.Path || isMissing(filepath.Dir(saved))) && lockFile(file) == nil {
			_ = os.Remove(path) // the next start tries again
		}
		_ = file.Close() // it was only read
	}
}

func (f TrailFile) header() uint64 { return xxh3.HashString(trailFormat + f.CacheID) }

// read returns the words in a file, or nil if they may be outdated.
func (f TrailFile) read(file *os.File) []byte {
	contents := make([]byte, trailBytes)
	if _, err := file.ReadAt(contents, 0); err != nil || f.CacheID == "" || wordsOf(contents)[0].Load() != f.header() {
		return nil
	}
	return contents
}

// readSaved returns the words at Path, or zeros.
func (f TrailFile) readSaved() []byte {
	if file, err := os.Open(f.Path); err == nil {
		defer func() { _ = file.Close() }() // it is only read
		if contents := f.read(file); contents != nil {
			return contents
		}
	}
	return make([]byte, trailBytes)
}

func (f TrailFile) mapFile(file *os.File) (*Trail, error) {
	mapped, err := unix.Mmap(int(file.Fd()), 0, trailBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("mapping %s: %w", file.Name(), err)
	}
	t := &Trail{words: wordsOf(mapped), mapped: mapped, path: file.Name(), failed: f.Failed}
	t.access(func() { t.words[0].Store(f.header()) })
	return t, nil
}

func wordsOf(b []byte) []atomic.Uint64 {
	return unsafe.Slice((*atomic.Uint64)(unsafe.Pointer(unsafe.SliceData(b))), TrailWords)
}

// close unmaps the trail. One in memory stays there if the disk does not take it.
func (t *Trail) close() error {
	if t == nil || t.mapped == nil {
		return nil
	}
	if t.savedPath != "" && t.words != nil && os.WriteFile(t.savedPath, t.mapped, 0o600) == nil {
		_ = os.Remove(t.path) // the system may have removed it
	}
	return unix.Munmap(t.mapped)
}
