package store

import "slices"

// maxSampledFiles times Options.ValueFileSize is the most bytes of values that one sample stands for.
const maxSampledFiles = 4

// writerSharing is the state by which a valueWriter chooses, and trains, shared dictionaries.
type writerSharing struct {
	allowed  bool
	epoch    uint64 // when the writer was created, which is before it has read any value
	expected int64  // bytes of the values that it will probably get
	insists  bool   // it uses a shared dictionary even if the store is hurried

	copies bool              // it belongs to a pass
	chosen *sharedDictionary // by that pass, which uses no other one; may be nil

	given, givenToFile int64 // bytes of keys and values: all so far, and those in the open file

	sample     *valueSample // nil unless one is being taken
	trainsSoon bool         // the sample ends when it is first full
	acquired   []*sharedDictionary
}

func (s *Store) newWriterSharing() writerSharing {
	epoch, _ := s.dictionaries.state()
	return writerSharing{allowed: s.mayShareDictionaries(), epoch: epoch}
}

// expectCopiesOf announces that the writer gets the live records of some files, and that it may use only d, which the caller
// has acquired unless it is nil.
func (w *writerSharing) expectCopiesOf(files []*valueFile, d *sharedDictionary) {
	if w.copies, w.chosen = true, d; d != nil {
		w.acquired = append(w.acquired, d)
	}
	for _, f := range files {
		w.expected += 2 * f.liveBytes() // before compression
	}
	w.insists = slices.ContainsFunc(files, (*valueFile).hasSharedDictionary)
}

// wantedDictionary returns the shared dictionary for a file that begins now, or nil.
func (w *valueWriter) wantedDictionary() *sharedDictionary {
	s, x := w.store, &w.sharing
	if !x.allowed || max(x.expected, x.given) < s.minSharedBytes() || s.isHurried() && !x.insists {
		return nil
	}
	if x.copies {
		return x.chosen
	}
	return s.dictionaries.current.Load()
}

// wantsOtherDictionary reports whether the open file should end early, so that the next one can have another dictionary.
func (w *valueWriter) wantsOtherDictionary() bool {
	return w.sharing.givenToFile >= w.store.minSharedBytes() && w.wantedDictionary() != w.encoder.sharedDictionary()
}

// beginEncoding prepares the encoder for a new file, and begins a sample if one is due.
func (w *valueWriter) beginEncoding() error {
	s, x := w.store, &w.sharing
	d := w.wantedDictionary()
	if d != nil && !x.copies {
		if d = s.dictionaries.acquire(); d != nil {
			x.acquired = append(x.acquired, d)
		}
	}
	// A pass has old values. A dictionary for them would displace the one for new values, which would then be trained again.
	mayTrain := x.allowed && (!x.copies || s.dictionaries.current.Load() == nil)
	if mayTrain && x.sample == nil && s.dictionaries.untilTraining.Load() <= 0 {
		if epoch, untrained := s.dictionaries.state(); epoch == x.epoch {
			x.sample, x.trainsSoon = s.newValueSample(), untrained
		}
	}
	return w.encoder.beginFile(d, s.privateDictionarySize())
}

// endEncoding follows the last record of a file.
func (w *valueWriter) endEncoding() {
	if w.sharing.sample == nil {
		w.store.dictionaries.untilTraining.Add(-w.sharing.givenToFile)
	}
	w.sharing.givenToFile = 0
}

// sampleIsComplete reports whether the sample should end before the writer does. The first one of a store ends early,
// because a replacement writes the whole store.
func (w *valueWriter) sampleIsComplete() bool {
	x := w.sharing.sample
	return x != nil && (w.sharing.trainsSoon && x.wasFull() || x.offeredBytes >= maxSampledFiles*w.store.options.ValueFileSize)
}

// endSample trains a dictionary, if there is a sample that suffices. It becomes the current one if it is better.
func (w *valueWriter) endSample() {
	s, sample := w.store, w.sharing.sample
	w.sharing.sample = nil
	if !sample.suffices() {
		return
	}
	var better *sharedDictionary
	if len(dictionaryIDs(s.values.current.Load().files)) < maxSharedDictionaries {
		better = s.train(sample, s.dictionaries.current.Load(), w.yield)
	}
	s.finishTraining(better, w.sharing.epoch)
}
