package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
)

// maxPooledBuffer is the largest buffer that is kept for later reads, in bytes.
const maxPooledBuffer = 128 << 10

// readBuffers are the memory of one reader. A value that was read into them is valid until the next read.
type readBuffers struct {
	stored  []byte // the key of a lookup
	record  []byte
	value   []byte            // decompressed
	symbols []byte            // the output of a Huffman decoder, or a zstd frame
	head    [MaxHeadSize]byte // of the pointer whose read is being completed
}

var readBufferPool = sync.Pool{New: func() any { return new(readBuffers) }}

func newReadBuffers() *readBuffers { return readBufferPool.Get().(*readBuffers) }

func (b *readBuffers) oversized() bool {
	return max(cap(b.stored), cap(b.record), cap(b.value), cap(b.symbols)) > maxPooledBuffer
}

func (b *readBuffers) recycle() {
	if !b.oversized() {
		readBufferPool.Put(b)
	}
}

func resize(b []byte, size uint64) []byte { return slices.Grow(b[:0], int(size))[:size] }

// location is a pointer together with its file.
type location struct {
	pointer
	valueFile *valueFile
}

// unknownSize is the valueSize of a location that comes from the location cache.
const unknownSize = math.MaxUint64

// locateCached returns the location of a key's value if the location cache has one. The record there may be that of another key.
func (set *fileSet) locateCached(p Position) (at location, ok bool) {
	e := set.store.locations.get(p)
	if e.free() || set.uncommitted {
		return at, false
	}
	at.pointer = pointer{file: uint64(e.file), offset: uint64(e.offset), recordSize: e.recordSize(), valueSize: unknownSize}
	at.valueFile = set.find(at.file)
	return at, at.valueFile != nil
}

// locate decodes a pointer and checks it against the set.
func (set *fileSet) locate(raw []byte) (location, error) {
	s := set.store
	p, err := decodePointer(raw)
	if err != nil {
		return location{}, fmt.Errorf("store: read: %w: %s: %w; %s", ErrCorrupt, s.options.Dir, err, advice)
	}
	f := set.find(p.file)
	if f == nil {
		return location{}, fmt.Errorf("store: read: %w: %s is missing; %s",
			ErrCorrupt, s.options.FS.PathJoin(s.options.Dir, valueFileName(p.file)), advice)
	}
	if p.offset > f.dataSize || p.recordSize > f.dataSize-p.offset {
		return location{}, f.corrupt(p.offset, errPointer)
	}
	return location{p, f}, nil
}

// rawValue returns the inline value or the pointer at the iterator's position.
func (r reader) rawValue() ([]byte, error) {
	raw, err := r.it.ValueAndErr()
	return raw, r.files.store.explain("read", err)
}

// value returns the value at the iterator's position.
func (r reader) value(b *readBuffers) ([]byte, error) {
	raw, err := r.rawValue()
	if err != nil || !isPointer(raw) {
		return raw, err
	}
	at, err := r.files.locate(raw)
	if err != nil {
		return nil, err
	}
	return r.files.store.readValue(at, r.it.Key(), b)
}

// Head describes a value without its contents.
type Head struct {
	Bytes []byte // the start of the value: at least its head (see LongHead), and all of it if the value is inline
	Size  int    // of the whole value
	File  uint64 // the number of the value file; 0 if the value is inline
	Stamp uint64 // rises with the time of the last write of the value or its head (stamps.go); 0 if the value is inline
}

// Complete reports whether Bytes is the whole value.
func (h Head) Complete() bool { return len(h.Bytes) == h.Size }

// head returns the head of the value at the iterator's position.
func (r reader) head() (Head, error) {
	raw, err := r.rawValue()
	if err != nil {
		return Head{}, err
	}
	return r.files.headOf(raw)
}

// headOf returns the head of an inline value or a pointer.
func (set *fileSet) headOf(raw []byte) (Head, error) {
	if !isPointer(raw) {
		return Head{Bytes: raw, Size: len(raw)}, nil
	}
	at, err := set.locate(raw)
	return Head{at.head, int(at.valueSize), at.file, at.effectiveStamp()}, err
}

// readValue reads the value of a stored key from its file.
func (s *Store) readValue(at location, stored []byte, b *readBuffers) ([]byte, error) {
	b.record = resize(b.record, at.recordSize)
	if err := s.readAt(at.valueFile, b.record, at.offset); err != nil {
		return nil, err
	}
	return s.decodeRecord(at, b.record, stored, b)
}

func (s *Store) openHandle(f *valueFile) (*handle, error) {
	h, err := s.values.handles.open(s.fs, f, bufferedAccess)
	switch {
	case isNotExist(err):
		return nil, fmt.Errorf("store: read: %w: %s is missing; %s", ErrCorrupt, f.path, advice)
	case err != nil:
		return nil, fmt.Errorf("store: read %s: %w", f.path, err)
	}
	return h, nil
}

