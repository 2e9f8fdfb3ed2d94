package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/sys/uncached"
)

// No table can be used without the MANIFEST, so each of its writes and syncs is repeated on a second file, its mirror.
// Before Pebble opens, the MANIFEST gets the records that only the mirror has intact.
//
// Pebble reads its MANIFEST only when it opens, so damage would stay unnoticed until then. The store therefore also keeps
// the contents in memory. Scrubbing compares both files with them, and rewrites a file that differs.

const (
	// manifestCategory is the category under which Pebble creates a MANIFEST.
	manifestCategory vfs.DiskWriteCategory = "pebble-manifest"
	// maxManifestSize is the size at which Pebble starts a new MANIFEST, once it has more edits than the store has tables.
	maxManifestSize = 128 << 10
	// newManifestName is the file that is renamed to the MANIFEST. Pebble removes files of this form when it opens.
	newManifestName = "temporary.000000.dbtmp"

	manifestPrefix = "MANIFEST-"
	mirrorSuffix   = ".manifest" + copyExtension // follows the MANIFEST's number

	// The names of Pebble's markers.
	manifestMarker = "manifest"
	formatMarker   = "format-version"
)

// mirrorPath returns the path of the mirror of a MANIFEST.
func mirrorPath(fs vfs.FS, manifest string) string {
	return fs.PathJoin(fs.PathDir(manifest), strings.TrimPrefix(fs.PathBase(manifest), manifestPrefix)+mirrorSuffix)
}

// manifestCopy holds the contents of the current MANIFEST.
type manifestCopy struct {
	busy    chan struct{} // a lock that may be held during I/O; it guards the other fields, and the files of each manifestWriter
	path    string
	content []byte          // only appended to, until path changes
	writer  *manifestWriter // nil for the MANIFEST that Open has found, to which Pebble does not append
}

// acquire takes the lock, and returns the function that releases it.
func (m *manifestCopy) acquire() (release func()) {
	m.busy <- struct{}{}
	return func() { <-m.busy }
}

// current returns the path and the contents of the current MANIFEST.
func (m *manifestCopy) current() (path string, content []byte) {
	defer m.acquire()()
	return m.path, m.content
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

// manifestWriter is a MANIFEST that Pebble has created, with its mirror. Pebble calls only the methods below.
type manifestWriter struct {
	vfs.File
	mirror vfs.File
	copy   *manifestCopy
}

// newManifestWriter creates the mirror of a new MANIFEST. It closes file if that fails.
func (f *files) newManifestWriter(path string, file vfs.File) (*manifestWriter, error) {
	mirror, err := f.FS.Create(mirrorPath(f.FS, path), manifestCategory)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	w := &manifestWriter{File: file, mirror: mirror, copy: &f.manifest}
	f.manifest.begin(path, w)
	return w, nil
}

func (w *manifestWriter) Write(p []byte) (int, error) {
	defer w.copy.acquire()()
	if w.copy.writer == w {
		w.copy.content = append(w.copy.content, p...) // a failed write fails the store
	}
	if n, err := w.File.Write(bytes.Clone(p)); err != nil { // Write may modify its argument
		return n, err
	}
	return w.mirror.Write(p)
}

func (w *manifestWriter) Sync() error {
	defer w.copy.acquire()()
	if err := w.File.Sync(); err != nil {
		return err
	}
	return w.mirror.Sync()
}

func (w *manifestWriter) Close() error {
	defer w.copy.acquire()()
	return errors.Join(w.File.Close(), w.mirror.Close())
}

// restoreManifest restores the MANIFEST from its mirror, and Pebble's markers, as far as they are damaged. It leaves the
// store to Pebble if that fails to list or lock it.
//
// It also replaces an intact MANIFEST with a copy. After a failed sync, the page cache can have edits that the disk lacks and
// that no sync would write, and the caller is about to delete the tables and log entries that those edits make obsolete.
func (s *Store) restoreManifest() (err error) {
	fs, dir := s.options.FS, s.options.Dir
	names, err := fs.List(dir)
	if err != nil || len(names) == 0 {
		return nil
	}
	dirLock, err := pebble.LockDirectory(dir, fs)
	if err != nil {
		return nil
	}
	defer func() { err = errors.Join(err, dirLock.Close()) }()
	if err := s.restoreMarkers(names); err != nil {
		return err
	}
	name, err := atomicfs.ReadMarker(fs, dir, manifestMarker)
	if err != nil || name == "" {
		return err
	}
	path := fs.PathJoin(dir, name)
	found, unreadable := readFile(fs, path)
	if unreadable != nil && !isNotExist(unreadable) && !IsMediaError(unreadable) {
		return unreadable
	}
	mirrored, _ := readFile(fs, mirrorPath(fs, path)) // Open rewrites an unreadable mirror
	switch merged := mergeRecords(found, mirrored); {
	case len(merged) == 0:
		return nil // Pebble reports the damage
	case unreadable != nil || !bytes.HasPrefix(found, merged):
		s.options.Logger.Warn("the MANIFEST is damaged or incomplete: restoring it from its mirror", "file", path)
		found = merged
	}
	file, err := s.replaceManifestFile(path, found)
	if err != nil {
		return err
	}
	return errors.Join(file.Close(), fsutil.SyncDir(fs.OpenDir, dir))
}

// restoreMarkers recreates Pebble's missing markers in a store that has completed a checkpoint. Pebble would take it for
// a new one. Open checks the result against the floor.
func (s *Store) restoreMarkers(names []string) error {
	hasMarker := func(marker string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "marker."+marker+".") })
	}
	manifests := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.HasPrefix(name, manifestPrefix) })
	if !hasMarker(floorMarker) || len(manifests) == 0 {
		return nil
	}
	newest := slices.MaxFunc(manifests, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
	for _, m := range [][2]string{{manifestMarker, newest}, {formatMarker, formatVersion.String()}} {
		if hasMarker(m[0]) {
			continue
		}
		s.options.Logger.Warn("a marker file is missing: recreating it", "dir", s.options.Dir, "marker", m[0])
		marker, _, err := atomicfs.LocateMarkerInListing(s.fs, s.options.Dir, m[0], names)
		if err != nil {
			return err
		}
		if err := errors.Join(marker.Move(m[1]), marker.Close()); err != nil {
			return err
		}
	}
	return nil
}

