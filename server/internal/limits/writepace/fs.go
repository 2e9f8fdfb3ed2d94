package writepace

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
)

// Wrap returns a file system that paces the writes to tables and value files. Their writers hand the data to the device
// as they go, so the device sees the same pace. Other files are small, and some are written with Pebble's locks held.
func (p *Pacer) Wrap(fs vfs.FS) vfs.FS { return pacedFS{fs, p} }

type pacedFS struct {
	vfs.FS
	pacer *Pacer
}

// Unwrap implements vfs.FS.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

// Create implements vfs.FS.
func (fs pacedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !store.IsDataFile(name) {
		return f, err
	}
	return pacedFile{f, fs.pacer}, nil
}

type pacedFile struct {
	vfs.File
	pacer *Pacer
}

// Write implements vfs.File.
func (f pacedFile) Write(b []byte) (int, error) {
	f.pacer.BeforeWrite(len(b))
	return f.File.Write(b)
}
