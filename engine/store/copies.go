package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/internal/varint"
)

// A few bytes of a data file can decide whether all of its records are readable. Those vital parts are kept a second
// time, in a file whose name has the extension ".copy" appended:
//
//   - Of a table, everything after the data blocks, and the blocks with the meta record. The filter is included if
//     the table has the meta record or comes from a checkpoint: such a table spans far more keys than it holds, and its
//     filter tells a salvage which of them are unaffected by its loss (sieve.go). A small table is copied whole.
//   - Of a value file, the dictionary, whether it is private or shared.
//
// A copy has the following layout. Integers are uvarints, except for the checksum.
//
//	CRC-32C of the rest, size of the data file; for each extent: offset, length, bytes
//
// Copies are not synced, and a failure to write one is ignored, because scrubbing writes those that are missing or
// invalid. A copy is used only for a file that fails its own checksums (restore.go).

const (
	copyExtension = ".copy"
	// maxWholeCopy is the size up to which a table is copied whole.
	maxWholeCopy = 32 << 10
	// extentAlignment makes extents whole pages. A write to a part of an unreadable page would fail.
	extentAlignment = 4 << 10
)

// IsDataCopy reports whether a file of a store is the copy of parts of a data file. The store works without it.
func IsDataCopy(name string) bool {
	original, ok := strings.CutSuffix(name, copyExtension)
	return ok && IsDataFile(original)
}

// fileCopy is the decoded copy of some parts of a data file.
type fileCopy struct {
	size    int64 // of the data file
	extents []extent
}

type extent struct {
	offset int64
	data   []byte
}

// add copies the pages of a file that have the bytes in [from, to). Ranges must be added in ascending order.
func (c *fileCopy) add(f *uncached.File, from, to int64) error {
	from, to = from&^(extentAlignment-1), min((to+extentAlignment-1)&^(extentAlignment-1), c.size)
	if n := len(c.extents); n > 0 {
		from = max(from, c.extents[n-1].offset+int64(len(c.extents[n-1].data)))
	}
	if from >= to {
		return nil
	}
	e := extent{from, make([]byte, to-from)}
	c.extents = append(c.extents, e)
	_, err := f.ReadAt(e.data, from)
	return err
}

func (c *fileCopy) encode() []byte {
	b := varint.Append(make([]byte, checksumSize), uint64(c.size))
	for _, e := range c.extents {
		b = append(varint.Append(b, uint64(e.offset), uint64(len(e.data))), e.data...)
	}
	binary.LittleEndian.PutUint32(b, crc32.Checksum(b[checksumSize:], castagnoli))
	return b
}

// decodeCopy returns nil unless b is a valid copy. The result aliases b.
func decodeCopy(b []byte) *fileCopy {
	if len(b) < checksumSize || binary.LittleEndian.Uint32(b) != crc32.Checksum(b[checksumSize:], castagnoli) {
		return nil
	}
	var size, offset, length uint64
	b, ok := readUvarints(b[checksumSize:], &size)
	c := &fileCopy{size: int64(size)}
	for ok && len(b) > 0 {
		b, ok = readUvarints(b, &offset, &length)
		if ok = ok && length <= uint64(len(b)) && offset <= size && length <= size-offset; ok {
			c.extents, b = append(c.extents, extent{int64(offset), b[:length]}), b[length:]
		}
	}
	if !ok {
		return nil
	}
	return c
}

// vitalParts adds the vital parts of a data file to its copy.
type vitalParts func(*uncached.File, *fileCopy) error

func wholeFile(f *uncached.File, c *fileCopy) error { return c.add(f, 0, c.size) }

// tableParts returns the vital parts of a table. sparse reports that it may span many more keys than it holds.
func (f *files) tableParts(sparse bool) vitalParts {
	return func(file *uncached.File, c *fileCopy) error {
		t, err := readTableLayout(file)
		if err != nil {
			return err
		}
		if f.copyAll || c.size <= maxWholeCopy || len(t.blocks) == 0 {
			return wholeFile(file, c)
		}
		from := blockEnd(t.blocks[len(t.blocks)-1].Handle)
		meta := slices.IndexFunc(t.blocks, func(b dataBlock) bool { return len(b.limit) > 0 && b.limit[0] >= kindMeta })
		if meta >= 0 {
			from = int64(t.blocks[meta].Offset)
		}
		if !sparse && meta < 0 && t.filter.Length > 0 {
			return errors.Join(c.add(file, from, int64(t.filter.Offset)), c.add(file, blockEnd(t.filter), c.size))
		}
		return c.add(file, from, c.size)
	}
}

