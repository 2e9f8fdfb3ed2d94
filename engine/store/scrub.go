package store

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/uncached"
)

// ScrubCursor is the progress of the verification of a store's files. The zero value is at the start.
type ScrubCursor struct {
	Manifest   bool            `json:"manifest,omitempty"` // it has been verified
	Tables     uncached.Cursor `json:"tables"`
	ValueFiles uncached.Cursor `json:"value_files"`
}

// ScrubNext verifies the next file: the MANIFEST, a table or a value file. It reads from the disk, bypassing all caches, and
// calls pace after each read. more is false if no file was left. If the file has damage that affects a key, damage wraps
// ErrCorrupt. Any other damage has been repaired. After an error the cursor is unchanged.
func (s *Store) ScrubNext(c *ScrubCursor, pace func(bytes int) error) (more bool, damage, err error) {
	if err := s.usable(); err != nil {
		return false, nil, err
	}
	if !c.Manifest {
		damage, err = s.scrubManifest(pace)
		c.Manifest = err == nil
		return err == nil, damage, err
	}
	tables := uncached.Tables{
		FS: s.options.FS, Dir: s.options.Dir, Reader: tableReaderOptions(),
		List: func() ([][]pebble.SSTableInfo, error) { return s.tablesByLevel() },
	}
	if more, damage, err = tables.VerifyNext(&c.Tables, pace); damage != nil {
		damage = fmt.Errorf("store: %w: %w; %s", ErrCorrupt, damage, advice)
	}
	if more || err != nil {
		return more, damage, err
	}
	set := s.values.current.Load()
	numbers := make([]uint64, len(set.files))
	for i, f := range set.files {
		numbers[i] = f.number
	}
	number, ok := c.ValueFiles.Next(numbers)
	if !ok {
		return false, nil, nil
	}
	f := set.find(number)
	damage, err = s.verifyValueFile(f, pace)
	if damage != nil && !errors.Is(damage, errDictionaryOnDisk) {
		damage, err = s.checkLiveRecords(f, damage, pace)
	}
	if err == nil {
		c.ValueFiles.Done = number
	}
	return err == nil, damage, err
}

// errDictionaryOnDisk is damage that reads may not meet yet, because the dictionary is in memory.
var errDictionaryOnDisk = errors.New("the dictionary is unreadable")

// verifyValueFile verifies all records of a value file, its footer and its dictionary.
func (s *Store) verifyValueFile(f *valueFile, pace func(bytes int) error) (damage, err error) {
	file, err := uncached.Open(s.options.FS, f.path, pace)
	if isNotExist(err) {
		return f.corrupt(0, err), nil
	} else if err != nil {
		return nil, err
	}
	scanner := &valueScanner{store: s, file: f, source: file}
	for damage == nil && !scanner.atEnd() {
		if damage = scanner.next(); damage == nil {
			damage = scanner.copyRecord(func([]byte) error { return nil })
		}
	}
	if damage == nil {
		footer := make([]byte, f.footerSize)
		if _, damage = file.ReadAt(footer, int64(f.dataSize)); damage == nil {
			_, damage = decodeFooter(footer, f.number)
		}
		if damage != nil {
			damage = f.corrupt(f.dataSize, damage)
		}
	}
	if dictionary, offset := make([]byte, f.dictionarySize), f.dataSize+f.footerSize; len(dictionary) > 0 {
		if _, err = file.ReadAt(dictionary, int64(offset)); err == nil {
			_, err = decodeDictionary(dictionary, f.number)
		}
		if err != nil {
			damage = f.corrupt(offset, fmt.Errorf("%w: %w", errDictionaryOnDisk, err))
		}
	}
	if err := errors.Join(file.Err(), file.Close()); err != nil {
		return nil, err
	}
	return damage, nil
}

// checkLiveRecords reads the records of a damaged value file that keys point to, and returns the first damage among them.
// Damage elsewhere is only logged.
func (s *Store) checkLiveRecords(f *valueFile, found error, pace func(bytes int) error) (damage, err error) {
	if h, err := s.openHandle(f); err == nil {
		uncached.Drop(h.file, 0, f.size()) // the page cache may hide the damage
		h.release()
	}
	var buffers readBuffers
	for from := []byte{kindKeys}; from != nil && damage == nil && err == nil; {
		if s.values.current.Load().find(f.number) == nil { // the collector has replaced it
			s.values.handles.evict(f)
			return nil, nil
		}
		if from, err = s.readRecordsOf(f, from, &buffers); errors.Is(err, ErrCorrupt) {
			return err, nil
		}
		err = cmp.Or(err, pace(0))
	}
	if err == nil {
		s.options.Logger.Warn("a value file is damaged, but no key is affected", "file", f.path, "error", found)
	}
	return nil, err
}

// liveCheckStep is the number of keys that one call of readRecordsOf visits.
const liveCheckStep = 4096

// readRecordsOf reads the values in f of some keys from a stored key on. It returns the next key, or nil at the end.
func (s *Store) readRecordsOf(f *valueFile, from []byte, buffers *readBuffers) (next []byte, err error) {
	defer s.recovered("read", &err)
	r, err := s.newReader(nil, &pebble.IterOptions{LowerBound: from, UpperBound: []byte{kindKeys + 1}})
	if err != nil {
		return nil, err
	}
	defer r.close(&err)
	for n, more := 0, r.it.First(); more; n, more = n+1, r.it.Next() {
		if n == liveCheckStep {
			return append(next, r.it.Key()...), nil
		}
		head, err := r.head()
		if err == nil && head.File == f.number {
			_, err = r.value(buffers)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}
