package store

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/klauspost/compress/huff0"
	"github.com/klauspost/compress/s2"

	"github.com/larder-db/larder/internal/varint"
)

// Small values have little redundancy of their own, but often resemble each other. A value file without a shared dictionary
// (shared_dictionary.go) may therefore have a private one, which is smaller and quicker: the
// keys and values of some of its first records, and a Huffman table. Later records are compressed against it one by one, so a read
// still fetches a single record. The dictionary follows the footer:
//
//	dictionary   checksum of the rest, seeded with the file's number; length of the Huffman table; the table; the content, in Snappy
//
// The payload of such a record is the part of the stored key that has its slot and hash, followed by the compressed entry. An entry is
// the rest of the stored key, and the value.
//
// A private dictionary has data of its own file only. Rewriting a file therefore leaves no trace of its dead records.

const (
	maxDictionarySize = 8 << 10
	// maxDictionaryEntry is the largest key with its value that is compressed against a dictionary. Larger ones gain little.
	maxDictionaryEntry = 2 << 10
	// dictionaryMemory is about the heap size of a loaded dictionary with its decoding table.
	dictionaryMemory = maxDictionarySize + 7<<10

	// trainingPause is the number of entries that are skipped after a dictionary has proved useless.
	trainingPause = 8192
	// After maxDictionaryFailures consecutive entries that do not shrink, dictionaryPause entries are skipped.
	maxDictionaryFailures = 16
	dictionaryPause       = 512

	// If matches save less than 1/minMatchDivisor on trial, as in encoded binary data, entries get only the Huffman code. One in
	// matchProbeInterval is still searched for matches.
	minMatchDivisor    = 32
	matchProbeInterval = 64
)

// Bytes randomStart to randomEnd of a stored key are its slot and its hash, which do not compress.
const (
	randomStart = slotSize - 2
	randomEnd   = positionSize
	randomSize  = randomEnd - randomStart
)

func appendEntry(b, stored, value []byte) []byte {
	return append(append(append(b, stored[:randomStart]...), stored[randomEnd:]...), value...)
}

// completeEntry turns an entry that follows randomSize unused bytes in b into the stored key and the value, in place.
func completeEntry(b, random []byte) []byte {
	copy(b, b[randomSize:randomEnd])
	copy(b[randomStart:], random)
	return b
}

// privateDictionarySize returns the size of the content of new private dictionaries.
func (s *Store) privateDictionarySize() int {
	return int(min(max(s.options.ValueFileSize/256, s2.MinDictSize), maxDictionarySize))
}

// savesEnough reports whether a compressed size is at least an eighth below the original one.
func savesEnough(compressed, original int) bool { return compressed <= original-original/8 }

// dictionaryEncoder trains and applies the dictionary of the file that is being written. It collects entries as content, and then
// compresses some more on trial. If they shrink, their output determines the Huffman table, and the encoder becomes active.
type dictionaryEncoder struct {
	size    int // of the content
	content []byte
	dict    *s2.Dict // nil while content is being collected

	trialOutput               []byte
	trialBytes, trialBaseline int // of the entries on trial: uncompressed, and as stored without the dictionary

	active   bool
	used     bool           // a record depends on the dictionary
	huffman  *huff0.Scratch // nil if there is no table
	table    []byte
	failures int
	skip     int // entries to be ignored

	skipsMatches bool
	unmatched    int // entries since skipsMatches was set

	probedBytes, probedOutput int // of the probes among those: before and after compression

	entry, output, payload []byte
}

// reset starts a new dictionary, and keeps the buffers.
func (e *dictionaryEncoder) reset(size int) {
	*e = dictionaryEncoder{size: size, content: e.content[:0], trialOutput: e.trialOutput[:0], entry: e.entry, output: e.output, payload: e.payload}
}

// accepts reports whether the encoder has a use for the next entry, which has the given size. It is called once per entry.
func (e *dictionaryEncoder) accepts(size uint64) bool {
	if size > maxDictionaryEntry {
		return false
	}
	e.skip = max(e.skip-1, -1)
	return e.skip < 0
}

