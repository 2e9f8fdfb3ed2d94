package keyspace

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// Sweep chooses the keys to evict from a full disk under an LRU or LFU policy. From a sample, it estimates the score
// above which a given share of the stored bytes lies. It then walks the store once and returns the keys above that
// score. Unlike independent samples, this evicts nearly all keys of the oldest value files, which can then be removed
// without much copying.
//
// A key's recency comes from its entry in the front, or from the front's history. Keys that are in neither are evicted
// first, in the order in which their value files were written. A Sweep shares state with the Victims that created it.
type Sweep struct {
	victims   *Victims
	startTime uint32 // by the recency clock

	threshold uint64
	tieShare  float64 // the fraction of keys with a score equal to threshold that is chosen
	// accumulates tieShare; a tied key is chosen whenever it reaches 1
	tieCredit float64
	keysLeft  int64 // keys that may still be chosen; limits the effect of a bad estimate

	db   int
	next store.Position // where the walk resumes in db
	// the value file of the most recent record that had one
	lastFile uint64
}

const (
	sweepSampleRuns = 64  // runs of coldRunLength records each
	sweepStep       = 256 // records that are scored under one acquisition of the lock
	maxSweepSteps   = 64  // per call of Next

	keepScore = 0 // the score of keys that must not be chosen
)

// scoredRecord is a stored key with its eviction score.
type scoredRecord struct {
	storedRecord
	score uint64
}

// NewSweep plans the eviction of the given share of the stored bytes. It returns nil if the rule is neither LRU nor
// LFU, or if the sample contains no evictable key.
func (v *Victims) NewSweep(rule EvictionRule, share float64) (*Sweep, error) {
	if rule.Prefer != LeastRecent && rule.Prefer != LeastFrequent {
		return nil, nil
	}
	v.rule, v.pool = rule, nil
	s := &Sweep{victims: v, startTime: v.ks.usage.clock.Load()}
	var sample []scoredRecord
	for range sweepSampleRuns {
		db := v.randomDB()
		list, err := v.sampleStored(db)
		if err != nil {
			return nil, err
		}
		sample = s.appendScored(sample, db, list)
	}
	slices.SortFunc(sample, func(a, b scoredRecord) int { return cmp.Compare(b.score, a.score) })
	if len(sample) == 0 || sample[0].score == keepScore {
		return nil, nil
	}
	var want float64
	for _, r := range sample {
		want += share * float64(r.bytes)
	}
	chosen := 0.0
	for rest := sample; len(rest) > 0 && rest[0].score != keepScore && want > 0; {
		ties, size := 0, 0.0
		for ; ties < len(rest) && rest[ties].score == rest[0].score; ties++ {
			size += float64(rest[ties].bytes)
		}
		s.threshold, s.tieShare = rest[0].score, min(want/size, 1)
		chosen += s.tieShare * float64(ties)
		want, rest = want-size, rest[ties:]
	}
	s.keysLeft = int64(1.5*chosen/float64(len(sample))*float64(v.ks.Stored())) + 1
	s.tieCredit = 0.5
	return s, nil
}

// randomDB picks a database at random, weighted by its number of keys.
func (v *Victims) randomDB() int {
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	var total int64
	for _, sp := range v.ks.mu.dbs[:Databases] {
		total += sp.Len()
	}
	n := int64(v.random() % uint64(max(total, 1)))
	for db, sp := range v.ks.mu.dbs[:Databases] {
		if n < sp.Len() {
			return db
		}
		n -= sp.Len()
	}
	return 0
}

// appendScored scores stored keys of a database and appends them to out. It skips keys that have been deleted.
func (s *Sweep) appendScored(out []scoredRecord, db int, list []storedRecord) []scoredRecord {
	v, f := s.victims, s.victims.ks.front
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	sp := v.ks.mu.dbs[db]
	for _, r := range list {
		l := f.Find(sp, r.position.Slot, r.position.Hash, r.key)
		var use uint32
		known := l.Known()
		switch {
		case known:
			it := f.Item(&l)
			if it.Tombstone {
				continue
			}
			use, r.expire = f.Recency(&l), it.Expire
		case l.Final():
			continue
		default:
			use, known = f.PastUse(&l)
		}
		// An inline value has no age. It borrows that of its neighbor in hash order, which is effectively a random key.
		s.lastFile = cmp.Or(r.file, s.lastFile)
		score := s.score(use, known, s.lastFile)
		if v.rule.Timed && r.expire == 0 || !v.ownsKey(r.key) || v.isProtectedLocked(db, r.key) {
			score = keepScore
		}
		out = append(out, scoredRecord{r, score})
	}
	return out
}

