package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/sys/uncached"
)

// A damaged data file is restored from the data that the store still has: from an open descriptor or the page cache, from
// the file's copy (copies.go), or from a dictionary in memory or in another file. Data files are immutable, so the file is overwritten in
// place. A crash then does no harm, open descriptors see the result, and no extra space is needed.

// dataFile is a table or a value file.
type dataFile struct {
	path   string
	size   int64                      // 0 if it is unknown
	verify func(*uncached.File) error // returns the first damage
	parts  vitalParts
	inUse  func() bool      // reports whether the store still has the file
	loaded func() *fileCopy // returns the parts that are in memory or in other files, or nil; may be nil
}

// table describes the table with the given file number.
func (s *Store) table(number uint64) dataFile {
	return dataFile{
		path:   uncached.TablePath(s.options.FS, s.options.Dir, number),
		verify: func(f *uncached.File) error { return uncached.VerifyTable(f, tableReaderOptions()) },
		parts:  s.fs.tableParts(false),
		inUse: func() (found bool) {
			err := s.eachTable(func(t *pebble.SSTableInfo) { found = found || uint64(t.BackingSSTNum) == number })
			return found || err != nil
		},
	}
}

// valueFile describes a value file.
func (s *Store) valueFile(v *valueFile) dataFile {
	return dataFile{
		path: v.path, size: v.size(), parts: s.fs.valueFileParts(v),
		verify: func(f *uncached.File) error { return verifyValueFile(v, f) },
		inUse:  func() bool { return v.sets.Load() > 0 },
		loaded: func() *fileCopy { return s.loadedDictionary(v) },
	}
}

// loadedDictionary returns the dictionary of a value file as a copy, if it is in memory or another file shares it.
func (s *Store) loadedDictionary(v *valueFile) *fileCopy {
	var b []byte
	if private := v.dictionary.Load(); private != nil {
		b = marshalDictionary(v.number, private.table, private.content)
	} else if v.hasSharedDictionary() {
		if shared, err := s.loadSharedDictionary(v); err == nil {
			b = shared.marshal(v.number)
		}
	}
	if b == nil || uint64(len(b)) != v.dictionarySize {
		return nil
	}
	return &fileCopy{size: v.size(), extents: []extent{{int64(v.dictionaryOffset()), b}}}
}

// verifyOnDisk verifies a data file through a new descriptor, and past the page cache.
func (s *Store) verifyOnDisk(d dataFile, pace uncached.Pace) (damage, err error) {
	f, err := uncached.Open(s.options.FS, d.path, pace)
	if isNotExist(err) {
		return err, nil
	} else if err != nil {
		return nil, err
	}
	damage = d.verify(f)
	if err := errors.Join(f.Err(), f.Close()); err != nil {
		return nil, err
	}
	return damage, nil
}

// restore restores as much of a damaged data file as it can, and reports whether the file is intact afterwards. The only
// errors are those of pace; others are logged.
func (s *Store) restore(d dataFile, pace uncached.Pace) (intact bool, err error) {
	var stopped error
	paced := func(bytes int) error {
		stopped = cmp.Or(stopped, pace(bytes))
		return stopped
	}
	_, statErr := s.options.FS.Stat(d.path)
	written, err := s.restoreFromCache(d, paced)
	if !written && err == nil {
		written, err = s.restoreFromCopy(d, paced)
	}
	if isNotExist(statErr) && !d.inUse() { // it was removed because it is obsolete
		_ = s.fs.removeFile(d.path)
		return false, stopped
	}
	if written && err == nil {
		var damage error
		damage, err = s.verifyOnDisk(d, paced)
		intact = damage == nil && err == nil
	}
	if err != nil && stopped == nil {
		s.options.Logger.Warn("a damaged file cannot be restored", "file", d.path, "error", err)
	} else if intact {
		s.suspects.forget(s.options.FS.PathBase(d.path))
		s.options.Logger.Warn("a damaged file has been restored", "file", d.path)
	}
	return intact, stopped
}

// restoreFromCache rewrites a file from a descriptor through which it is intact, if there is one. Such a descriptor
// refers to a file that has been deleted, or reads from the page cache.
func (s *Store) restoreFromCache(d dataFile, pace uncached.Pace) (written bool, err error) {
	if file, err := s.fs.Open(d.path); err == nil { // adds a descriptor
		defer file.Close()
	}
	for _, h := range s.fs.acquireDescriptors(d.path) {
		defer h.release()
		if written || err != nil {
			continue
		}
		source, unusable := uncached.Borrow(h.file, pace)
		if unusable != nil {
			continue
		}
		if written = d.verify(source) == nil; written {
			err = s.overwrite(d.path, func(to vfs.File) error {
				_, err := io.Copy(io.NewOffsetWriter(to, 0), io.NewSectionReader(source, 0, source.Size()))
				return err
			})
		}
		_ = source.Close() // it leaves the descriptor open
	}
	return written, err
}

