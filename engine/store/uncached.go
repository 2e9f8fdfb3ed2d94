package store

import "github.com/larder-db/larder/internal/sys/uncached"

// uncachedReads is the state of an Iter that leaves the caches as they are. It reads value files through descriptors of its own.
type uncachedReads struct {
	store     *Store
	files     map[*valueFile]*uncachedValueFile
	openFiles []*uncachedValueFile // the oldest first
	count     int                  // of the reads from tables and value files
}

// uncachedValueFile is a value file for one uncachedReads.
type uncachedValueFile struct {
	private valueFile      // holds the private dictionary, which the shared valueFile would keep in memory
	file    *uncached.File // nil while it is closed
}

// maxUncachedFiles is the number of value files that an uncachedReads keeps open.
const maxUncachedFiles = 16

// UncachedIter returns an Iter that reads from the disk itself, and leaves the block cache, the page cache and the cache of open files
// as they are. It uses them after all if the store has changed since the view was taken, and after any error, which Pebble then reports.
func (v *View) UncachedIter(r Range) (*Iter, error) {
	reads := &uncachedReads{store: v.store, files: map[*valueFile]*uncachedValueFile{}}
	it, err := v.newIter(r, sweepOptions{isUnlimited: true, uncached: reads.countRead})
	if err == nil {
		it.uncached = reads
	}
	return it, err
}

// Reads returns the number of reads from the disk that a result of UncachedIter has made so far.
func (it *Iter) Reads() int { return it.uncached.count }

func (u *uncachedReads) countRead(int) error {
	u.count++
	return nil
}

// value returns the value at a reader's position.
func (u *uncachedReads) value(r reader, b *readBuffers) ([]byte, error) {
	raw, err := r.rawValue()
	if err != nil || !isPointer(raw) {
		return raw, err
	}
	at, err := r.files.locate(raw)
	if err != nil {
		return nil, err
	}
	f, err := u.openValueFile(at.valueFile)
	if err != nil {
		return nil, err
	}
	b.record = resize(b.record, at.recordSize)
	if _, err := f.file.ReadAt(b.record, int64(at.offset)); err != nil {
		return nil, err
	}
	return u.store.decodeRecord(location{at.pointer, &f.private}, b.record, r.it.Key(), b)
}

// openValueFile returns the iterator's counterpart of a value file, which is open and has its dictionary.
func (u *uncachedReads) openValueFile(shared *valueFile) (f *uncachedValueFile, err error) {
	if f = u.files[shared]; f == nil {
		f = &uncachedValueFile{private: valueFile{number: shared.number, path: shared.path}}
		f.private.dictionary.Store(shared.dictionary.Load())
		u.files[shared] = f
	}
	if f.file == nil {
		u.closeValueFiles(maxUncachedFiles - 1)
		if f.file, err = uncached.Open(u.store.options.FS, shared.path, u.countRead); err != nil {
			return nil, err
		}
		u.openFiles = append(u.openFiles, f)
	}
	if shared.hasSharedDictionary() {
		d, err := u.store.loadSharedDictionary(shared)
		f.private.shared.Store(d)
		return f, err
	}
	if shared.dictionarySize == 0 || f.private.dictionary.Load() != nil {
		return f, nil
	}
	encoded := make([]byte, shared.dictionarySize)
	if _, err := f.file.ReadAt(encoded, int64(shared.dictionaryOffset())); err != nil {
		return nil, err
	}
	d, err := decodeDictionary(encoded, shared.number)
	if err == nil {
		f.private.dictionary.Store(d)
	}
	return f, err
}

// closeValueFiles closes all but the keep most recently opened value files.
func (u *uncachedReads) closeValueFiles(keep int) {
	for ; len(u.openFiles) > keep; u.openFiles = u.openFiles[1:] {
		_ = u.openFiles[0].file.Close() // it was only read
		u.openFiles[0].file = nil
	}
}
