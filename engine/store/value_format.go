package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/larder-db/larder/internal/varint"
)

// A value file is immutable. It holds records in the order of their stored keys, then a footer, and sometimes a dictionary
// (value_dictionary.go or shared_dictionary.go). Integers are uvarints, except for
// checksums, which are CRC-32C in 4 little-endian bytes.
//
//	record   checksum of the rest, codec(1), key length, payload length, stored key, payload
//	footer   for each sample: weight, record offset, key length, stored key; then the checksum, seeded with the file's number
//
// With some codecs, the stored key is part of the payload. A record depends on its file only through the dictionary, so garbage
// collection can copy most records unchanged. In the tables, a pointer replaces the value:
//
//	pointer  0xff, file number, record offset, record length, value length, the head of the value
//
// In a pointer with a stamp (stamps.go), 0x00 and the stamp precede the file number, which is never 0.
//
// The head in the pointer replaces that in the record, and the value length includes it (checkpoint_heads.go).
//
// A value that begins with 0xff always goes to a value file, so the first byte distinguishes pointers from inline values. No release
// has stored such a value inline.
const pointerTag = 0xff

// The codecs of payloads.
const (
	codecNone              = 0
	codecSnappy            = 1
	codecDictionary        = 2 // S2 with the file's private dictionary
	codecDictionaryHuffman = 3 // the same, followed by the file's Huffman code
	codecSharedEntry       = 4 // zstd with the file's shared dictionary
	codecSharedValue       = 5 // the same, without the key
)

func usesDictionary(codec byte) bool { return codec >= codecDictionary }

func usesPrivateDictionary(codec byte) bool {
	return codec == codecDictionary || codec == codecDictionaryHuffman
}

// hasKeyInPayload reports whether a codec compresses an entry (value_dictionary.go) instead of a value.
func hasKeyInPayload(codec byte) bool { return usesDictionary(codec) && codec != codecSharedValue }

const (
	checksumSize        = 4
	maxRecordHeaderSize = checksumSize + 1 + 2*binary.MaxVarintLen64
	valueFileExtension  = ".val"
)

// The head of a value is its first byte and, if that has the bit LongHead, the eight bytes after it. It is kept in the pointer, and can be
// read without access to the value file.
const (
	LongHead    = 1 << 6
	MaxHeadSize = 9
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	errPointer    = errors.New("malformed value pointer")
	errRecord     = errors.New("malformed record")
	errDictionary = errors.New("malformed dictionary")
	errChecksum   = errors.New("checksum mismatch")
	errOtherKey   = errors.New("the record belongs to another key")
)

// IsDataFile reports whether a file of a store is a table or a value file. A failure to write one is harmless: the store stays as it was.
func IsDataFile(name string) bool {
	extension := filepath.Ext(name)
	return extension == ".sst" || extension == valueFileExtension
}

func valueFileName(number uint64) string { return fmt.Sprintf("%06d%s", number, valueFileExtension) }

func parseValueFileName(name string) (number uint64, ok bool) {
	digits, ok := strings.CutSuffix(name, valueFileExtension)
	if !ok {
		return 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 63)
	return number, err == nil && name == valueFileName(number)
}

func headOf(value []byte) []byte {
	size := 1
	if len(value) > 0 && value[0]&LongHead != 0 {
		size = MaxHeadSize
	}
	return value[:min(size, len(value))]
}

// withHead returns value with another head, in the memory of buffer, which may be that of value.
func withHead(buffer, head, value []byte) []byte {
	body := value[len(headOf(value)):]
	buffer = resize(buffer, uint64(len(head)+len(body)))
	copy(buffer[len(head):], body)
	copy(buffer, head)
	return buffer
}

// pointer locates a value in a value file.
type pointer struct {
	file       uint64
	offset     uint64
	recordSize uint64
	valueSize  uint64
	stamp      uint64 // 0 if it is the number of the file
	head       []byte
}

func isPointer(raw []byte) bool { return len(raw) > 0 && raw[0] == pointerTag }

