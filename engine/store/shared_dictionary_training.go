package store

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// The content of a shared dictionary is the segments of a sample whose substrings occur in the most entries. This is the
// method of Liao, Petri, Moffat and Wirth (2016), with hashes in place of the substrings.

const (
	// The size of a sample, in multiples of that of the dictionary.
	minSampleFactor = 4
	maxSampleFactor = 16

	maxSampledKey = 256
	trialInterval = 8 // one in so many entries is kept out of the training, and judges its result

	substringSize = 8
	segmentSize   = 256
	// trainingStep is the number of bytes that the training processes between two yields.
	trainingStep = 8 << 10
)

// valueSample is an even sample of a sequence of records of unknown length. When it is full, it drops every second entry,
// and takes half as many from then on.
type valueSample struct {
	dictionarySize int
	entries        []sampledEntry
	bytes          int
	interval       int64 // one in so many records is taken
	offered        int64 // records
	offeredBytes   int64
}

// sampledEntry is the entry (value_dictionary.go) of the first bytes of a key and of its value.
type sampledEntry struct {
	data    []byte
	keySize int // the part of data before the value
}

func (s *Store) newValueSample() *valueSample {
	return &valueSample{dictionarySize: s.sharedDictionarySize(), interval: 1}
}

// wants reports whether the next record, which has the given size, is to be added. The sample may be nil.
func (x *valueSample) wants(size uint64) bool {
	if x == nil || size > maxCompressedValue {
		return false
	}
	x.offered++
	x.offeredBytes += int64(size)
	return x.offered%x.interval == 0
}

func (x *valueSample) add(stored, value []byte) {
	stored = stored[:min(len(stored), maxSampledKey)]
	value = value[:min(len(value), x.dictionarySize/4)]
	keySize := len(stored) - randomSize
	data := appendEntry(make([]byte, 0, keySize+len(value)), stored, value)
	x.entries = append(x.entries, sampledEntry{data, keySize})
	x.bytes += len(data)
	if x.bytes < maxSampleFactor*x.dictionarySize {
		return
	}
	kept := make([]sampledEntry, 0, len(x.entries))
	x.bytes = 0
	for i := 1; i < len(x.entries); i += 2 {
		kept = append(kept, x.entries[i])
		x.bytes += len(x.entries[i].data)
	}
	x.entries, x.interval = kept, 2*x.interval
}

// wasFull reports whether the sample has dropped entries.
func (x *valueSample) wasFull() bool { return x.interval > 1 }

// suffices reports whether a dictionary can be trained on the sample, which may be nil.
func (x *valueSample) suffices() bool {
	return x != nil && x.bytes >= minSampleFactor*x.dictionarySize && len(x.entries) >= trialInterval
}

// split returns the entries for the training and those for the trial.
func (x *valueSample) split() (training, trial []sampledEntry) {
	for i, e := range x.entries {
		if i%trialInterval == trialInterval-1 {
			trial = append(trial, e)
		} else {
			training = append(training, e)
		}
	}
	return training, trial
}

// train returns a dictionary for the sample if that saves an eighth of the space that its values take with rival. If rival is
// nil, they would get a private dictionary or Snappy.
func (s *Store) train(x *valueSample, rival *sharedDictionary, yield func(bytes int)) *sharedDictionary {
	training, trial := x.split()
	candidate, err := buildDictionary(training, x.dictionarySize, yield)
	if err != nil { // zstd builds none for values without any matches
		return nil
	}
	var sizes [2]int
	for i, d := range []*sharedDictionary{candidate, rival} {
		var e valueEncoder
		if e.beginFile(d, s.privateDictionarySize()) != nil {
			return nil
		}
		if d == nil {
			e.measure(training[:len(training)/8], yield) // the first records of a file train its private dictionary
		}
		sizes[i] = e.measure(trial, yield)
	}
	if !savesEnough(sizes[0], sizes[1]) {
		return nil
	}
	return candidate
}

// measure encodes some entries, and returns the size of their records.
func (e *valueEncoder) measure(entries []sampledEntry, yield func(bytes int)) (size int) {
	var stored, start []byte
	for _, x := range entries {
		stored = append(append(stored[:0], x.data[:randomStart]...), make([]byte, randomSize)...)
		stored = append(stored, x.data[randomStart:x.keySize]...)
		value := x.data[x.keySize:]
		codec, payload := e.encode(stored, value, e.accepts(uint64(len(stored)+len(value))))
		start = appendRecordStart(start[:0], codec, stored, payload)
		size += len(start) + len(payload)
		yield(0)
	}
	return size
}