func (e *dictionaryEncoder) compressEntry(stored, value []byte) []byte {
	e.entry = appendEntry(e.entry[:0], stored, value)
	//lint:ignore SA1019 S2 is part of the format of value files
	e.output = e.dict.Encode(e.output[:cap(e.output)], e.entry)
	return e.output
}

// matchEntry is compressEntry, without the search for matches while that finds too few. It takes most of the CPU time.
func (e *dictionaryEncoder) matchEntry(stored, value []byte) []byte {
	if !e.skipsMatches {
		return e.compressEntry(stored, value)
	}
	if e.unmatched++; e.unmatched%matchProbeInterval == 0 {
		output := e.compressEntry(stored, value)
		e.probedBytes, e.probedOutput = e.probedBytes+len(e.entry), e.probedOutput+len(output)
		e.skipsMatches = e.probedBytes < e.size || !savesEnough(e.probedOutput, e.probedBytes)
		return output
	}
	e.entry = appendEntry(e.entry[:0], stored, value)
	e.output = appendLiteralBlock(e.output[:0], e.entry)
	return e.output
}

// appendLiteralBlock appends an S2 block that consists of one literal, which must have 1 to 65 536 bytes.
func appendLiteralBlock(b, literal []byte) []byte {
	const tagOfTwoByteLength = 61 << 2
	b = append(varint.Append(b, uint64(len(literal))), tagOfTwoByteLength)
	return append(binary.LittleEndian.AppendUint16(b, uint16(len(literal)-1)), literal...)
}

// encode returns the payload for a key and its value, unless the encoder is not active or saves too little.
func (e *dictionaryEncoder) encode(stored, value []byte) (codec byte, payload []byte, ok bool) {
	if !e.active {
		return 0, nil, false
	}
	codec, payload = codecDictionary, e.matchEntry(stored, value)
	if e.huffman != nil {
		if coded, _, err := huff0.Compress1X(payload, e.huffman); err == nil { // it fails if the payload does not shrink
			codec, payload = codecDictionaryHuffman, coded
		}
	}
	if savesEnough(len(payload), len(e.entry)) {
		e.used, e.failures = true, 0
		e.payload = append(append(e.payload[:0], stored[randomStart:randomEnd]...), payload...)
		return codec, e.payload, true
	}
	if e.failures++; e.failures == maxDictionaryFailures {
		e.failures, e.skip = 0, dictionaryPause
	}
	return 0, nil, false
}

// train learns from an entry whose value is stored without the dictionary, in payloadSize bytes.
func (e *dictionaryEncoder) train(stored, value []byte, payloadSize int) {
	switch {
	case e.active:
	case e.dict == nil:
		if e.content = appendEntry(e.content, stored, value); len(e.content) >= e.size {
			e.content = e.content[:e.size]
			e.dict = s2.MakeDict(e.content, nil)
		}
	default:
		e.trialOutput = append(e.trialOutput, e.compressEntry(stored, value)...)
		e.trialBaseline += len(stored) - randomSize + payloadSize
		if e.trialBytes += len(e.entry); e.trialBytes >= e.size {
			e.finishTrial()
		}
	}
}

// finishTrial activates the encoder, or starts over after a pause.
func (e *dictionaryEncoder) finishTrial() {
	const weight = 4 // of the trial's bytes, over those that are added so that every byte gets a code
	size, sample := len(e.trialOutput), slices.Repeat(e.trialOutput, weight)
	for symbol := range 256 {
		sample = append(sample, byte(symbol))
	}
	huffman := new(huff0.Scratch)
	if _, _, err := huff0.Compress1X(sample, huffman); err == nil {
		size = min(size, len(huffman.OutData)/weight)
		huffman.Reuse = huff0.ReusePolicyMust
		e.huffman, e.table = huffman, slices.Clone(huffman.OutTable)
	}
	e.skipsMatches = len(e.trialOutput) > e.trialBytes-e.trialBytes/minMatchDivisor
	if e.active = savesEnough(size, e.trialBaseline); !e.active {
		e.reset(e.size)
		e.skip = trainingPause
	}
}

