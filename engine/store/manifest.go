package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/uncached"
)

// Pebble reads its MANIFEST only when it opens, so damage would stay unnoticed until the store cannot be opened any more. Replacing
// the store's records would not remove it either, because Pebble keeps appending to the same file. The store therefore keeps
// a copy in memory. Scrubbing compares the file with the copy, and rewrites the file if they differ.

const (
	// manifestCategory is the category under which Pebble creates a MANIFEST.
	manifestCategory vfs.DiskWriteCategory = "pebble-manifest"
	// maxManifestSize is the size at which Pebble starts a new MANIFEST, once it has more edits than the store has tables.
	maxManifestSize = 128 << 10
	// newManifestName is the file that is renamed to the MANIFEST. Pebble removes files of this form when it opens.
	newManifestName = "temporary.000000.dbtmp"
)

// manifestCopy holds the contents of the current MANIFEST.
type manifestCopy struct {
	busy    chan struct{} // a lock that may be held during I/O; it guards the other fields, and the file of each manifestWriter
	path    string
	content []byte          // only appended to, until path changes
	writer  *manifestWriter // nil for the MANIFEST that Open has found, to which Pebble does not append
}

// acquire takes the lock, and returns the function that releases it.
func (m *manifestCopy) acquire() (release func()) {
	m.busy <- struct{}{}
	return func() { <-m.busy }
}

// begin makes the copy that of another file.
func (m *manifestCopy) begin(path string, w *manifestWriter) {
	defer m.acquire()()
	m.path, m.content, m.writer = path, nil, w
}

// manifestReader is the MANIFEST that Pebble reads when it opens.
type manifestReader struct {
	vfs.File
	copy *manifestCopy
}

func (r manifestReader) Read(p []byte) (int, error) {
	defer r.copy.acquire()()
	n, err := r.File.Read(p)
	r.copy.content = append(r.copy.content, p[:n]...)
	return n, err
}

// manifestWriter is a MANIFEST that Pebble has created. Pebble calls only the methods below.
type manifestWriter struct {
	vfs.File
	copy *manifestCopy
}

func (w *manifestWriter) Write(p []byte) (int, error) {
	defer w.copy.acquire()()
	if w.copy.writer == w {
		w.copy.content = append(w.copy.content, p...) // first, because Write may modify p; a failed write fails the store
	}
	return w.File.Write(p)
}

func (w *manifestWriter) Sync() error {
	defer w.copy.acquire()()
	return w.File.Sync()
}

func (w *manifestWriter) Close() error {
	defer w.copy.acquire()()
	return w.File.Close()
}

// scrubManifest verifies the MANIFEST, and rewrites it if it is damaged. damage then describes what was found.
func (s *Store) scrubManifest(pace uncached.Pace) (damage, err error) {
	m := &s.fs.manifest
	release := m.acquire()
	path, content := m.path, m.content
	release()
	if damage, err = compareFile(s.options.FS, path, content, pace); damage == nil {
		return nil, err
	}
	defer s.recovered("rewrite the MANIFEST", &err)
	defer m.acquire()()
	if m.path != path { // Pebble has started a new one
		return nil, nil
	}
	if err := s.rewriteManifest(); err != nil {
		return nil, fmt.Errorf("store: %s: %v; it cannot be rewritten: %w", path, damage, err)
	}
	return fmt.Errorf("store: %s: %v; it has been rewritten", path, damage), nil
}

// compareFile returns damage unless a file on the disk begins with content.
func compareFile(fs vfs.FS, path string, content []byte, pace uncached.Pace) (damage, err error) {
	f, err := uncached.Open(fs, path, pace)
	if isNotExist(err) {
		return errors.New("the file is missing"), nil
	} else if err != nil {
		return nil, err
	}
	found := make([]byte, len(content))
	if _, damage = f.ReadAt(found, 0); errors.Is(damage, io.EOF) {
		damage = errors.New("the file is truncated")
	} else if damage == nil && !bytes.Equal(found, content) {
		damage = errors.New("the file differs from the data that was written")
	}
	if err := errors.Join(f.Err(), f.Close()); err != nil {
		return nil, err
	}
	return damage, nil
}

// rewriteManifest atomically replaces the MANIFEST with the copy, whose lock the caller holds.
func (s *Store) rewriteManifest() error {
	m, fs := &s.fs.manifest, s.options.FS
	if err := s.usable(); err != nil {
		return err
	}
	temporary := fs.PathJoin(s.options.Dir, newManifestName)
	file, err := fs.Create(temporary, manifestCategory)
	if err != nil {
		return err
	}
	if _, err = file.Write(bytes.Clone(m.content)); err == nil {
		err = file.Sync()
	}
	if err == nil {
		err = fs.Rename(temporary, m.path)
	}
	if err != nil {
		return errors.Join(err, file.Close(), fs.Remove(temporary))
	}
	if m.writer != nil {
		file, m.writer.File = m.writer.File, file
	}
	_ = file.Close() // it is the damaged file, or it has been synced
	return s.fs.syncDir(s.options.Dir)
}