func appendPointer(b []byte, p pointer) []byte {
	b = append(b, pointerTag)
	if p.stamp != 0 {
		b = varint.Append(b, 0, p.stamp)
	}
	b = varint.Append(b, p.file, p.offset, p.recordSize, p.valueSize)
	return append(b, p.head...)
}

// decodePointer returns a pointer whose head aliases raw.
func decodePointer(raw []byte) (p pointer, err error) {
	fields := raw[1:]
	if len(fields) > 0 && fields[0] == 0 {
		fields, _ = readUvarints(fields[1:], &p.stamp) // after an error, no fields are left
	}
	head, ok := readUvarints(fields, &p.file, &p.offset, &p.recordSize, &p.valueSize)
	if !ok || len(head) > MaxHeadSize || uint64(len(head)) > p.valueSize {
		return pointer{}, errPointer
	}
	p.head = head
	return p, nil
}

// recordHeader is the part of a record before its key.
type recordHeader struct {
	checksum    uint32
	codec       byte
	size        uint64 // of the header itself
	keySize     uint64
	payloadSize uint64
}

// payloadOffset returns the size of the record up to its payload.
func (h recordHeader) payloadOffset() uint64 {
	if hasKeyInPayload(h.codec) {
		return h.size
	}
	return h.size + h.keySize
}

func (h recordHeader) recordSize() uint64 { return h.payloadOffset() + h.payloadSize }

// appendRecordStart appends everything of a record but its payload.
func appendRecordStart(b []byte, codec byte, stored, payload []byte) []byte {
	start := len(b)
	b = varint.Append(append(b, 0, 0, 0, 0, codec), uint64(len(stored)), uint64(len(payload)))
	if !hasKeyInPayload(codec) {
		b = append(b, stored...)
	}
	checksum := crc32.Update(crc32.Checksum(b[start+checksumSize:], castagnoli), castagnoli, payload)
	binary.LittleEndian.PutUint32(b[start:], checksum)
	return b
}

// decodeRecordHeader decodes the header at the start of b, of a record that has at most maxSize bytes.
func decodeRecordHeader(b []byte, maxSize uint64) (h recordHeader, err error) {
	if len(b) <= checksumSize {
		return h, errRecord
	}
	h.checksum, h.codec = binary.LittleEndian.Uint32(b), b[checksumSize]
	rest, ok := readUvarints(b[checksumSize+1:], &h.keySize, &h.payloadSize)
	h.size = uint64(len(b) - len(rest))
	maxPartSize := maxSize
	if hasKeyInPayload(h.codec) {
		maxPartSize = maxDictionaryEntry
	}
	if !ok || h.codec > codecSharedValue || h.keySize > maxPartSize || h.payloadSize > maxPartSize || h.recordSize() > maxSize {
		return recordHeader{}, errRecord
	}
	return h, nil
}

// sample is a record that stands for weight equal shares of its file's bytes.
type sample struct {
	weight uint64
	offset uint64
	stored []byte
}

func appendFooter(b []byte, number uint64, samples []sample) []byte {
	start := len(b)
	for _, s := range samples {
		b = append(varint.Append(b, s.weight, s.offset, uint64(len(s.stored))), s.stored...)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Update(uint32(number), castagnoli, b[start:]))
}

// decodeFooter returns samples whose keys alias b.
func decodeFooter(b []byte, number uint64) (samples []sample, err error) {
	end := len(b) - checksumSize
	if end < 0 || binary.LittleEndian.Uint32(b[end:]) != crc32.Update(uint32(number), castagnoli, b[:end]) {
		return nil, errChecksum
	}
	for b = b[:end]; len(b) > 0; {
		var s sample
		var keySize uint64
		rest, ok := readUvarints(b, &s.weight, &s.offset, &keySize)
		if !ok || keySize > uint64(len(rest)) {
			return nil, errRecord
		}
		s.stored, b = rest[:keySize], rest[keySize:]
		samples = append(samples, s)
	}
	return samples, nil
}

func readUvarints(b []byte, fields ...*uint64) (rest []byte, ok bool) {
	for _, field := range fields {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return nil, false
		}
		*field, b = v, b[n:]
	}
	return b, true
}
