package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/lock"
)

// valueFile describes a complete value file.
type valueFile struct {
	number         uint64
	dataSize       uint64 // bytes of all records
	footerSize     uint64
	dictionarySize uint64 // 0 if the file has no dictionary
	dictionaryID   uint64 // of its shared dictionary, or notShared or nothingToShare
	records        uint64
	superseded     uint64 // bytes of records that were already dead when an unlocked pass committed the file
	path           string

	sets       atomic.Int32                     // file sets that contain the file; it is removed when the last one is released
	garbage    atomic.Uint64                    // estimated bytes of records that no key points to
	damaged    atomic.Bool                      // garbage collection cannot read the file, and skips it
	dictionary atomic.Pointer[dictionary]       // the private one; nil until a read needs it
	shared     atomic.Pointer[sharedDictionary] // likewise
	unsuited   atomic.Uint64                    // the ID of a shared dictionary that Recompress has found not to shrink the file

	// Guarded by the lock of the handle cache.
	handles [accessKinds]*handle // nil if the file is not open
	retired bool                 // the cache no longer keeps the file open
}

func (f *valueFile) size() int64 { return int64(f.dataSize + f.footerSize + f.dictionarySize) }

// liveBytes estimates the bytes of the records that keys point to.
func (f *valueFile) liveBytes() int64 { return max(int64(f.dataSize)-int64(f.garbage.Load()), 0) }

func (f *valueFile) dictionaryOffset() uint64 { return f.dataSize + f.footerSize }

// corrupt returns the error that reports damage in the file.
func (f *valueFile) corrupt(offset uint64, cause error) error {
	return fmt.Errorf("store: %w: %s: offset %d: %w; %s", ErrCorrupt, f.path, offset, cause, advice)
}

// fileSet is an immutable list of value files, none of which is removed while the set is referenced.
type fileSet struct {
	store *Store
	files []*valueFile // by number
	bytes int64
	refs  atomic.Int64

	uncommitted bool // the set includes the files of a change that may still fail
}

func (set *fileSet) find(number uint64) *valueFile {
	i, ok := slices.BinarySearchFunc(set.files, number, func(f *valueFile, n uint64) int { return cmp.Compare(f.number, n) })
	if !ok {
		return nil
	}
	return set.files[i]
}

// release drops a reference. It does no I/O: the collector removes the files that become obsolete.
func (set *fileSet) release() {
	refs := set.refs.Add(-1)
	invariants.Check(refs >= 0, "a set of value files is released twice")
	if refs > 0 {
		return
	}
	var obsolete []*valueFile
	for _, f := range set.files {
		if f.sets.Add(-1) == 0 {
			obsolete = append(obsolete, f)
		}
	}
	if len(obsolete) > 0 {
		set.store.values.addObsolete(obsolete)
		set.store.wakeCollector()
	}
}

// valueFiles tracks the value files of a store.
type valueFiles struct {
	current    atomic.Pointer[fileSet] // holds one reference
	lastNumber atomic.Uint64           // of a file or a stamp
	moved      []movedFiles            // oldest first; guarded by the commit lock
	handles    *handleCache

	diskBytes    atomic.Int64 // of all files that have been in a set and are not removed yet
	pendingBytes atomic.Int64 // of files that are not committed yet
	dictionaries atomic.Int64 // that are loaded

	mu struct {
		lock.Leaf
		obsolete []*valueFile
	}
}

func (v *valueFiles) addObsolete(files []*valueFile) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.obsolete = append(v.mu.obsolete, files...)
}

// acquire returns the current set, which the caller must release.
func (v *valueFiles) acquire() *fileSet {
	for {
		set := v.current.Load()
		if refs := set.refs.Load(); refs > 0 && set.refs.CompareAndSwap(refs, refs+1) {
			return set
		}
	}
}

// publish makes files, which are sorted by number, the current set. The caller holds the commit lock.
func (s *Store) publish(files []*valueFile) { s.publishSet(&fileSet{files: files}) }

func (s *Store) publishSet(set *fileSet) {
	set.store = s
	set.refs.Store(1)
	for i, f := range set.files {
		invariants.Check(i == 0 || set.files[i-1].number <= f.number, "the value files of a set are out of order")
		if f.sets.Add(1) == 1 {
			s.values.diskBytes.Add(f.size())
		}
		set.bytes += f.size()
	}
	if old := s.values.current.Swap(set); old != nil {
		old.release()
	}
}

// reader is a Pebble iterator, and the value files that its pointers can refer to.
type reader struct {
	it         kv.Iterator
	files      *fileSet
	unfiltered bool // seek does not consult Bloom filters
}

