package store

import (
	"math/rand/v2"
	"slices"
)

// A trial encodes live records of a file until it has reached one of these limits.
const (
	maxTrialRecords = 32
	maxTrialBytes   = 1 << 20
)

// maxForcedGrowth is the factor by which values that lose their dictionary may grow with the current one. Beyond it they get a
// private dictionary, which Recompress then compares with the current one.
const maxForcedGrowth = 1.25

// dictionaryTrial finds out whether the values of files take less space with a shared dictionary than they do now.
type dictionaryTrial struct {
	store      *Store
	dictionary *sharedDictionary
	encoder    *sharedEncoder // nil before the first file
	buffers    readBuffers
	start      []byte
}

// fits reports whether the dictionary brings a file's values below the given multiple of their present size. It is false for a
// file that cannot be read; a pass reports the error.
func (t *dictionaryTrial) fits(f *valueFile, factor float64) bool {
	before, after, err := t.measure(f)
	return err == nil && (after < factor*before || before == 0)
}

// measure returns the weight of some live samples of a file, and that weight scaled by the change in the size of their records.
// Dead records do not count, because they are often of another kind than those that survive.
func (t *dictionaryTrial) measure(f *valueFile) (before, after float64, err error) {
	s := t.store
	defer s.recovered("collect garbage", &err)
	r, err := s.newLookupReader(nil)
	if err != nil {
		return 0, 0, err
	}
	defer r.close(&err)
	if r.files.find(f.number) != f {
		return 0, 0, errCollectionInterrupted
	}
	samples, err := s.readSamples(f)
	if err == nil && t.encoder == nil {
		t.encoder, err = newSharedEncoder(t.dictionary)
	}
	if err != nil {
		t.encoder = nil
		return 0, 0, err
	}
	var records, bytes uint64
	for _, i := range rand.New(rand.NewPCG(f.number, 0)).Perm(len(samples)) {
		s.yieldInCollection(0)
		x := samples[i]
		p, live, err := r.pointsTo(x.stored, f, x.offset)
		if err != nil {
			return 0, 0, err
		}
		if !live {
			continue
		}
		size, err := t.recordSize(x.stored, location{p, f})
		if err != nil {
			return 0, 0, err
		}
		before += float64(x.weight)
		after += float64(x.weight*size) / float64(p.recordSize)
		if records, bytes = records+1, bytes+p.valueSize; records == maxTrialRecords || bytes >= maxTrialBytes {
			break
		}
	}
	return before, after, nil
}

// recordSize returns the size that a record has with the dictionary.
func (t *dictionaryTrial) recordSize(stored []byte, at location) (uint64, error) {
	if at.valueSize > maxCompressedValue {
		return at.recordSize, nil
	}
	value, err := t.store.readValue(at, stored, &t.buffers)
	if err != nil {
		return 0, err
	}
	codec, payload, ok := t.encoder.encode(stored, value)
	if !ok {
		codec, payload = codecNone, value
	}
	t.start = appendRecordStart(t.start[:0], codec, stored, payload)
	return uint64(len(t.start) + len(payload)), nil
}

// dictionaryFor returns the shared dictionary for the copies of a file's values, or nil. That is the trial's if it shrinks
// them, and otherwise the file's own, unless Erase is removing that.
func (t *dictionaryTrial) dictionaryFor(f *valueFile, epoch uint64) *sharedDictionary {
	s, d := t.store, t.dictionary
	if d != nil && (f.dictionaryID == d.id || f.dictionaryID == nothingToShare) { // the records are copied unchanged
		return d
	}
	var own *sharedDictionary
	if f.hasSharedDictionary() {
		own, _ = s.loadSharedDictionary(f) // the pass reports the error, if a live record needs it
	}
	if f.hasSharedDictionary() && (own == nil || s.dictionaries.isStale(f, epoch)) {
		if d != nil && t.fits(f, maxForcedGrowth) {
			return d
		}
		return nil
	}
	if d != nil && !s.isHurried() && t.fits(f, 1) {
		return d
	}
	return own
}

// chooseDictionary prepares the pass for the most victims that can have the same dictionary, and returns those.
func (p *pass) chooseDictionary(victims []*valueFile) []*valueFile {
	s, sharing := p.store, &p.values.sharing
	pinned := s.values.acquire()
	defer pinned.release()
	if !sharing.allowed || len(victims) == 0 || !pinned.containsAll(victims) { // the caller notices the last case
		sharing.expectCopiesOf(victims, nil)
		return victims
	}
	trial := dictionaryTrial{store: s, dictionary: s.dictionaries.current.Load()}
	choices := make(map[*valueFile]*sharedDictionary, len(victims))
	for _, f := range victims {
		choices[f] = trial.dictionaryFor(f, sharing.epoch)
	}
	victims = largestGroup(victims, func(f *valueFile) *sharedDictionary { return choices[f] })
	d := choices[victims[0]]
	if d != nil && !s.dictionaries.acquireIfUsable(d) {
		d = nil
	}
	sharing.expectCopiesOf(victims, d)
	return victims
}

// largestGroup returns the items that have the most frequent key, in their order.
func largestGroup[T any, K comparable](items []T, key func(T) K) []T {
	counts := map[K]int{}
	var best K
	for _, item := range items {
		k := key(item)
		if counts[k]++; counts[k] > counts[best] {
			best = k
		}
	}
	return slices.DeleteFunc(slices.Clone(items), func(item T) bool { return key(item) != best })
}
