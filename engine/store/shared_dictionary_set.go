package store

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// maxSharedDictionaries is the number of dictionaries in a store's files at which only Erase adds another.
	maxSharedDictionaries = 16
	// maxDictionarySources is the number of other files in which a read looks for a dictionary that is damaged in its own.
	maxDictionarySources = 8
)

// sharedDictionaries holds the shared dictionaries of a store that are in memory.
//
// A dictionary has parts of the values in its sample, and outlives them. Erase therefore begins a new epoch, and removes
// the dictionaries whose samples were taken in an earlier one. They are called stale.
type sharedDictionaries struct {
	current        atomic.Pointer[sharedDictionary] // for new files; nil if there is none. It changes under mu.
	isListed       atomic.Bool                      // the meta record had IDs of dictionaries at Open
	throttled      atomic.Bool                      // see SetThrottled
	lastCheckpoint atomic.Int64                     // bytes of the values that it has given to value files
	untilTraining  atomic.Int64                     // bytes of values that are written before the next sample begins

	mu struct {
		lock.Leaf
		loaded   map[uint64]*sharedDictionary // by ID; it has the current one, and all that have writers
		epoch    uint64
		interval int64 // between two samples, in bytes; 0 before the first
	}
}

// SetThrottled reports whether writes are being slowed down because the store does not keep up. It then compresses
// values with less CPU time, unless it is crowded. Recompress makes up for that.
func (s *Store) SetThrottled(throttled bool) { s.dictionaries.throttled.Store(throttled) }

// isHurried reports whether CPU time matters more than space.
func (s *Store) isHurried() bool {
	return s.dictionaries.throttled.Load() && s.fs.stepBytes.Load() == 0
}

// mayShareDictionaries reports whether the store may write the formats of shared dictionaries.
func (s *Store) mayShareDictionaries() bool {
	return s.dictionaries.isListed.Load() || s.options.ShareDictionaries()
}

// sharedDictionarySize returns the size of the content of new dictionaries.
func (s *Store) sharedDictionarySize() int {
	return int(min(max(s.options.ValueFileSize/64, 2<<10), maxSharedDictionarySize))
}

// minSharedBytes returns the bytes of values from which a file saves more with a shared dictionary than that takes.
func (s *Store) minSharedBytes() int64 { return 8 * int64(s.sharedDictionarySize()) }

// hasSharedDictionary reports whether the file contains a shared dictionary.
func (f *valueFile) hasSharedDictionary() bool { return f.dictionaryID > nothingToShare }

// dictionaryIDs returns the IDs of the shared dictionaries in some files, each once.
func dictionaryIDs(files []*valueFile) (ids []uint64) {
	for _, f := range files {
		if f.hasSharedDictionary() && !slices.Contains(ids, f.dictionaryID) {
			ids = append(ids, f.dictionaryID)
		}
	}
	return ids
}

// resumeSharing makes the newest dictionary among the files of an opening store the current one.
func (s *Store) resumeSharing(files []*valueFile) {
	for _, f := range slices.Backward(files) {
		if f.dictionaryID != notShared {
			s.dictionaries.isListed.Store(true)
		}
		if f.hasSharedDictionary() {
			d, _ := s.loadSharedDictionary(f) // reads report the damage, and writers train another one
			s.dictionaries.current.Store(d)
			return
		}
	}
}

// loadSharedDictionary returns the shared dictionary of a value file. It reads nothing if another file has loaded it.
func (s *Store) loadSharedDictionary(f *valueFile) (*sharedDictionary, error) {
	if d := f.shared.Load(); d != nil {
		return d, nil
	}
	x := &s.dictionaries
	x.mu.Lock()
	d := x.mu.loaded[f.dictionaryID]
	x.mu.Unlock()
	if d == nil {
		frame, err := s.findSharedFrame(f)
		if err != nil {
			return nil, err
		}
		if d, err = newSharedDictionary(frame); err != nil {
			return nil, f.corrupt(f.dictionaryOffset(), err)
		}
		x.mu.Lock()
		d = x.internLocked(d)
		x.mu.Unlock()
	}
	f.shared.Store(d)
	return d, nil
}

// findSharedFrame reads the shared dictionary of a value file from that file, or else from its copy or from another file.
func (s *Store) findSharedFrame(f *valueFile) ([]byte, error) {
	frame, err := s.readSharedFrame(f)
	if err == nil || !f.hasSharedDictionary() {
		return frame, err
	}
	if c := s.fs.readCopy(f.path, unpaced); c != nil && len(c.extents) > 0 {
		if tail := c.extents[len(c.extents)-1].data; uint64(len(tail)) >= f.dictionarySize {
			if frame, err := f.verifySharedFrame(tail[uint64(len(tail))-f.dictionarySize:]); err == nil {
				return frame, nil
			}
		}
	}
	set, tried := s.values.acquire(), 0
	defer set.release()
	for _, other := range set.files {
		if other != f && other.dictionaryID == f.dictionaryID && tried < maxDictionarySources {
			if frame, err := s.readSharedFrame(other); err == nil {
				return frame, nil
			}
			tried++
		}
	}
	return nil, err
}

