package store

import (
	"bytes"
	"errors"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// UncachedIter is an Iter that reads from the disk itself, and leaves the block cache, the page cache and the cache of open files
// as they are. It continues through Pebble if the store has changed since the view was taken, and after any error, which
// Pebble then reports.
type UncachedIter struct {
	view   *View
	bounds Range
	tables tableMerger
	pebble *Iter // nil while tables is in use

	stored, raw []byte // of the current record; stored is empty before the first
	done        bool
	err         error

	files     map[*valueFile]*uncachedValueFile
	openFiles []*uncachedValueFile // the oldest first
	buffers   readBuffers
	reads     int
}

// uncachedValueFile is a value file for one UncachedIter.
type uncachedValueFile struct {
	private valueFile      // holds the dictionary, which the shared valueFile would keep in memory
	file    *uncached.File // nil while it is closed
}

// maxUncachedFiles is the number of value files that an UncachedIter keeps open.
const maxUncachedFiles = 16

// UncachedIter returns an iterator over the records of a range. The caller must close it.
func (v *View) UncachedIter(r Range) *UncachedIter {
	return &UncachedIter{view: v, bounds: r, files: map[*valueFile]*uncachedValueFile{}, done: bytes.Compare(r.from, r.to) >= 0}
}

// Reads returns the number of reads from the disk so far.
func (it *UncachedIter) Reads() int { return it.reads }

func (it *UncachedIter) countRead(int) error {
	it.reads++
	return nil
}

// Next advances to the first or next record. It returns false at the end or on an error, which Close returns.
func (it *UncachedIter) Next() bool {
	if it.done {
		return false
	}
	if it.pebble == nil && it.nextFromTables() != nil {
		it.tables.close()
		rest := it.bounds
		if len(it.stored) > 0 {
			rest.from = append(bytes.Clone(it.stored), 0)
		}
		it.pebble, it.err = it.view.Iter(rest)
	}
	if it.pebble != nil {
		it.err = it.nextFromPebble()
	}
	it.done = it.done || it.err != nil
	return !it.done
}

func (it *UncachedIter) nextFromTables() (err error) {
	if err = it.view.store.usable(); err == nil && len(it.stored) == 0 {
		err = it.tables.open(it.view.files, it.bounds, it.countRead)
	}
	if err != nil {
		return err
	}
	stored, raw, err := it.tables.advance()
	if err == nil {
		it.stored, it.raw, it.done = append(it.stored[:0], stored...), raw, stored == nil
	}
	return err
}

func (it *UncachedIter) nextFromPebble() (err error) {
	defer it.view.store.recovered("read", &err)
	if it.done = !it.pebble.Next(); !it.done {
		it.stored = append(it.stored[:0], it.pebble.it.Key()...)
		it.raw, err = it.pebble.rawValue()
	}
	return err
}

// Position returns the position of the current record.
func (it *UncachedIter) Position() Position { return decodePosition(it.stored) }

// Key returns the current key, which is valid until the next call of Next.
func (it *UncachedIter) Key() []byte { return keyOf(it.stored) }

// Value reads and returns the current value, which is valid until the next call of Next.
func (it *UncachedIter) Value() (value []byte, err error) {
	if !isPointer(it.raw) {
		return it.raw, nil
	}
	s := it.view.store
	defer s.recovered("read", &err)
	at, err := it.view.files.locate(it.raw)
	if err != nil {
		return nil, err
	}
	if value, err = it.readValue(at); err == nil {
		return value, nil
	}
	return s.readValue(at, it.stored, &it.buffers)
}

func (it *UncachedIter) readValue(at location) ([]byte, error) {
	f, err := it.openValueFile(at.valueFile)
	if err != nil {
		return nil, err
	}
	b := &it.buffers
	b.record = resize(b.record, at.recordSize)
	if _, err := f.file.ReadAt(b.record, int64(at.offset)); err != nil {
		return nil, err
	}
	return it.view.store.decodeRecord(location{at.pointer, &f.private}, b.record, it.stored, b)
}

// openValueFile returns the iterator's counterpart of a value file, which is open and has its dictionary.
func (it *UncachedIter) openValueFile(shared *valueFile) (f *uncachedValueFile, err error) {
	if f = it.files[shared]; f == nil {
		f = &uncachedValueFile{private: valueFile{number: shared.number, path: shared.path}}
		f.private.dictionary.Store(shared.dictionary.Load())
		it.files[shared] = f
	}
	if f.file == nil {
		it.closeValueFiles(maxUncachedFiles - 1)
		if f.file, err = uncached.Open(it.view.store.options.FS, shared.path, it.countRead); err != nil {
			return nil, err
		}
		it.openFiles = append(it.openFiles, f)
	}
	if shared.dictionarySize == 0 || f.private.dictionary.Load() != nil {
		return f, nil
	}
	encoded := make([]byte, shared.dictionarySize)
	if _, err := f.file.ReadAt(encoded, int64(shared.dataSize+shared.footerSize)); err != nil {
		return nil, err
	}
	d, err := decodeDictionary(encoded, shared.number)
	if err == nil {
		f.private.dictionary.Store(d)
	}
	return f, err
}

// closeValueFiles closes all but the keep most recently opened value files.
func (it *UncachedIter) closeValueFiles(keep int) {
	for ; len(it.openFiles) > keep; it.openFiles = it.openFiles[1:] {
		_ = it.openFiles[0].file.Close() // it was only read
		it.openFiles[0].file = nil
	}
}

// Close releases the iterator, and returns any error of the iteration.
func (it *UncachedIter) Close() error {
	it.done = true
	it.tables.close()
	it.closeValueFiles(0)
	if it.pebble == nil {
		return it.err
	}
	return errors.Join(it.err, it.pebble.Close())
}