// restoreFromCopy rewrites the vital parts of a file. The other parts of a missing or truncated file read as zeros
// afterwards, which fail their checksums.
func (s *Store) restoreFromCopy(d dataFile, pace uncached.Pace) (written bool, err error) {
	c := s.fs.readCopy(d.path, pace)
	if c != nil && d.size != 0 && c.size != d.size {
		c = nil
	}
	if c == nil && d.loaded != nil {
		c = d.loaded()
	}
	if c == nil {
		return false, nil
	}
	return true, s.overwrite(d.path, func(to vfs.File) error {
		for _, e := range c.extents {
			if err := writeExtent(to, e, c.size); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeExtent writes a part of a file that has the given size.
//
// A drive replaces a bad sector when it is written, but the kernel first reads a page that is written in part, as a file's last
// one always is. If that fails, and e has all of the page's data, the page is cut off and appended again.
func writeExtent(to vfs.File, e extent, size int64) error {
	lastPage := size - size%extentAlignment
	if e.offset > lastPage || e.offset+int64(len(e.data)) < size {
		_, err := to.WriteAt(e.data, e.offset)
		return err
	}
	body, tail := e.data[:lastPage-e.offset], e.data[lastPage-e.offset:]
	if _, err := to.WriteAt(body, e.offset); err != nil {
		return err
	}
	_, err := to.WriteAt(tail, lastPage)
	if fsutil.IsMediaError(err) && to.Fd() != vfs.InvalidFd && syscall.Ftruncate(int(to.Fd()), lastPage) == nil {
		_, err = to.WriteAt(tail, lastPage)
	}
	return err
}

// overwrite opens or creates a data file for write, and makes the result durable.
func (s *Store) overwrite(path string, write func(vfs.File) error) error {
	if err := s.usable(); err != nil {
		return err
	}
	file, err := s.options.FS.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = write(file); err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close(), fsutil.SyncDir(s.options.FS.OpenDir, s.options.Dir))
}

// ensureIntact verifies a data file while the store opens, and restores it if it is damaged. It reports whether the file
// is intact afterwards.
func (s *Store) ensureIntact(d dataFile) bool {
	damage, err := s.verifyOnDisk(d, unpaced)
	if damage == nil {
		return err == nil
	}
	intact, _ := s.restore(d, unpaced)
	return intact
}

// ensureTablesIntact calls ensureIntact for the selected tables. It reports whether there are any, and all are intact.
func (s *Store) ensureTablesIntact(selected func(*pebble.SSTableInfo) bool) bool {
	var numbers []uint64
	intact := s.eachTable(func(t *pebble.SSTableInfo) {
		if selected(t) {
			numbers = append(numbers, uint64(t.BackingSSTNum))
		}
	}) == nil
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		intact = s.ensureIntact(s.table(number)) && intact
	}
	return intact && len(numbers) > 0
}

// mayHaveWrongSize reports whether a table's file may be missing or truncated. The size of a virtual table's file is unknown.
func (s *Store) mayHaveWrongSize(t *pebble.SSTableInfo) bool {
	info, err := s.options.FS.Stat(uncached.TablePath(s.options.FS, s.options.Dir, uint64(t.BackingSSTNum)))
	return err != nil || t.Virtual || uint64(info.Size()) != t.Size
}

// restoredError describes damage that restore has removed. It does not wrap ErrCorrupt.
func restoredError(d dataFile) error {
	return fmt.Errorf("store: %s was damaged; it has been restored", d.path)
}

// descriptor is a data file that is open for reading. restore can find it by its path.
type descriptor struct {
	vfs.File
	files  *files
	path   string
	handle *handle
}

// trackDescriptor returns a file that acquireDescriptors finds until it is closed.
func (f *files) trackDescriptor(path string, file vfs.File) vfs.File {
	h := &handle{file: file}
	h.refs.Store(1)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.descriptors[path] = append(f.mu.descriptors[path], h)
	return &descriptor{file, f, path, h}
}

// ReadAt fails at once for a block of a table that restoreFromCopy has left as zeros. Pebble would search it for a flipped
// bit, which takes milliseconds.
func (d *descriptor) ReadAt(p []byte, offset int64) (int, error) {
	n, err := d.File.ReadAt(p, offset)
	if err == nil && n > 0 && !slices.ContainsFunc(p, func(b byte) bool { return b != 0 }) && strings.HasSuffix(d.path, ".sst") {
		return 0, fmt.Errorf("store: %w: %s: offset %d: the block has only zeros; %s", ErrCorrupt, d.path, offset, advice)
	}
	return n, err
}

func (d *descriptor) Close() error {
	f := d.files
	f.mu.Lock()
	if rest := slices.DeleteFunc(f.mu.descriptors[d.path], func(h *handle) bool { return h == d.handle }); len(rest) > 0 {
		f.mu.descriptors[d.path] = rest
	} else {
		delete(f.mu.descriptors, d.path)
	}
	f.mu.Unlock()
	d.handle.release()
	return nil
}

// acquireDescriptors returns the open descriptors of a data file, which the caller must release.
func (f *files) acquireDescriptors(path string) []*handle {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range f.mu.descriptors[path] {
		h.refs.Add(1)
	}
	return slices.Clone(f.mu.descriptors[path])
}