func (s *Store) readSharedFrame(f *valueFile) ([]byte, error) {
	b := make([]byte, f.dictionarySize)
	if err := s.readAt(f, b, f.dictionaryOffset()); err != nil {
		return nil, err
	}
	return f.verifySharedFrame(b)
}

// verifySharedFrame returns the frame in b, which must be the file's dictionary.
func (f *valueFile) verifySharedFrame(b []byte) ([]byte, error) {
	frame, ok := sharedFrame(b, f.number)
	if !ok || dictionaryIDOf(frame) != f.dictionaryID {
		return nil, f.corrupt(f.dictionaryOffset(), errDictionary)
	}
	return frame, nil
}

// internLocked returns the loaded dictionary with the ID of d, which is d if there was none.
func (x *sharedDictionaries) internLocked(d *sharedDictionary) *sharedDictionary {
	if x.mu.loaded == nil {
		x.mu.loaded = map[uint64]*sharedDictionary{}
	}
	if x.mu.loaded[d.id] == nil {
		x.mu.loaded[d.id] = d
	}
	return x.mu.loaded[d.id]
}

// bytes returns the heap size of the loaded dictionaries.
func (x *sharedDictionaries) bytes() int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return int64(len(x.mu.loaded)) * sharedDictionaryMemory()
}

// acquire returns the current dictionary for a writer, which must release it. It returns nil if there is none.
func (x *sharedDictionaries) acquire() *sharedDictionary {
	x.mu.Lock()
	defer x.mu.Unlock()
	d := x.current.Load()
	if d != nil {
		d.writers++
	}
	return d
}

// acquireIfUsable is acquire for a given dictionary. It fails if that has been unloaded, or is stale and no longer current.
func (x *sharedDictionaries) acquireIfUsable(d *sharedDictionary) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.mu.loaded[d.id] != d || d.epoch < x.mu.epoch && d != x.current.Load() {
		return false
	}
	d.writers++
	return true
}

func (x *sharedDictionaries) release(acquired []*sharedDictionary) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, d := range acquired {
		d.writers--
	}
}

// unloadDictionaries frees the dictionaries that no current file has. The current one stays unless it was in a removed file.
// So a store that has been emptied trains on its new values.
func (s *Store) unloadDictionaries(removed []*valueFile) {
	x, used, wasUsed := &s.dictionaries, dictionaryIDs(s.values.current.Load().files), dictionaryIDs(removed)
	x.mu.Lock()
	defer x.mu.Unlock()
	for id, d := range x.mu.loaded {
		isCurrent := d == x.current.Load()
		if d.writers > 0 || slices.Contains(used, id) || isCurrent && !slices.Contains(wasUsed, id) {
			continue
		}
		delete(x.mu.loaded, id)
		if isCurrent {
			x.dropCurrentLocked()
		}
	}
}

func (x *sharedDictionaries) dropCurrentLocked() {
	x.current.Store(nil)
	x.untilTraining.Store(0)
	x.mu.interval = 0
}

// state returns the epoch, and whether no sample has been evaluated since the store was opened or emptied.
func (x *sharedDictionaries) state() (epoch uint64, untrained bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.mu.epoch, x.mu.interval == 0 && x.current.Load() == nil
}

// finishTraining records the result of a sample of the given epoch: a better dictionary, or nil. The interval to the next sample
// doubles until one is better.
func (s *Store) finishTraining(better *sharedDictionary, epoch uint64) {
	defer s.unloadDictionaries(nil)
	x, minInterval := &s.dictionaries, 16*s.minSharedBytes()
	x.mu.Lock()
	defer x.mu.Unlock()
	if epoch != x.mu.epoch {
		return
	}
	x.mu.interval = min(max(2*x.mu.interval, minInterval), 128*minInterval)
	if better != nil {
		better = x.internLocked(better)
		better.epoch, x.mu.interval = epoch, minInterval
		x.current.Store(better)
	}
	x.untilTraining.Store(x.mu.interval)
}

// beginEpoch makes all dictionaries stale, and the samples that are being taken useless. It returns the new epoch.
func (x *sharedDictionaries) beginEpoch() uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.epoch++
	return x.mu.epoch
}

// dropIfStale ensures that new files get no dictionary from before an epoch.
func (x *sharedDictionaries) dropIfStale(epoch uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if d := x.current.Load(); d != nil && d.epoch < epoch {
		x.dropCurrentLocked()
	}
}

// isStale reports whether a file has a dictionary that may be from before an epoch.
func (x *sharedDictionaries) isStale(f *valueFile, epoch uint64) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	d := x.mu.loaded[f.dictionaryID]
	return f.hasSharedDictionary() && (d == nil || d.epoch < epoch)
}

// hasStaleWriters reports whether an open change has a dictionary from before an epoch.
func (x *sharedDictionaries) hasStaleWriters(epoch uint64) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, d := range x.mu.loaded {
		if d.writers > 0 && d.epoch < epoch {
			return true
		}
	}
	return false
}