// buildDictionary returns a dictionary with up to size bytes of content, and entropy tables for the entries.
func buildDictionary(entries []sampledEntry, size int, yield func(bytes int)) (*sharedDictionary, error) {
	// BuildDict cannot yield, so it gets only a part of the entries.
	var contents [][]byte
	for i := 0; i < len(entries); i += 4 {
		contents = append(contents, entries[i].data)
	}
	dictionary, err := zstd.BuildDict(zstd.BuildDictOptions{
		ID:       zstdDictionaryID,
		History:  selectContent(entries, size, yield),
		Contents: contents,
		Offsets:  [3]int{1, 4, 8},
		Level:    zstd.SpeedFastest,
	})
	if err != nil {
		return nil, err
	}
	yield(0)
	frame, err := packDictionary(dictionary)
	if err != nil {
		return nil, err
	}
	return newSharedDictionary(frame)
}

// substringCounts estimates in how many entries of a sample each substring occurs.
type substringCounts struct {
	shift    int
	counts   []uint16 // by hash: the entries with the substring, less one; 0 once a chosen segment has it
	inWindow []uint8  // by hash: the occurrences in the window of bestSegment; all zero between its calls
}

func (c *substringCounts) hash(data []byte, i int) uint64 {
	return binary.LittleEndian.Uint64(data[i:]) * 0x9e3779b97f4a7c15 >> c.shift
}

func countSubstrings(entries []sampledEntry, totalSize int, yield func(bytes int)) *substringCounts {
	hashBits := max(bits.Len(uint(totalSize))-1, 12)
	c := &substringCounts{shift: 64 - hashBits, counts: make([]uint16, 1<<hashBits), inWindow: make([]uint8, 1<<hashBits)}
	lastEntry, unyielded := make([]uint16, 1<<hashBits), 0
	for n, e := range entries {
		entry := uint16(n%0xffff + 1)
		for i := range len(e.data) - substringSize + 1 {
			h := c.hash(e.data, i)
			if lastEntry[h] != 0 && lastEntry[h] != entry && c.counts[h] < 0xffff {
				c.counts[h]++
			}
			lastEntry[h] = entry
		}
		if unyielded += len(e.data); unyielded >= trainingStep {
			unyielded = 0
			yield(0)
		}
	}
	return c
}

// segment is a part of a dictionary's content.
type segment struct {
	data  []byte
	score int // the sum of the counts of its distinct substrings
}

// bestSegment returns the segment of data with the highest score. Its substrings count for no later segment.
func (c *substringCounts) bestSegment(data []byte) segment {
	const window = segmentSize - substringSize + 1 // substrings of a segment; inWindow can count that many
	substrings := len(data) - substringSize + 1
	var score, bestScore, from, to int
	for i := range substrings + window {
		if i >= window {
			h := c.hash(data, i-window)
			if c.inWindow[h]--; c.inWindow[h] == 0 {
				score -= int(c.counts[h])
			}
		}
		if i >= substrings {
			continue
		}
		h := c.hash(data, i)
		if c.inWindow[h]++; c.inWindow[h] == 1 {
			score += int(c.counts[h])
		}
		if score > bestScore {
			bestScore, from, to = score, max(i+1-window, 0), i+1
		}
	}
	if bestScore == 0 {
		return segment{}
	}
	for c.counts[c.hash(data, from)] == 0 {
		from++
	}
	for i := from; i < to; i++ {
		c.counts[c.hash(data, i)] = 0
	}
	return segment{data[from : to+substringSize-1], bestScore}
}

// selectContent divides the entries into as many parts as the content has segments, and takes the best segment of each. The
// best of all come last, where their offsets are short.
func selectContent(entries []sampledEntry, size int, yield func(bytes int)) (content []byte) {
	total := 0
	for _, e := range entries {
		total += len(e.data)
	}
	data := make([]byte, 0, total)
	for _, e := range entries {
		data = append(data, e.data...)
	}
	counts := countSubstrings(entries, total, yield)
	segments := make([]segment, size/segmentSize)
	for i := range segments {
		segments[i] = counts.bestSegment(data[i*total/len(segments) : (i+1)*total/len(segments)])
		yield(0)
	}
	slices.SortStableFunc(segments, func(a, b segment) int { return cmp.Compare(a.score, b.score) })
	for _, s := range segments {
		content = append(content, s.data...)
	}
	return content
}
