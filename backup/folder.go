package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// Folder is a Bucket that stores objects as files in a directory. Each object is written to a temporary file whose name
// begins with a dot, synced, and then moved to its final name.
type Folder struct {
	fs          vfs.FS
	dir         string
	tempCounter atomic.Uint64   // suffix for temporary files; At seeds it randomly, since nodes may share the directory
	mu          lock.Leaf       // held while directories are created or removed
	syncedDirs  map[string]bool // directories whose entries in their parents are known to be durable
	stuck       *atomic.Int32   // abandoned operations (folder_timeout.go); nil if operations are never abandoned
	pace        func(bytes int) // or nil
	hadMarker   atomic.Bool     // the directory has been seen to be a backup location
}

// OpenFolder returns a bucket for dir. The directory is created when the first object is stored.
func OpenFolder(fs vfs.FS, dir string) *Folder { return &Folder{fs: fs, dir: dir} }

// PaceWrites sets a function that is called before each write of a part of a file, and may sleep. It must precede all other calls.
func (f *Folder) PaceWrites(pace func(bytes int)) { f.pace = pace }

// Describe implements Bucket.
func (f *Folder) Describe() string { return redact.Location(f.dir) } // dir may be a mistyped URL

func (f *Folder) path(name string) string { return f.fs.PathJoin(f.dir, name) }

// put is Put without a timeout.
func (f *Folder) put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if err := errors.Join(CheckName(name), ctx.Err()); err != nil {
		return err
	}
	if err := f.checkPresent(); err != nil {
		return err
	}
	f.mu.Lock()
	err := f.makeDir(f.fs.PathDir(f.path(name)))
	f.mu.Unlock()
	if err != nil {
		return fmt.Errorf("store %s: %w", f.path(name), err)
	}
	tmpPath := f.path(path.Join(path.Dir(name), fmt.Sprintf(".%s.%d", path.Base(name), f.tempCounter.Add(1))))
	// Once ctx has ended, the caller may have left and reused data.
	if err := errors.Join(f.writeFile(tmpPath, data), ctx.Err()); err != nil {
		return errors.Join(fmt.Errorf("store %s: %w", f.path(name), err), f.removeFile(tmpPath))
	}
	err = f.publish(tmpPath, f.path(name), ifAbsent)
	if errors.Is(err, ErrExists) { // an earlier attempt may have created the file and failed to sync the directory
		if failed := errors.Join(fsutil.SyncDir(f.fs.OpenDir, f.fs.PathDir(f.path(name))), f.removeFile(tmpPath)); failed != nil {
			return fmt.Errorf("store %s: %w", f.path(name), failed)
		}
		return fmt.Errorf("store %s: %w", f.path(name), err)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("store %s: %w", f.path(name), err), f.removeFile(tmpPath))
	}
	f.noteObject(name)
	return fsutil.SyncDir(f.fs.OpenDir, f.fs.PathDir(f.path(name)))
}

// noteObject records that an object exists.
func (f *Folder) noteObject(name string) {
	if name == markerName {
		f.hadMarker.Store(true)
	}
}

