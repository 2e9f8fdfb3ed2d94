package keyspace

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/lock"
)

// Two cursors move through the store's expiry index. The first finds expired keys. The second follows it and verifies
// that those keys are gone, which mostly needs no read because the front has their tombstones. It returns any key that
// is still there again, and starts over at the first such key whenever it has caught up. So a key that cannot be
// deleted delays no others. The next checkpoint trims the records that have been verified.
//
// A checkpoint adds the records of dirty keys, and both cursors move back only to the earliest of those.

// dueScan holds the progress of the search for expired keys, in the front and in the store's expiry index.
//
// mu is a leaf lock, and is not held while the store or the front is read.
type dueScan struct {
	mu struct {
		lock.Leaf
		progress dueProgress
		rewind   bool  // records have been added since the last search began
		rewindTo int64 // their earliest deadline
	}
	nextSlots     [totalDatabases]int // where the search of the front resumes, per database
	surveyCursors [Databases]struct { // where surveyDB resumes
		slot   uint16
		hash   uint64
		excess int64 // entries that earlier calls have read beyond their limits
	}
	ttlStats [Databases]ttlStats
}

// dueProgress is the position of the cursors in the expiry index.
type dueProgress struct {
	searched store.DueKey // the last record that the first cursor has examined
	verified store.DueKey // likewise for the second cursor
	trim     int64        // all records up to this deadline are obsolete
	blocked  bool         // the second cursor has met a key that still exists, after trim
	behind   bool         // the first cursor has not reached the present
	survey   bool         // the last search has discarded the keys that it found
}

// endOf returns the place in the index after all records with a deadline up to at.
func endOf(at int64) store.DueKey {
	if at <= 0 {
		return store.DueKey{}
	}
	return store.DueKey{At: at, Position: store.Position{Namespace: math.MaxUint32, Slot: math.MaxUint16, Hash: 1<<store.HashBits - 1}}
}

// coveredBy returns the last deadline of which no record comes after k.
func coveredBy(k store.DueKey) int64 {
	if k == endOf(k.At) {
		return k.At
	}
	return k.At - 1
}

// rewind moves the cursors back so that they are before all records with a deadline from at on.
func (p *dueProgress) rewind(at int64) {
	if p.searched.At >= at {
		p.searched = endOf(at - 1)
	}
	if p.verified.At >= at {
		p.verified = endOf(at - 1)
	}
	p.trim = min(p.trim, at-1)
}

// progress returns the current progress.
func (d *dueScan) progress() dueProgress {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.progressLocked()
}

func (d *dueScan) progressLocked() dueProgress {
	p := d.mu.progress
	if d.mu.rewind {
		p.rewind(d.mu.rewindTo)
	}
	return p
}

// begin returns the progress from which a search continues.
func (d *dueScan) begin() dueProgress {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.progress, d.mu.rewind = d.progressLocked(), false
	return d.mu.progress
}

// end stores the progress of a search. Records that were added during the search still cause a rewind.
func (d *dueScan) end(p dueProgress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.progress = p
}

// added records that the index has new records, with deadlines from earliest on.
func (d *dueScan) added(earliest int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.mu.rewind || earliest < d.mu.rewindTo {
		d.mu.rewind, d.mu.rewindTo = true, max(earliest, 1)
	}
}

// reset discards the progress after the state has been replaced.
func (d *dueScan) reset() { d.added(0) }

// indexSearch is one step of both cursors.
type indexSearch struct {
	ks     *Keyspace
	limit  int // records per cursor
	pace   func()
	survey bool // the keys are not going to be deleted

	keys []Key // the expired keys in owned slots
	err  error // the first error
}

// run advances the cursors towards the deadline until, and reports whether they have more work to do now.
func (s *indexSearch) run(until int64) (more bool) {
	p := s.ks.due.begin()
	if p.survey && !s.survey {
		p.rewind(p.trim + 1)
		p.blocked = false
	}
	p.survey = s.survey
	more = p.verified != p.searched && s.verify(&p)
	s.search(&p, until)
	s.ks.due.end(p)
	return more || p.behind
}

// verify advances the second cursor, and reports whether it has more work to do now.
func (s *indexSearch) verify(p *dueProgress) (more bool) {
	records, err := s.ks.store.Due(p.searched.At, p.verified, s.limit)
	if err != nil {
		s.err = err
		return false
	}
	records = slices.DeleteFunc(records, func(k store.DueKey) bool {
		return k.At == p.searched.At && k.Position.Compare(p.searched.Position) > 0
	})
	p.verified = p.searched
	if len(records) == s.limit {
		p.verified = records[len(records)-1]
	}
	earliest, found := s.examine(records)
	switch {
	case p.blocked:
	case found:
		p.trim, p.blocked = max(p.trim, earliest-1), true
	default:
		p.trim = max(p.trim, coveredBy(p.verified))
	}
	if p.verified != p.searched {
		return !p.blocked || len(s.keys) > 0
	}
	if p.blocked {
		p.verified, p.blocked = endOf(p.trim), false
	}
	return false
}

