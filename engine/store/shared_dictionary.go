package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/zstd"
	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/internal/sys/cpus"
	"github.com/larder-db/larder/internal/varint"
)

// A shared dictionary is a zstd dictionary that a store has trained on a sample of its values. Many value files use the same
// one, and memory holds it once. Each of these files still contains it, in the place of a private dictionary
// (value_dictionary.go), so no file depends on another:
//
//	dictionary   checksum of the rest, seeded with the file's number; sharedDictionaryTag; the dictionary in a zstd frame
//	payload      length of the uncompressed data; its zstd blocks, without a frame header
//
// With codecSharedValue that data is the value. With codecSharedEntry it is an entry, and the key's slot and hash precede
// the payload, as with a private dictionary.
//
// The ID of a dictionary is the hash of its frame. The meta record has the ID of each file.

// sharedDictionaryTag is the uvarint of a length that no Huffman table of a private dictionary has.
const sharedDictionaryTag = "\xff\x7f"

// The values of valueFile.dictionaryID that are no IDs.
const (
	notShared      = 0 // the file was written without a shared dictionary
	nothingToShare = 1 // it was written with one, which no record has used
)

const (
	maxSharedDictionarySize = 64 << 10
	// maxBlockDecoders limits the concurrent reads that decode with one dictionary. Each needs buffers, which the dictionary keeps.
	maxBlockDecoders = 4

	zstdWindowLog    = 18 // covers the dictionary and a whole block
	zstdDictionaryID = 1  // in the omitted frame header; each decoder has only one dictionary
	// zstdSlack is the spare capacity of the output with which the decoder can use its fastest loop.
	zstdSlack = 64
)

// zstdDecoder and zstdEncoder are the parts of zstd's types that the store keeps. Package kv explains why they are interfaces.
type (
	zstdDecoder interface {
		DecodeAll(frame, dst []byte) ([]byte, error)
	}
	zstdEncoder interface {
		EncodeAll(data, dst []byte) []byte
	}
)

// sharedDictionary decodes the records of the value files that have its ID. It is safe for concurrent use.
type sharedDictionary struct {
	id      uint64
	frame   []byte
	decoder zstdDecoder

	// Guarded by sharedDictionaries.mu.
	epoch   uint64 // in which its sample was taken; 0 if it was read from a file
	writers int    // that have files with it which are not committed yet
}

func blockDecoders() int { return min(cpus.Count(), maxBlockDecoders) }

// sharedDictionaryMemory returns about the heap size of a loaded dictionary, once all of its decoders have been used.
func sharedDictionaryMemory() int64 {
	const dictionary, blockDecoder = 112 << 10, 160 << 10
	return dictionary + int64(blockDecoders())*blockDecoder
}

func dictionaryIDOf(frame []byte) uint64 { return max(xxh3.Hash(frame), nothingToShare+1) }

func newZstdDecoder(options ...zstd.DOption) (*zstd.Decoder, error) {
	return zstd.NewReader(nil, append(options, zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxMemory(maxCompressedValue))...)
}

func newZstdEncoder(options ...zstd.EOption) (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, append(options,
		zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithWindowSize(1<<zstdWindowLog),
		zstd.WithAllLitEntropyCompression(true), // for values without matches, such as encoded binary data
		zstd.WithEncoderCRC(false),
		zstd.WithEncoderConcurrency(1),
		zstd.WithLowerEncoderMem(true),
	)...)
}

// packDictionary returns the frame of a zstd dictionary.
func packDictionary(dictionary []byte) ([]byte, error) {
	encoder, err := newZstdEncoder()
	if err != nil {
		return nil, err
	}
	return bytes.Clone(encoder.EncodeAll(dictionary, nil)), nil
}

