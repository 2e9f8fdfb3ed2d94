package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// ScrubCursor is the progress of the verification of a store's files. The zero value is at the start.
type ScrubCursor struct {
	Manifest   bool            `json:"manifest,omitempty"` // it has been verified
	Tables     uncached.Cursor `json:"tables"`
	ValueFiles uncached.Cursor `json:"value_files"`
}

// ScrubNext verifies the next file: the MANIFEST, a table or a value file. It reads what a restart would read: from the
// disk, through a new descriptor and past all caches. It calls pace after each read. more is false if no file was left.
// If the file has damage that affects a key and cannot be restored (restore.go), damage wraps ErrCorrupt. Any other damage
// has been repaired. After an error the cursor is unchanged.
func (s *Store) ScrubNext(c *ScrubCursor, pace func(bytes int) error) (more bool, damage, err error) {
	if err := s.usable(); err != nil {
		return false, nil, err
	}
	if !c.Manifest {
		damage, err = s.scrubManifest(false, pace)
		mirrorDamage, mirrorErr := s.scrubManifest(true, pace)
		damage, err = errors.Join(damage, mirrorDamage), errors.Join(err, mirrorErr)
		c.Manifest = err == nil
		return err == nil, damage, err
	}
	var numbers []uint64
	if err := s.eachTable(func(t *pebble.SSTableInfo) { numbers = append(numbers, uint64(t.BackingSSTNum)) }); err != nil {
		return false, nil, err
	}
	if number, ok := c.Tables.Next(numbers); ok {
		if damage, err = s.scrubTable(number, pace); err == nil {
			c.Tables.Done = number
		}
		return err == nil, damage, err
	}
	set := s.values.current.Load()
	numbers = numbers[:0]
	for _, f := range set.files {
		numbers = append(numbers, f.number)
	}
	number, ok := c.ValueFiles.Next(numbers)
	if !ok {
		return false, nil, nil
	}
	if damage, err = s.scrubValueFile(set.find(number), pace); err == nil {
		c.ValueFiles.Done = number
	}
	return err == nil, damage, err
}

// Scrub verifies all files, as ScrubNext does. It passes the damage that it has repaired to repaired, and returns the first
// that it cannot repair, or another error.
func (s *Store) Scrub(pace func(bytes int) error, repaired func(damage error)) (remaining error) {
	for c := new(ScrubCursor); ; {
		more, damage, err := s.ScrubNext(c, pace)
		if errors.Is(damage, ErrCorrupt) {
			remaining = cmp.Or(remaining, damage)
		} else if damage != nil {
			repaired(damage)
		}
		if !more {
			return cmp.Or(err, remaining)
		}
	}
}

// scrubFile verifies a data file and its copy, and restores what it can. It returns the damage that it has found in the
// file, and whether the file is intact now.
func (s *Store) scrubFile(d dataFile, pace uncached.Pace) (found error, intact bool, err error) {
	found, err = s.verifyOnDisk(d, pace)
	if err != nil || found != nil && !d.inUse() {
		return nil, false, err
	}
	if intact = found == nil; !intact {
		intact, err = s.restore(d, pace)
	}
	if intact {
		s.fs.renewCopy(d.path, d.parts, pace)
	} else if err != nil || !d.inUse() {
		return nil, false, err
	}
	return found, intact, nil
}

func (s *Store) scrubTable(number uint64, pace uncached.Pace) (damage, err error) {
	d := s.table(number)
	found, intact, err := s.scrubFile(d, pace)
	switch {
	case found == nil:
		return nil, err
	case intact:
		return restoredError(d), nil
	}
	return fmt.Errorf("store: %w: %s: %w; %s", ErrCorrupt, d.path, found, advice), nil
}

func (s *Store) scrubValueFile(f *valueFile, pace uncached.Pace) (damage, err error) {
	d := s.valueFile(f)
	found, intact, err := s.scrubFile(d, pace)
	switch {
	case found == nil:
		return nil, err
	case intact:
		f.damaged.Store(false)
		return restoredError(d), nil
	}
	if damage, err = s.checkLiveRecords(f, pace); damage == nil && err == nil {
		s.options.Logger.Warn("a value file is damaged, but no key is affected", "file", f.path, "error", found)
	}
	return damage, err
}

