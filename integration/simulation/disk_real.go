package simulation

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/integration/simulation/internal/replay"
)

// realFiles extends the faults of a disk to the files that one run of a server keeps directly in its data directory, such as
// node.json and raft.db. They are real files, because bbolt maps its file into memory.
//
// Only the replaying runtime reports their syncs. With the ordinary one, all writes count as synced.
type realFiles struct {
	mu      sync.Mutex
	dir     string // "" until the server starts
	disk    *disk
	files   []*realFile
	entries map[string]*realFile // as of the directory's last sync

	crashed   bool
	survivors map[string][]byte // of the crash
}

// realFile is an inode. It stays open, so that its number is not reused.
type realFile struct {
	file   *os.File
	info   fs.FileInfo
	synced []byte
}

const realPageSize = 4096

// runningDirs has the *realFiles of the running servers, by data directory.
var runningDirs sync.Map

// begin takes the files in dir as durable. It returns false if the machine has already crashed.
func (r *realFiles) begin(dir string, d *disk) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.crashed {
		return false
	}
	r.dir, r.disk = dir, d
	r.entries = r.listLocked()
	for _, f := range r.files {
		f.synced = f.read()
	}
	runningDirs.Store(dir, r)
	return true
}

// lookupLocked returns the inode of a regular file, or nil.
func (r *realFiles) lookupLocked(name string) *realFile {
	file, err := os.Open(filepath.Join(r.dir, name))
	if err != nil {
		return nil
	}
	info, err := file.Stat()
	known := slices.IndexFunc(r.files, func(f *realFile) bool { return os.SameFile(f.info, info) })
	if err == nil && known < 0 && info.Mode().IsRegular() {
		r.files = append(r.files, &realFile{file: file, info: info})
		return r.files[len(r.files)-1]
	}
	if _ = file.Close(); known < 0 {
		return nil
	}
	return r.files[known]
}

func (r *realFiles) listLocked() map[string]*realFile {
	entries := map[string]*realFile{}
	list, _ := os.ReadDir(r.dir) // a first start may not have created it yet
	for _, e := range list {
		if f := r.lookupLocked(e.Name()); f != nil {
			entries[e.Name()] = f
		}
	}
	return entries
}

func (f *realFile) read() []byte {
	data, err := io.ReadAll(io.NewSectionReader(f.file, 0, math.MaxInt32))
	if err != nil {
		panic(err) // no simulated fault causes that
	}
	return data
}

// syncRealFile is replay.Options.Sync.
func syncRealFile(path string) error {
	for _, dir := range []string{path, filepath.Dir(path)} {
		if r, ok := runningDirs.Load(dir); ok {
			return r.(*realFiles).sync(path)
		}
	}
	return nil
}

// sync makes a file or the directory's entries durable. As with delayed allocation, a full disk fails the sync of a file that has grown.
func (r *realFiles) sync(path string) error {
	mayFail := filepath.Base(path) != votesFile // see failsVote
	if r.disk.injectError(errorfs.Op{Kind: errorfs.OpFileSync, Path: path}) != nil || mayFail && r.disk.syncError() != nil || r.disk.failsVote() {
		return syscall.EIO
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if path == r.dir {
		r.entries = r.listLocked()
	} else if f := r.lookupLocked(filepath.Base(path)); f != nil {
		data := f.read()
		if mayFail && len(data) > len(f.synced) && r.disk.full.Load() {
			return syscall.ENOSPC
		}
		f.synced = data
	}
	return nil
}

// crash chooses the surviving files, which have a percentage of the unsynced entries and pages. It calls crashDisk at the same
// instant, because votes that are ahead of the log or behind it would be a state that no crash causes.
func (r *realFiles) crash(kept int, seed uint64, crashDisk func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	crashDisk()
	if r.crashed = true; r.dir == "" {
		return
	}
	if !replay.Active() {
		kept = 100
	}
	r.survivors = r.survivorsLocked(kept, newRand(seed, "real files"))
}

func (r *realFiles) survivorsLocked(kept int, rng *rand.Rand) map[string][]byte {
	survivors, current := map[string][]byte{}, r.listLocked()
	all := maps.Clone(current)
	maps.Copy(all, r.entries)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		f := r.entries[name]
		if rng.IntN(100) < kept {
			f = current[name]
		}
		if f == nil {
			continue
		}
		written, data := f.read(), slices.Clone(f.synced)
		if rng.IntN(100) < kept {
			data = append(data, make([]byte, len(written))...)[:len(written)]
		}
		for at := 0; at < min(len(written), len(data)); at += realPageSize {
			if rng.IntN(100) < kept {
				copy(data[at:], written[at:min(at+realPageSize, len(written))])
			}
		}
		survivors[name] = data
	}
	return survivors
}

// end is called when the server's goroutines have ended. After a crash, it replaces what they have written since by the survivors.
func (r *realFiles) end() (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	runningDirs.Delete(r.dir)
	if r.crashed {
		for name := range r.listLocked() {
			if _, survives := r.survivors[name]; !survives {
				err = errors.Join(err, os.Remove(filepath.Join(r.dir, name)))
			}
		}
		for name, data := range r.survivors {
			err = errors.Join(err, os.WriteFile(filepath.Join(r.dir, name), data, 0o600))
		}
	}
	for _, f := range r.files {
		err = errors.Join(err, f.file.Close())
	}
	r.dir, r.files = "", nil
	return err
}