// newReader opens a reader of the view, or of the store's current state if view is nil.
//
// A commit publishes its new files before it changes the tables, and retires old files afterwards. So a set that was current both before
// and after the iterator was opened contains every file that the iterator can point to.
func (s *Store) newReader(view *View, options *pebble.IterOptions) (reader, error) {
	if view != nil {
		it, err := view.snapshot.NewIter(options)
		if err != nil {
			return reader{}, s.explain("read", err)
		}
		refs := view.files.refs.Add(1)
		invariants.Check(refs > 1, "a view is read after its value files were released")
		return reader{it: it, files: view.files}, nil
	}
	for {
		r := reader{files: s.values.acquire()}
		var err error
		if r.it, err = s.db.NewIter(options); err != nil {
			r.files.release()
			return reader{}, s.explain("read", err)
		}
		if s.values.current.Load() == r.files {
			return r, nil
		}
		if r.close(&err); err != nil {
			return reader{}, err
		}
	}
}

// close closes the reader, and stores the iterator's error in *err unless that holds an earlier one.
func (r reader) close(err *error) {
	defer r.files.release()
	if closeErr := r.it.Close(); *err == nil {
		*err = r.files.store.explain("read", closeErr)
	}
}

// openValueFiles checks that the files which the meta record lists are there, and publishes them. It returns the paths of all other
// value files, which a crash has left behind.
func (s *Store) openValueFiles(files []*valueFile) (orphans []string, err error) {
	fs, dir := s.options.FS, s.options.Dir
	s.publish(files)
	for _, f := range files {
		f.path = fs.PathJoin(dir, valueFileName(f.number))
	}
	for _, f := range files {
		info, err := fs.Stat(f.path)
		switch {
		case isNotExist(err):
			err = fmt.Errorf("store: open: %w: %s is missing; %s", ErrCorrupt, f.path, advice)
		case err != nil:
			return nil, fmt.Errorf("store: open: %w", err)
		case info.Size() != f.size():
			err = fmt.Errorf("store: open: %w: %s has %d bytes instead of %d; %s", ErrCorrupt, f.path, info.Size(), f.size(), advice)
		}
		if (err != nil || s.options.CopyAll) && s.ensureIntact(s.valueFile(f)) {
			err = nil
		}
		if err := s.tolerate(err); err != nil {
			return nil, err
		}
		s.values.raiseLastNumber(f.number) // the number of a missing file must not be used again
	}
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("store: open: %w", err)
	}
	for _, name := range names {
		number, ok := parseValueFileName(name)
		if !ok {
			continue
		}
		s.values.raiseLastNumber(number)
		if s.values.current.Load().find(number) == nil {
			orphans = append(orphans, fs.PathJoin(dir, name))
		}
	}
	return orphans, nil
}

// removeObsolete removes the value files that no set contains any more. A file that cannot be removed is retried by the next call.
func (s *Store) removeObsolete() (err error) {
	if s.failure() != nil {
		return nil // the MANIFEST on disk may still need them
	}
	v := &s.values
	v.mu.Lock()
	files := v.mu.obsolete
	v.mu.obsolete = nil
	v.mu.Unlock()
	for _, f := range files {
		invariants.Check(f.sets.Load() == 0, "a value file is removed while a set has it")
		v.handles.evict(f)
		if removeErr := s.fs.removeFile(f.path); removeErr != nil && !isNotExist(removeErr) {
			err = errors.Join(err, fmt.Errorf("store: remove an obsolete value file: %w", removeErr))
			v.addObsolete([]*valueFile{f})
			continue
		}
		v.diskBytes.Add(-f.size())
		if f.dictionary.Swap(nil) != nil {
			v.dictionaries.Add(-1)
		}
	}
	if len(files) > 0 {
		s.unloadDictionaries(files)
	}
	return err
}

// closeValueFiles closes the handles of the store's files. No reader is open.
func (s *Store) closeValueFiles() {
	v := &s.values
	v.mu.Lock()
	files := slices.Concat(v.mu.obsolete, v.current.Load().files)
	v.mu.Unlock()
	for _, f := range files {
		v.handles.evict(f)
	}
}

// valueFileSize is the size at which a writer starts the next file, if the store has total bytes of value files. Small stores have
// small files, because garbage collection and repairs free whole files and need room for their live values.
func (s *Store) valueFileSize(total int64) int64 {
	return min(max(total/32, s.options.ValueFileSize/32), s.options.ValueFileSize)
}