// valueFileParts returns the vital parts of a value file, or nil if it has none.
func (f *files) valueFileParts(v *valueFile) vitalParts {
	switch {
	case f.copyAll:
		return wholeFile
	case v.dictionarySize == 0:
		return nil
	}
	return func(file *uncached.File, c *fileCopy) error {
		return c.add(file, c.size-int64(v.dictionarySize), c.size)
	}
}

// writeCopy writes the copy of a data file, if it can. parts may be nil.
func (f *files) writeCopy(path string, parts vitalParts) {
	if parts == nil || f.failure() != nil {
		return
	}
	file, err := f.FS.Open(path)
	if err != nil {
		return
	}
	defer file.Close()
	source, err := uncached.Borrow(file, unpaced)
	if err != nil {
		return
	}
	defer source.Close()
	c := &fileCopy{size: source.Size()}
	if parts(source, c) != nil {
		return
	}
	out, err := f.FS.Create(path+copyExtension, vfs.WriteCategoryUnspecified)
	if err != nil {
		return
	}
	n, err := out.Write(c.encode())
	f.written.Add(int64(n))
	f.setCopySize(path, int64(n))
	_, removed := f.FS.Stat(path) // a scrub may race with the file's removal
	if errors.Join(err, out.Close(), removed) != nil {
		f.removeCopy(path)
	}
}

func unpaced(int) error { return nil }

// readCopy reads the copy of a data file from the disk. It returns nil if there is no valid one.
func (f *files) readCopy(path string, pace uncached.Pace) *fileCopy {
	file, err := uncached.Open(f.FS, path+copyExtension, pace)
	if err != nil {
		return nil
	}
	defer file.Close()
	b := make([]byte, file.Size())
	if _, err := file.ReadAt(b, 0); err != nil {
		return nil
	}
	return decodeCopy(b)
}

// renewCopy writes the copy of an intact data file, unless it has a valid one. Release 0.5.0 may have left the copy of an
// earlier value file with the same number.
func (f *files) renewCopy(path string, parts vitalParts, pace uncached.Pace) {
	if c := f.readCopy(path, pace); c == nil || f.differs(path, c, pace) {
		f.removeCopy(path)
		f.writeCopy(path, parts)
	}
}

// differs reports whether a data file is known to have other contents than a copy.
func (f *files) differs(path string, c *fileCopy, pace uncached.Pace) bool {
	file, err := uncached.Open(f.FS, path, pace)
	if err != nil {
		return false
	}
	defer file.Close()
	return file.Size() != c.size || slices.ContainsFunc(c.extents, func(e extent) bool {
		found := make([]byte, len(e.data))
		_, err := file.ReadAt(found, e.offset)
		return err == nil && !bytes.Equal(found, e.data)
	})
}

// setCopySize records the size of a data file's copy.
func (f *files) setCopySize(path string, size int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.copyBytes.Add(size - f.mu.copySizes[path])
	f.mu.copySizes[path] = size
}

// removeCopy removes the copy of a data file, if it has one. After a failure the next Open removes it.
func (f *files) removeCopy(path string) {
	f.mu.Lock()
	size, exists := f.mu.copySizes[path]
	delete(f.mu.copySizes, path)
	f.mu.Unlock()
	if exists {
		f.copyBytes.Add(-size)
		_ = f.FS.Remove(path + copyExtension)
	}
}

// listCopies records the sizes of the copies in the store's directory. With prune, it removes the copies and mirrors of
// files that are gone.
func (f *files) listCopies(prune bool) error {
	names, err := f.FS.List(f.dir)
	if err != nil {
		return err
	}
	slices.Sort(names)
	for _, name := range names {
		original, isCopy := strings.CutSuffix(name, copyExtension)
		if number, ok := strings.CutSuffix(name, mirrorSuffix); ok {
			original = manifestPrefix + number
		}
		_, exists := slices.BinarySearch(names, original)
		switch path := f.PathJoin(f.dir, name); {
		case isCopy && !exists && prune:
			_ = f.FS.Remove(path) // it only wastes space
		case IsDataCopy(name):
			if info, err := f.FS.Stat(path); err == nil {
				f.setCopySize(f.PathJoin(f.dir, original), info.Size())
			}
		}
	}
	return nil
}

// copiedTable is a table that is written in the store's directory. It gets its copy when it is closed.
type copiedTable struct {
	vfs.File
	files *files
	path  string
}

func (o copiedTable) Close() error {
	err := o.File.Close()
	if err == nil {
		o.files.writeCopy(o.path, o.files.tableParts(false))
	}
	return err
}