// checkPresent returns ErrVanished if the directory was a backup location, and is now missing or empty. A write would then end up
// below the mount point of its file system.
func (f *Folder) checkPresent() error {
	if !f.hadMarker.Load() {
		return nil
	}
	if _, err := f.fs.Stat(f.path(markerName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	names, err := f.fs.List(f.dir) // the marker is optional
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !slices.ContainsFunc(names, clusterIDPattern.MatchString) {
		return Vanished(f)
	}
	return nil
}

// publish gives a temporary file its final name. With ifAbsent it uses a hard link, which unlike a rename fails if the
// name exists, and returns ErrExists in that case.
func (f *Folder) publish(tmpPath, name string, ifAbsent bool) error {
	if !ifAbsent {
		return f.fs.Rename(tmpPath, name)
	}
	err := f.fs.Link(tmpPath, name)
	if err == nil {
		return f.removeFile(tmpPath)
	}
	if _, there := f.fs.Stat(name); errors.Is(err, fs.ErrExist) || there == nil {
		return ErrExists
	}
	return f.fs.Rename(tmpPath, name) // some file systems do not support hard links
}

// writeStep is how many bytes are written, and handed to the device, at a time.
const writeStep = 256 << 10

// writeFile creates a file with the given contents and syncs it.
func (f *Folder) writeFile(name string, data []byte) error {
	to, err := f.fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	to = vfs.NewSyncingFile(to, vfs.SyncingFileOptions{BytesPerSync: writeStep}) // one long sync would delay a log on the same disk
	piece := make([]byte, min(len(data), writeStep))                             // vfs.File.Write may modify its argument
	for len(data) > 0 {
		n := copy(piece, data)
		if f.pace != nil {
			f.pace(n)
		}
		if _, err := to.Write(piece[:n]); err != nil {
			return errors.Join(err, to.Close())
		}
		data = data[n:]
	}
	return errors.Join(to.Sync(), to.Close())
}

// removeFile removes a file or an empty directory. A missing one is not an error.
func (f *Folder) removeFile(name string) error {
	if err := f.fs.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// makeDir creates a directory and any missing parents, and syncs their parent directories. The caller holds mu.
func (f *Folder) makeDir(name string) error {
	i, err := f.fs.Stat(name)
	exists := err == nil && i.IsDir()
	if exists && f.syncedDirs[name] {
		return nil
	}
	parent := f.fs.PathDir(name)
	if parent != name && !exists {
		if err := f.makeDir(parent); err != nil {
			return err
		}
	}
	if !exists {
		if err := f.fs.MkdirAll(name, 0o750); err != nil {
			return err
		}
	}
	if err := fsutil.SyncDir(f.fs.OpenDir, parent); err != nil && !errors.Is(err, fs.ErrPermission) { // the parent may be writable but not readable
		return err
	}
	if f.syncedDirs == nil {
		f.syncedDirs = map[string]bool{}
	}
	f.syncedDirs[name] = true
	return nil
}

// get is Get without a timeout.
func (f *Folder) get(ctx context.Context, name string) ([]byte, error) {
	if err := errors.Join(CheckName(name), ctx.Err()); err != nil {
		return nil, err
	}
	from, err := f.fs.Open(f.path(name), vfs.SequentialReadsOption)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", f.path(name), ErrNotFound)
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = from.Close() }() // read-only, so Close cannot lose data
	i, err := from.Stat()
	if err != nil {
		return nil, err
	}
	if !i.Mode().IsRegular() || i.Size() > MaxObject {
		return nil, fmt.Errorf("%s is not a valid object: mode %v, %d bytes", f.path(name), i.Mode(), i.Size())
	}
	data := make([]byte, i.Size())
	if _, err := io.ReadFull(from, data); err != nil {
		return nil, fmt.Errorf("read %s: %w", f.path(name), err)
	}
	f.noteObject(name)
	return data, nil
}

// lostAndFound exists on a freshly formatted volume and is readable only by root, so listings skip it.
const lostAndFound = "lost+found"

// walk recursively visits the objects below dir whose names begin with prefix and sort after the name after. more is
// false once visit has returned false.
func (f *Folder) walk(ctx context.Context, dir, prefix, after string, visit func(Object) bool) (more bool, err error) {
	names, err := callOrAbandon(ctx, f, f.fs.List, f.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	slices.Sort(names)
	for _, base := range names {
		name := path.Join(dir, base)
		mayHold := strings.HasPrefix(name+"/", prefix) || strings.HasPrefix(prefix, name+"/")
		if CheckName(name) != nil || name == lostAndFound || !mayHold && !strings.HasPrefix(name, prefix) || name+"/\xff" < after {
			continue // neither this name nor any below it can match
		}
		i, err := callOrAbandon(ctx, f, f.fs.Stat, f.path(name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed concurrently
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return false, err
		}
		switch {
		case i.IsDir():
			if more, err := f.walk(ctx, name, prefix, after, visit); !more || err != nil {
				return more, err
			}
		case strings.HasPrefix(name, prefix) && name > after && !visit(Object{Name: name, Size: i.Size(), Stored: i.ModTime()}):
			return false, nil
		}
	}
	return true, nil
}

// delete is Delete without a timeout.
func (f *Folder) delete(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := errors.Join(CheckName(name), ctx.Err()); err != nil {
			return err
		}
		if err := f.removeFile(f.path(name)); err != nil {
			return fmt.Errorf("delete %s: %w", f.path(name), err)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, name := range names {
		for dir := path.Dir(name); dir != "." && f.removeIfEmpty(dir); dir = path.Dir(dir) {
		}
	}
	return nil
}

// removeIfEmpty removes a directory that contains nothing but temporary files, and reports whether it did.
func (f *Folder) removeIfEmpty(dir string) bool {
	left, err := f.fs.List(f.path(dir))
	if err != nil || slices.ContainsFunc(left, func(name string) bool { return !strings.HasPrefix(name, ".") }) {
		return false
	}
	for _, name := range left {
		if f.removeFile(f.path(path.Join(dir, name))) != nil {
			return false
		}
	}
	return f.removeFile(f.path(dir)) == nil
}
