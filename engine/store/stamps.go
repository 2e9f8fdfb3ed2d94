package store

import "cmp"

// A value's stamp orders it by the time of its last write, so that eviction can rank keys of which it knows nothing else. Stamps
// and the numbers of value files come from one counter, and a value's stamp is normally the number of its file.
//
// A pointer has a stamp of its own if the two differ: after a new head, after garbage collection has moved the value, and in a store
// that was built from the records of another. A store writes such pointers only from the first call of StampHeads or AddStamped on.
// Its meta record then has the counter, and a version that earlier releases refuse.

// maxStamp is the highest stamp that is accepted from another store. The location cache has 32 bits for the number of a file.
const maxStamp = 1 << 31

// effectiveStamp returns the stamp of the pointer's value.
func (p *pointer) effectiveStamp() uint64 { return cmp.Or(p.stamp, p.file) }

// StampHeads makes the values whose heads the checkpoint replaces count as written now.
func (c *Checkpoint) StampHeads() { c.stampsHeads = true }

// headStamp returns the stamp for a pointer with a new head, or 0 if the store has no stamps.
func (c *Checkpoint) headStamp() uint64 {
	s := c.store
	if c.stamp == 0 && (c.stampsHeads || s.hasStamps.Load()) {
		s.hasStamps.Store(true)
		c.stamp = s.values.lastNumber.Add(1)
	}
	return c.stamp
}

// stampOfCopy returns the stamp for the new pointer of a value that is moved, or 0 if the store has no stamps.
func (s *Store) stampOfCopy(stamp uint64) uint64 {
	if !s.hasStamps.Load() {
		return 0
	}
	return stamp
}

// raiseLastNumber ensures that later files and stamps have higher numbers than n.
func (v *valueFiles) raiseLastNumber(n uint64) {
	for last := v.lastNumber.Load(); last < n && !v.lastNumber.CompareAndSwap(last, n); {
		last = v.lastNumber.Load()
	}
}

// HasStamps reports whether the store writes stamps of their own to pointers. Its copies should then get them too.
func (v *View) HasStamps() bool { return v.store.hasStamps.Load() }

// StampedRecords is Records for the stored keys above after, or for all if that is empty. It adds the stamp of each value, which is 0 if the value is inline.
func (v *View) StampedRecords(after []byte, fn func(stored, value []byte, stamp uint64) error) error {
	from := []byte{kindKeys}
	if len(after) > 0 {
		if after[0] < kindKeys || after[0] >= kindMeta {
			return errKey
		}
		from = append(after[:len(after):len(after)], 0)
	}
	return v.exportStamped(Range{from: from, to: metaKey}, fn)
}

// AddStamped is Add for a record of StampedRecords. With the stamp 0, the value counts as written now.
func (r *Replacement) AddStamped(stored, value []byte, stamp uint64) error {
	if stamp > maxStamp {
		stamp = 0
	}
	if stamp != 0 {
		r.store.hasStamps.Store(true)
		r.store.values.raiseLastNumber(stamp)
	}
	return r.add(stored, value, stamp)
}