// readAt fills p from a value file.
func (s *Store) readAt(f *valueFile, p []byte, offset uint64) error {
	h, err := s.openHandle(f)
	if err != nil {
		return err
	}
	defer h.release()
	n, err := h.file.ReadAt(p, int64(offset))
	switch {
	case n == len(p):
		return nil
	case err == nil || errors.Is(err, io.EOF):
		return f.corrupt(offset, io.ErrUnexpectedEOF)
	}
	return fmt.Errorf("store: read %s: %w", f.path, err)
}

// openRecord verifies the record at an offset of f, and returns its stored key and its payload. If the key is part of the
// payload, that has been decoded into b, and codec is codecNone.
func (s *Store) openRecord(f *valueFile, offset uint64, record []byte, b *readBuffers) (stored, payload []byte, codec byte, err error) {
	if len(record) < checksumSize || binary.LittleEndian.Uint32(record) != crc32.Checksum(record[checksumSize:], castagnoli) {
		return nil, nil, 0, f.corrupt(offset, errChecksum)
	}
	h, err := decodeRecordHeader(record, uint64(len(record)))
	if err != nil || h.recordSize() != uint64(len(record)) {
		return nil, nil, 0, f.corrupt(offset, errRecord)
	}
	if !hasKeyInPayload(h.codec) {
		return record[h.size:h.payloadOffset()], record[h.payloadOffset():], h.codec, nil
	}
	entry, err := s.decodeWithDictionary(f, offset, h.codec, record[h.size:], b)
	if err != nil {
		return nil, nil, 0, err
	}
	if uint64(len(entry)) < h.keySize {
		return nil, nil, 0, f.corrupt(offset, errRecord)
	}
	return entry[:h.keySize], entry[h.keySize:], codecNone, nil
}

// decodeWithDictionary decodes the payload of the record at an offset of f into b.value.
func (s *Store) decodeWithDictionary(f *valueFile, offset uint64, codec byte, payload []byte, b *readBuffers) (data []byte, err error) {
	var private *dictionary
	var shared *sharedDictionary
	if usesPrivateDictionary(codec) {
		private, err = s.loadDictionary(f)
	} else {
		shared, err = s.loadSharedDictionary(f)
	}
	switch {
	case err != nil:
		return nil, err
	case codec == codecSharedEntry:
		data, err = shared.decodeEntry(payload, b)
	case codec == codecSharedValue:
		data, err = shared.decodeValue(payload, b)
	default:
		data, err = private.decode(codec, payload, b)
	}
	if err != nil {
		return nil, f.corrupt(offset, err)
	}
	return data, nil
}

// decodeRecord verifies the record of a stored key, and returns its value, which aliases record or b.
func (s *Store) decodeRecord(at location, record, stored []byte, b *readBuffers) ([]byte, error) {
	value, err := s.decodePayload(at, record, stored, b)
	if err != nil {
		return nil, err
	}
	return at.applyHead(value, b)
}

// hasOtherHead reports whether the pointer replaces the head of the value in its record.
func (at *location) hasOtherHead(value []byte) bool {
	return at.valueSize != unknownSize && !bytes.Equal(at.head, headOf(value))
}

// applyHead gives the value of a record the pointer's head, and verifies its length.
func (at *location) applyHead(value []byte, b *readBuffers) ([]byte, error) {
	if at.hasOtherHead(value) {
		b.value = withHead(b.value, at.head, value)
		value = b.value
	}
	if at.valueSize != unknownSize && uint64(len(value)) != at.valueSize {
		return nil, at.valueFile.corrupt(at.offset, errRecord)
	}
	return value, nil
}

// decodePayload is decodeRecord for the value as it was written.
func (s *Store) decodePayload(at location, record, stored []byte, b *readBuffers) (value []byte, err error) {
	key, value, codec, err := s.openRecord(at.valueFile, at.offset, record, b)
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(key, stored) {
		return nil, at.valueFile.corrupt(at.offset, errOtherKey)
	}
	if codec == codecSharedValue {
		return s.decodeWithDictionary(at.valueFile, at.offset, codec, value, b)
	}
	if codec == codecSnappy {
		if size, err := s2.DecodedLen(value); err != nil || size > maxCompressedValue {
			return nil, at.valueFile.corrupt(at.offset, errRecord)
		}
		if b.value, err = s2.Decode(b.value[:cap(b.value)], value); err != nil {
			return nil, at.valueFile.corrupt(at.offset, err)
		}
		value = b.value
	}
	return value, nil
}