// unpackDictionary is the inverse of packDictionary.
func unpackDictionary(frame []byte) ([]byte, error) {
	decoder, err := newZstdDecoder(zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()
	return decoder.DecodeAll(frame, nil)
}

// newSharedDictionary loads the dictionary in a frame, which it keeps.
func newSharedDictionary(frame []byte) (*sharedDictionary, error) {
	dictionary, err := unpackDictionary(frame)
	if err != nil {
		return nil, errors.Join(errDictionary, err)
	}
	decoder, err := newZstdDecoder(zstd.WithDecoderDicts(dictionary), zstd.WithDecoderConcurrency(blockDecoders()))
	if err != nil {
		return nil, errors.Join(errDictionary, err)
	}
	return &sharedDictionary{id: dictionaryIDOf(frame), frame: frame, decoder: decoder}, nil
}

// marshal returns the dictionary as it is stored in the file with the given number.
func (d *sharedDictionary) marshal(number uint64) []byte {
	b := slices.Concat(make([]byte, checksumSize), []byte(sharedDictionaryTag), d.frame)
	binary.LittleEndian.PutUint32(b, crc32.Update(uint32(number), castagnoli, b[checksumSize:]))
	return b
}

// sharedFrame returns the frame in the result of marshal. ok is false unless b is an intact shared dictionary.
func sharedFrame(b []byte, number uint64) (frame []byte, ok bool) {
	if len(b) < checksumSize || binary.LittleEndian.Uint32(b) != crc32.Update(uint32(number), castagnoli, b[checksumSize:]) {
		return nil, false
	}
	return bytes.CutPrefix(b[checksumSize:], []byte(sharedDictionaryTag))
}

// appendFrameHeader appends the header of a zstd frame that has size bytes of content.
func appendFrameHeader(b []byte, size uint64) []byte {
	const magic, descriptor = 0xfd2fb528, 2<<6 | 1 // the size has four bytes, and the dictionary's ID one
	b = append(binary.LittleEndian.AppendUint32(b, magic), descriptor, (zstdWindowLog-10)<<3, zstdDictionaryID)
	return binary.LittleEndian.AppendUint32(b, uint32(size))
}

// decompress decodes a payload of up to maxSize bytes into b.value, after offset bytes that it leaves undefined.
func (d *sharedDictionary) decompress(payload []byte, offset, maxSize uint64, b *readBuffers) error {
	var size uint64
	blocks, ok := readUvarints(payload, &size)
	if !ok || size > maxSize {
		return errRecord
	}
	b.symbols = append(appendFrameHeader(b.symbols[:0], size), blocks...)
	b.value = resize(b.value, offset+size+zstdSlack)[:offset+size]
	data, err := d.decoder.DecodeAll(b.symbols, b.value[offset:offset])
	if err != nil || uint64(len(data)) != size {
		return errors.Join(errRecord, err)
	}
	copy(b.value[offset:], data) // free unless the decoder has moved its output
	return nil
}

// decodeValue returns the value in a payload of codecSharedValue, in b.value.
func (d *sharedDictionary) decodeValue(payload []byte, b *readBuffers) ([]byte, error) {
	err := d.decompress(payload, 0, maxCompressedValue, b)
	return b.value, err
}

// decodeEntry returns the key and the value in a payload of codecSharedEntry, concatenated in b.value.
func (d *sharedDictionary) decodeEntry(payload []byte, b *readBuffers) ([]byte, error) {
	if len(payload) <= randomSize {
		return nil, errRecord
	}
	if err := d.decompress(payload[randomSize:], randomSize, maxDictionaryEntry, b); err != nil {
		return nil, err
	}
	if len(b.value) < randomEnd {
		return nil, errRecord
	}
	return completeEntry(b.value, payload[:randomSize]), nil
}

// sharedEncoder compresses records with a shared dictionary. It takes about 1 MiB.
type sharedEncoder struct {
	dictionary *sharedDictionary
	encoder    zstdEncoder

	entry, frame, payload []byte
}

func newSharedEncoder(d *sharedDictionary) (*sharedEncoder, error) {
	dictionary, err := unpackDictionary(d.frame)
	if err != nil {
		return nil, err
	}
	encoder, err := newZstdEncoder(zstd.WithEncoderDict(dictionary))
	return &sharedEncoder{dictionary: d, encoder: encoder}, err
}

// encode returns the payload for a key and its value, unless that saves too little. The value must not exceed maxCompressedValue.
func (e *sharedEncoder) encode(stored, value []byte) (codec byte, payload []byte, ok bool) {
	codec, data, payload := codecSharedValue, value, e.payload[:0]
	if len(stored)+len(value) <= maxDictionaryEntry {
		e.entry = appendEntry(e.entry[:0], stored, value)
		codec, data, payload = codecSharedEntry, e.entry, append(payload, stored[randomStart:randomEnd]...)
	}
	e.frame = e.encoder.EncodeAll(data, e.frame[:0])
	var header zstd.Header
	if header.Decode(e.frame) != nil || !savesEnough(len(e.frame)-header.HeaderSize, len(data)) {
		return 0, nil, false
	}
	e.payload = append(varint.Append(payload, uint64(len(data))), e.frame[header.HeaderSize:]...)
	return codec, e.payload, true
}