// search advances the first cursor.
func (s *indexSearch) search(p *dueProgress, until int64) {
	if p.behind = false; until < p.searched.At {
		return
	}
	records, err := s.ks.store.Due(until, p.searched, s.limit)
	if err != nil {
		s.err = cmp.Or(s.err, err)
		return
	}
	allVerified := p.verified == p.searched && !p.blocked
	p.searched = endOf(until)
	if len(records) == s.limit {
		p.searched, p.behind = records[len(records)-1], !s.survey
	}
	if _, found := s.examine(records); !found && allVerified {
		p.verified, p.trim = p.searched, max(p.trim, coveredBy(p.searched))
	}
}

// examineStep is the number of index records that are examined per acquisition of the lock.
const examineStep = 32

// dueCandidate is an index record whose key is being looked up.
type dueCandidate struct {
	store.DueKey
	db    int
	space *front.Space
	epoch uint32 // of the slot, before the store was read
	live  bool   // a key has this deadline, or may have it
}

// examine collects the keys that still have the deadlines of their index records. If there are any, in whichever slot,
// it returns the earliest of those deadlines.
func (s *indexSearch) examine(records []store.DueKey) (earliest int64, found bool) {
	candidates := make([]dueCandidate, 0, min(len(records), examineStep))
	for chunk := range slices.Chunk(records, examineStep) {
		candidates = candidates[:0]
		for _, k := range chunk {
			candidates = append(candidates, dueCandidate{DueKey: k})
		}
		cold := s.examineResident(candidates)
		if len(cold) > 0 && s.examineCold(cold) != nil {
			for i, c := range cold { // one unreadable key must not hide the others
				if err := s.examineCold(cold[i : i+1]); err != nil {
					s.err, c.live = cmp.Or(s.err, err), true
				}
			}
		}
		if i := slices.IndexFunc(candidates, func(c dueCandidate) bool { return c.live }); i >= 0 && !found {
			earliest, found = candidates[i].At, true
		}
		s.pace()
	}
	return earliest, found
}

// examineResident decides the candidates for which the front has the answer, and returns the others.
func (s *indexSearch) examineResident(candidates []dueCandidate) (cold []*dueCandidate) {
	ks := s.ks
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	for i := range candidates {
		c := &candidates[i]
		c.db = slices.IndexFunc(ks.mu.dbs[:], func(sp *front.Space) bool { return sp.Number == c.Namespace })
		if c.db < 0 {
			continue
		}
		c.space = ks.mu.dbs[c.db]
		if l := ks.front.FindHash(c.space, c.Slot, c.Hash); l.Known() || l.HasHead() {
			s.decideResidentLocked(c, &l)
		} else if !l.Final() {
			c.epoch = c.space.Epoch(c.Slot)
			cold = append(cold, c)
		}
	}
	return cold
}

func (s *indexSearch) decideResidentLocked(c *dueCandidate, l *front.Loc) {
	if it := s.ks.front.Item(l); !it.Tombstone && it.Due() == c.At {
		s.collect(c, bytes.Clone(l.Key))
	}
}

// collect records that key has the deadline of the candidate.
func (s *indexSearch) collect(c *dueCandidate, key []byte) {
	c.live = true
	if s.ks.SlotsOf(c.db).State(c.Slot) == Owned && !s.ks.Claimed().Has(c.db) {
		s.keys = append(s.keys, Key{c.db % Databases, key})
	}
}

// examineCold decides candidates by reading the store. It keeps the heads of the expired keys in memory, so that Apply
// need not read them again. After an error, no candidate has been decided.
func (s *indexSearch) examineCold(cold []*dueCandidate) error {
	type match struct {
		*dueCandidate
		key  []byte
		head store.Head
	}
	ks := s.ks
	slices.SortFunc(cold, func(a, b *dueCandidate) int { return a.Position.Compare(b.Position) })
	positions, matches := make([]store.Position, len(cold)), make([]match, 0, len(cold))
	for i, c := range cold {
		positions[i] = c.Position
	}
	if err := ks.store.HeadsAtEach(positions, func(i int, key []byte, head store.Head) error {
		due, err := ks.storedDeadline(positions[i], key, head)
		if err == nil && due == cold[i].At {
			head.Bytes = bytes.Clone(head.Bytes[:min(len(head.Bytes), maxKeptHead)])
			matches = append(matches, match{cold[i], bytes.Clone(key), head})
		}
		return err
	}); err != nil || len(matches) == 0 {
		return err
	}
	ks.mu.Lock()
	defer ks.publishAndUnlock()
	for _, m := range matches {
		if m.db = slices.Index(ks.mu.dbs[:], m.space); m.db < 0 {
			continue
		}
		l := ks.front.Find(m.space, m.Slot, m.Hash, m.key)
		if l.Known() || l.HasHead() {
			s.decideResidentLocked(m.dueCandidate, &l)
			continue
		}
		s.collect(m.dueCandidate, m.key)
		if !s.survey && m.space.Epoch(m.Slot) == m.epoch {
			ks.keepHeadLocked(&l, m.head)
		}
	}
	return nil
}

// storedDeadline returns the first deadline of a stored key, or 0 if it has none or no longer exists. It reads the
// value only if the head is not sufficient.
func (ks *Keyspace) storedDeadline(p store.Position, key []byte, head store.Head) (due int64, err error) {
	if s, ok := stubOf(head); ok {
		return s.expire, nil
	}
	record, found := head.Bytes, true
	if !head.Complete() {
		if record, found, err = ks.store.Get(p, key, nil); !found || err != nil {
			return 0, err
		}
	}
	it, err := decodeRecord(record)
	return it.Due(), err
}