// mergeRecords returns the longest run of intact records that two damaged copies of a MANIFEST provide together.
func mergeRecords(a, b []byte) []byte {
	for n := intactLength(a); ; {
		spliced := slices.Concat(a[:n], b[min(n, len(b)):])
		longer := intactLength(spliced)
		if longer <= n {
			return a[:n]
		}
		a, b, n = spliced, a, longer
	}
}

// intactLength returns the length of the intact records at the start of a MANIFEST.
func intactLength(manifest []byte) (n int) {
	for records := record.NewReader(bytes.NewReader(manifest), 0); ; n = int(records.Offset()) {
		r, err := records.Next()
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			return n
		}
	}
}

// readFile returns the contents of a file. After an error, they are those that could be read.
func readFile(fs vfs.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(f)
}

// scrubManifest verifies the MANIFEST or its mirror, and rewrites it if it is damaged. damage then describes what was found.
func (s *Store) scrubManifest(mirror bool, pace uncached.Pace) (damage, err error) {
	m := &s.fs.manifest
	manifest, content := m.current()
	path := manifest
	if mirror {
		path = mirrorPath(s.options.FS, manifest)
	}
	if damage, err = uncached.Compare(s.options.FS, path, content, pace); damage == nil {
		return nil, err
	}
	defer s.recovered("rewrite the MANIFEST", &err)
	defer m.acquire()()
	if m.path != manifest { // Pebble has started a new one
		return nil, nil
	}
	if err := s.rewriteManifest(path, mirror); err != nil {
		return nil, fmt.Errorf("store: %s: %v; it cannot be rewritten: %w", path, damage, err)
	}
	return fmt.Errorf("store: %s: %v; it has been rewritten", path, damage), nil
}

// rewriteManifest replaces the MANIFEST or its mirror with the contents in memory, whose lock the caller holds.
func (s *Store) rewriteManifest(path string, mirror bool) error {
	m := &s.fs.manifest
	if err := s.usable(); err != nil {
		return err
	}
	file, err := s.replaceManifestFile(path, m.content)
	switch {
	case err != nil:
		return err
	case m.writer == nil:
	case mirror:
		file, m.writer.mirror = m.writer.mirror, file
	default:
		file, m.writer.File = m.writer.File, file
	}
	_ = file.Close() // it is the damaged file, or it has been synced
	return s.fs.syncDir(s.options.Dir)
}

// replaceManifestFile atomically replaces a file, and returns it open for appending. The caller syncs the directory.
func (s *Store) replaceManifestFile(path string, content []byte) (vfs.File, error) {
	fs := s.options.FS
	temporary := fs.PathJoin(s.options.Dir, newManifestName)
	file, err := fs.Create(temporary, manifestCategory)
	if err != nil {
		return nil, err
	}
	if _, err = file.Write(bytes.Clone(content)); err == nil {
		err = file.Sync()
	}
	if err == nil {
		err = fs.Rename(temporary, path)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close(), fs.Remove(temporary))
	}
	return file, nil
}
