package index

import (
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/sys/fsutil"
)

// tableRetryDelay is how long a failed write of a table blocks. Pebble retries flushes and compactions without a pause.
const tableRetryDelay = 500 * time.Millisecond

// files is the file system as Pebble sees it.
//
// Pebble ends the process if it cannot write its MANIFEST or sync its directory. That is out of proportion for derived
// data, so these errors are hidden from Pebble and make the Store fail instead. Errors of tables reach Pebble, which
// retries; a full disk thus costs no rebuild.
type files struct {
	vfs.FS
	store *Store
}

// Unwrap implements vfs.FS.
func (fs files) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs files) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	fs.store.fail(fsutil.SyncBeforeManifestMarker(fs.FS.OpenDir, name))
	f, err := fs.FS.Create(name, category)
	if strings.HasSuffix(name, ".sst") {
		if err != nil {
			return nil, fs.store.delayRetry(err)
		}
		return tableFile{f, fs.store}, nil
	}
	if err != nil {
		fs.store.fail(err)
		return vfs.NewMem().Create("discarded", category)
	}
	return metadataFile{f, fs.store}, nil
}

// Open implements vfs.FS.
func (fs files) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return readFile{f, fs.store}, nil
}

// readFile is a file that is open for reading. Pebble does not count a read error of the disk as damage, and would retry
// a compaction forever.
type readFile struct {
	vfs.File
	store *Store
}

func (f readFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	if store.IsMediaError(err) {
		f.store.fail(err)
	}
	return n, err
}

// Rename implements vfs.FS. Pebble renames its OPTIONS file late in Open, where an error would leak a goroutine.
func (fs files) Rename(from, to string) error {
	fs.store.fail(fs.FS.Rename(from, to))
	return nil
}

// OpenDir implements vfs.FS.
func (fs files) OpenDir(name string) (vfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return metadataFile{f, fs.store}, nil
}

// metadataFile is a directory, or a file other than a table.
type metadataFile struct {
	vfs.File
	store *Store
}

func (f metadataFile) Write(p []byte) (int, error) {
	if f.store.Err() == nil { // nothing may follow a lost write
		_, err := f.File.Write(p)
		f.store.fail(err)
	}
	return len(p), nil
}

func (f metadataFile) Sync() error {
	f.store.fail(f.File.Sync())
	return nil
}

func (f metadataFile) Close() error {
	f.store.fail(f.File.Close())
	return nil
}

// tableFile is a table that is being written.
type tableFile struct {
	vfs.File
	store *Store
}

func (f tableFile) Write(p []byte) (int, error) {
	if f.store.abandoned.Load() {
		return 0, ErrClosed
	}
	f.store.options.Yield()
	n, err := f.File.Write(p)
	return n, f.store.delayRetry(err)
}

func (f tableFile) Sync() error { return f.store.delayRetry(f.File.Sync()) }

func (f tableFile) SyncData() error { return f.store.delayRetry(f.File.SyncData()) }

func (f tableFile) SyncTo(length int64) (fullSync bool, err error) {
	fullSync, err = f.File.SyncTo(length)
	return fullSync, f.store.delayRetry(err)
}

func (f tableFile) Close() error { return f.store.delayRetry(f.File.Close()) }

// delayRetry returns err, after a pause if it is not nil.
func (s *Store) delayRetry(err error) error {
	if err != nil {
		s.writeErrors.Add(1)
		select {
		case <-time.After(tableRetryDelay):
		case <-s.closing:
		}
	}
	return err
}