// marshal returns the dictionary as it is stored in the file with the given number, or nil if no record needs it.
func (e *dictionaryEncoder) marshal(number uint64) []byte {
	if !e.used {
		return nil
	}
	return marshalDictionary(number, e.table, e.content)
}

func marshalDictionary(number uint64, table, content []byte) []byte {
	b := append(varint.Append(make([]byte, checksumSize), uint64(len(table))), table...)
	b = append(b, s2.EncodeSnappy(nil, content)...)
	binary.LittleEndian.PutUint32(b, crc32.Update(uint32(number), castagnoli, b[checksumSize:]))
	return b
}

// dictionary decodes the records of one value file. It is safe for concurrent use.
type dictionary struct {
	dict    *s2.Dict
	huffman *huff0.Decoder // nil if there is no table

	table, content []byte // from which a damaged dictionary is rewritten; dict shares content
}

func decodeDictionary(b []byte, number uint64) (*dictionary, error) {
	if len(b) < checksumSize || binary.LittleEndian.Uint32(b) != crc32.Update(uint32(number), castagnoli, b[checksumSize:]) {
		return nil, errChecksum
	}
	var tableSize uint64
	b, ok := readUvarints(b[checksumSize:], &tableSize)
	if !ok || tableSize > uint64(len(b)) {
		return nil, errDictionary
	}
	d := &dictionary{table: slices.Clone(b[:tableSize])}
	if tableSize > 0 {
		table, _, err := huff0.ReadTable(b[:tableSize], nil)
		if err != nil {
			return nil, errDictionary
		}
		d.huffman = table.Decoder()
	}
	size, err := s2.DecodedLen(b[tableSize:])
	if err != nil || size > s2.MaxDictSize {
		return nil, errDictionary
	}
	content, err := s2.Decode(make([]byte, size, size+16), b[tableSize:]) // MakeDict copies content that has less spare capacity
	if d.dict = s2.MakeDict(content, nil); err != nil || d.dict == nil {
		return nil, errDictionary
	}
	d.content = content
	return d, nil
}

// decode returns the key and the value in a record's payload, concatenated in b.value.
func (d *dictionary) decode(codec byte, payload []byte, b *readBuffers) (keyAndValue []byte, err error) {
	if len(payload) <= randomSize {
		return nil, errRecord
	}
	random, payload := payload[:randomSize], payload[randomSize:]
	if codec == codecDictionaryHuffman {
		if d.huffman == nil {
			return nil, errRecord
		}
		b.symbols = slices.Grow(b.symbols[:0], s2.MaxEncodedLen(maxDictionaryEntry)) // the capacity limits the output
		if payload, err = d.huffman.Decompress1X(b.symbols, payload); err != nil {
			return nil, err
		}
	}
	size, err := s2.DecodedLen(payload)
	if err != nil || size < randomStart || size > maxDictionaryEntry {
		return nil, errRecord
	}
	b.value = resize(b.value, uint64(randomSize+size))
	if _, err := d.dict.Decode(b.value[randomSize:], payload); err != nil {
		return nil, err
	}
	return completeEntry(b.value, random), nil
}

// loadDictionary returns the private dictionary of a value file. The first call reads it, and it stays in memory until the file is removed.
func (s *Store) loadDictionary(f *valueFile) (*dictionary, error) {
	if d := f.dictionary.Load(); d != nil {
		return d, nil
	}
	d, err := s.readDictionary(f)
	if err == nil && f.dictionary.CompareAndSwap(nil, d) {
		s.values.dictionaries.Add(1)
	}
	return d, err
}

func (s *Store) readDictionary(f *valueFile) (*dictionary, error) {
	offset, b := f.dictionaryOffset(), make([]byte, f.dictionarySize)
	if err := s.readAt(f, b, offset); err != nil {
		return nil, err
	}
	d, err := decodeDictionary(b, f.number)
	if err != nil {
		return nil, f.corrupt(offset, err)
	}
	return d, nil
}

// DictionaryBytes returns the size of the value files' dictionaries that are on the Go heap.
func (s *Store) DictionaryBytes() int64 {
	return s.values.dictionaries.Load()*dictionaryMemory + s.dictionaries.bytes()
}
