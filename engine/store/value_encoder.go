package store

import (
	"fmt"

	"github.com/klauspost/compress/s2"
)

const (
	// maxCompressedValue is the size of the largest value that is compressed. Compression needs a second copy in memory.
	maxCompressedValue = 4 << 20

	// After maxCompressionFailures consecutive values that did not shrink, Snappy is tried on only one small value in
	// compressionProbeInterval, until one does. The same holds for zstd and all values after maxSharedFailures.
	maxCompressionFailures   = 256
	maxSharedFailures        = 64
	compressionProbeInterval = 8
)

// valueEncoder compresses the records of one value file after another. A file has either a shared dictionary, or a
// private one for its small values. The other values get Snappy.
type valueEncoder struct {
	private    dictionaryEncoder
	shared     *sharedEncoder // nil unless the file is written with a shared dictionary
	usesShared bool           // a record of the file depends on that

	incompressible int // values since the last one that Snappy has shrunk
	sharedFailures int // the same for the shared dictionary
	compressed     []byte
}

// beginFile prepares for the records of a new file. Without a shared dictionary, it may get a private one of the given size.
func (e *valueEncoder) beginFile(shared *sharedDictionary, privateSize int) (err error) {
	e.private.reset(privateSize)
	e.usesShared = false
	if shared == nil {
		e.shared = nil
	} else if shared != e.sharedDictionary() {
		if e.shared, err = newSharedEncoder(shared); err != nil {
			return fmt.Errorf("store: prepare a dictionary: %w", err)
		}
	}
	return nil
}

// sharedDictionary returns the argument of beginFile.
func (e *valueEncoder) sharedDictionary() *sharedDictionary {
	if e.shared == nil {
		return nil
	}
	return e.shared.dictionary
}

// finishFile returns the dictionary as it is stored in the file with the given number, or nil if no record needs one. It
// also returns the file's dictionaryID.
func (e *valueEncoder) finishFile(number uint64) (dictionary []byte, id uint64) {
	switch d := e.sharedDictionary(); {
	case d == nil:
		return e.private.marshal(number), notShared
	case e.usesShared:
		return d.marshal(number), d.id
	}
	return nil, nothingToShare
}

// accepts reports whether the private dictionary has a use for the next entry, which has the given size. It is called once per entry.
func (e *valueEncoder) accepts(size uint64) bool { return e.shared == nil && e.private.accepts(size) }

// adopts reports whether a record of another file is copied unchanged, and if so notes its use of the shared dictionary.
// Otherwise its value must be encoded again.
func (e *valueEncoder) adopts(from *valueFile, codec byte, valueSize uint64) bool {
	d := e.sharedDictionary()
	switch {
	case d != nil && from.dictionaryID == d.id:
		e.usesShared = e.usesShared || usesDictionary(codec)
		return true
	case usesDictionary(codec):
		return false
	}
	return d == nil || valueSize > maxCompressedValue || from.dictionaryID == nothingToShare
}

// encode returns the codec and the payload of a record, which is valid until the next call. accepted is the result of accepts.
func (e *valueEncoder) encode(stored, value []byte, accepted bool) (codec byte, payload []byte) {
	if e.shared != nil {
		return e.encodeShared(stored, value)
	}
	if !accepted {
		return e.compress(value)
	}
	if codec, payload, ok := e.private.encode(stored, value); ok {
		return codec, payload
	}
	codec, payload = e.compress(value)
	e.private.train(stored, value, len(payload))
	return codec, payload
}

func (e *valueEncoder) encodeShared(stored, value []byte) (codec byte, payload []byte) {
	e.sharedFailures++
	skip := e.sharedFailures > maxSharedFailures && e.sharedFailures%compressionProbeInterval != 0
	if skip || len(value) > maxCompressedValue {
		return e.compress(value)
	}
	codec, payload, ok := e.shared.encode(stored, value)
	if !ok {
		return codecNone, value
	}
	e.usesShared, e.sharedFailures = true, 0
	return codec, payload
}

// compress compresses a value on its own, if that saves an eighth of it.
func (e *valueEncoder) compress(value []byte) (codec byte, payload []byte) {
	e.incompressible++
	skip := len(value) <= maxDictionaryEntry && e.incompressible > maxCompressionFailures && e.incompressible%compressionProbeInterval != 0
	if skip || len(value) > maxCompressedValue {
		return codecNone, value
	}
	e.compressed = s2.EncodeSnappy(e.compressed[:cap(e.compressed)], value)
	if !savesEnough(len(e.compressed), len(value)) {
		return codecNone, value
	}
	e.incompressible = 0
	return codecSnappy, e.compressed
}