// verifyValueFile verifies all records of a value file, its footer and its dictionary.
func verifyValueFile(f *valueFile, file *uncached.File) error {
	for scanner := (&valueScanner{file: f, source: file}); !scanner.atEnd(); {
		if err := scanner.next(); err != nil {
			return err
		}
		if err := scanner.copyRecord(func([]byte) error { return nil }); err != nil {
			return err
		}
	}
	footer := make([]byte, f.footerSize)
	_, err := file.ReadAt(footer, int64(f.dataSize))
	if err == nil {
		_, err = decodeFooter(footer, f.number)
	}
	if err != nil {
		return f.corrupt(f.dataSize, err)
	}
	return verifyDictionary(f, file)
}

// verifyDictionary verifies the dictionary of a value file, if it has one.
func verifyDictionary(f *valueFile, file io.ReaderAt) error {
	if f.dictionarySize == 0 {
		return nil
	}
	b, offset := make([]byte, f.dictionarySize), f.dictionaryOffset()
	_, err := file.ReadAt(b, int64(offset))
	if _, isShared := sharedFrame(b, f.number); err == nil && !isShared {
		_, err = decodeDictionary(b, f.number)
	}
	if err != nil {
		return f.corrupt(offset, fmt.Errorf("the dictionary is unreadable: %w", err))
	}
	return nil
}

// checkLiveRecords verifies the records of a damaged value file that keys point to, on the disk, and returns the first
// damage among them. If a table is unreadable, the damage names both files, so that a repair examines both.
func (s *Store) checkLiveRecords(f *valueFile, pace uncached.Pace) (damage, err error) {
	check := func(pointer) error { return f.corrupt(0, fs.ErrNotExist) }
	file, err := uncached.Open(s.options.FS, f.path, pace)
	if err == nil {
		defer file.Close()
		check = newRecordCheck(f, file)
	} else if !isNotExist(err) {
		return nil, err
	}
	for from := []byte{kindKeys}; from != nil; {
		if s.values.current.Load().find(f.number) == nil { // the collector has replaced it
			return nil, nil
		}
		var pointers []pointer
		if pointers, from, err = s.pointersInto(f, from); errors.Is(err, ErrCorrupt) {
			return fmt.Errorf("%s is damaged, and its keys cannot be listed: %w", f.path, err), nil
		} else if err = cmp.Or(err, pace(0)); err != nil {
			return nil, err
		}
		for _, p := range pointers {
			if damage = check(p); file != nil && file.Err() != nil {
				return nil, file.Err()
			} else if damage != nil {
				return damage, nil
			}
		}
	}
	return nil, nil
}

// newRecordCheck returns a function that verifies a record of a value file, and the dictionary if the record needs it.
func newRecordCheck(f *valueFile, file io.ReaderAt) func(pointer) error {
	dictionaryDamage := verifyDictionary(f, file)
	var header [checksumSize + 1]byte
	buffer := make([]byte, valueBufferSize)
	return func(p pointer) error {
		checksum := crc32.New(castagnoli)
		_, err := file.ReadAt(header[:], int64(p.offset))
		if err == nil {
			_, err = io.CopyBuffer(checksum, io.NewSectionReader(file, int64(p.offset)+checksumSize, int64(p.recordSize)-checksumSize), buffer)
		}
		switch {
		case err != nil || checksum.Sum32() != binary.LittleEndian.Uint32(header[:]):
			return f.corrupt(p.offset, cmp.Or(err, errChecksum))
		case usesDictionary(header[checksumSize]):
			return dictionaryDamage
		}
		return nil
	}
}

// liveCheckStep is the number of keys that one call of pointersInto visits.
const liveCheckStep = 4096

// pointersInto returns the pointers into f of some keys from a stored key on, without their heads. next is the next key,
// or nil at the end.
func (s *Store) pointersInto(f *valueFile, from []byte) (pointers []pointer, next []byte, err error) {
	defer s.recovered("read", &err)
	r, err := s.newReader(nil, &pebble.IterOptions{LowerBound: from, UpperBound: []byte{kindKeys + 1}})
	if err != nil {
		return nil, nil, err
	}
	defer r.close(&err)
	for n, more := 0, r.it.First(); more; n, more = n+1, r.it.Next() {
		if n == liveCheckStep {
			return pointers, append(next, r.it.Key()...), nil
		}
		raw, err := r.rawValue()
		if err != nil {
			return nil, nil, err
		}
		if !isPointer(raw) {
			continue
		}
		at, err := r.files.locate(raw)
		if err != nil {
			return nil, nil, err
		}
		if at.head = nil; at.valueFile == f {
			pointers = append(pointers, at.pointer)
		}
	}
	return pointers, nil, nil
}