// score rates a key as of the start of the sweep: first by its recency word, if known, and then by the age of its value
// file.
func (s *Sweep) score(use uint32, known bool, file uint64) uint64 {
	u, rank := &s.victims.ks.usage, uint32(math.MaxUint32)
	if known {
		if now := u.clock.Load(); front.Idle(use, now) < now-s.startTime {
			return keepScore // accessed during the sweep
		}
		rank = front.Idle(use, s.startTime)
		if s.victims.rule.Prefer == LeastFrequent {
			rank |= (math.MaxUint8 - uint32(u.lfuParams().Frequency(use, s.startTime))) << 24
		}
	}
	return uint64(rank)<<32 | (math.MaxUint32 - min(file, math.MaxUint32-1))
}

// Next returns about maxKeys keys to evict, or fewer after a bounded amount of work. The caller evicts them before it calls Next again.
// more is false when the sweep is complete.
func (s *Sweep) Next(maxKeys int) (keys []Key, more bool, err error) {
	v := s.victims
	clear(v.chosen)
	if keys, _ = v.chooseNotes(math.MaxInt64, int(min(int64(maxKeys), s.keysLeft))); len(keys) > 0 {
		s.keysLeft -= int64(len(keys))
	}
	var scored []scoredRecord
	for step := 0; step < maxSweepSteps && len(keys) < maxKeys-sweepStep/2 || step == 0; step++ {
		if s.db == Databases || s.keysLeft <= 0 {
			break
		}
		db := s.db
		list, err := s.nextRecords()
		if err != nil {
			return nil, false, err
		}
		scored = s.appendScored(scored[:0], db, list)
		for _, r := range scored {
			if s.keysLeft > 0 && s.shouldEvict(r.score) {
				keys = append(keys, Key{db, r.key})
				s.keysLeft--
			}
		}
	}
	return keys, s.db < Databases && s.keysLeft > 0, nil
}

// shouldEvict reports whether a key with this score is chosen. Of the keys exactly at the threshold, it chooses the
// fraction tieShare.
func (s *Sweep) shouldEvict(score uint64) bool {
	if score != s.threshold {
		return score > s.threshold
	}
	s.tieCredit += s.tieShare
	if s.tieCredit < 1 {
		return false
	}
	s.tieCredit--
	return true
}

// nextRecords reads the next keys of the current database, and advances the sweep.
func (s *Sweep) nextRecords() (list []storedRecord, err error) {
	ks := s.victims.ks
	ks.mu.RLock()
	sp := ks.mu.dbs[s.db]
	s.next.Namespace = sp.Number
	empty := sp.Len() == 0
	ks.mu.RUnlock()
	if !empty {
		if list, err = ks.readStoredKeys(s.next, sweepStep+1); err != nil {
			return nil, err
		}
	}
	if len(list) <= sweepStep || list[sweepStep].position == s.next {
		s.db, s.next = s.db+1, store.Position{}
		return list, nil
	}
	s.next = list[sweepStep].position
	return list[:sweepStep], nil
}

// storedRecord describes a key in the store, without its value.
type storedRecord struct {
	key      []byte
	position store.Position
	expire   int64
	bytes    int64  // the memory that it would occupy in the front
	file     uint64 // number of its value file; 0 if the value is inline
}

// readStoredKeys reads up to maxKeys keys of a namespace, starting at from. The only values that it reads are the roots
// of large collections. While the store is being replaced, it returns no keys and no error.
func (ks *Keyspace) readStoredKeys(from store.Position, maxKeys int) (list []storedRecord, err error) {
	view, err := ks.store.View()
	if errors.Is(err, store.ErrReplacing) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, view.Close()) }()
	it, err := view.Iter(store.InNamespace(from.Namespace).From(from))
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	list = make([]storedRecord, 0, maxKeys)
	for len(list) < maxKeys && it.Next() {
		head, err := it.Head()
		if err != nil {
			return nil, err
		}
		item, err := decodeRecord(head.Bytes)
		if err != nil {
			return nil, err
		}
		size := front.EntryBytes(len(it.Key()), len(item.Value)+head.Size-len(head.Bytes), item.Expire)
		if item.Enc == value.Large {
			root, err := it.Value()
			if err != nil {
				return nil, err
			}
			if item, err = decodeRecord(root); err != nil {
				return nil, err
			}
			size += nodeBytes(item)
		}
		list = append(list, storedRecord{bytes.Clone(it.Key()), it.Position(), item.Expire, size, head.File})
	}
	return list, nil
}
