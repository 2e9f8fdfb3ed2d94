package store

import (
	"math"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
)

// The location cache maps keys to their records in value files, so that a read needs no seek in Pebble. It keeps a fingerprint of each
// key, and the key in the record confirms a hit. An entry never leads to an outdated value, because:
//
//   - A checkpoint replaces or removes the entry of each key that it changes, before it commits. Its own files are not in a
//     committed file set until then, so readers treat the new entries as misses.
//   - A checkpoint that drops a range first removes all entries of the slots concerned. A replacement removes all entries.
//   - A reader adds an entry only if no checkpoint or replacement was open at any time during its lookup.
//   - Garbage collection moves an entry only if the entry still names the record that is copied.
//
// Nodes of large collections are not cached: their ranges are dropped too often. Nor is a record whose head the pointer replaces.

const (
	// LocationSize is the memory that the location cache needs for each key, in bytes.
	LocationSize = 20

	locationParts      = 128 // each has its own lock, and grows by itself
	locationsPerBucket = 4
	bucketSize         = 64
	minBuckets         = 4

	slotBits          = 14
	maxCachedLocation = 1<<(32-slotBits) - 1 // size of a record
)

// locationKey identifies the entry of a key. Different keys may share one.
type locationKey struct {
	fingerprint uint32
	slot        uint16
}

func locationKeyOf(p Position) locationKey {
	h := (p.Hash ^ uint64(p.Slot)<<HashBits ^ uint64(p.Namespace)*0x9e3779b97f4a7c15) * 0xff51afd7ed558ccd
	return locationKey{uint32(h >> 32), p.Slot % (1 << slotBits)}
}

// cachedLocation is an entry. The zero value is a free one.
type cachedLocation struct {
	fingerprint uint32
	file        uint32
	offset      uint32
	sizeAndSlot uint32
}

// newCachedLocation returns the zero value if the pointer does not fit into an entry.
func newCachedLocation(k locationKey, p pointer) cachedLocation {
	if p.file > math.MaxUint32 || p.offset > math.MaxUint32 || p.recordSize > maxCachedLocation {
		return cachedLocation{}
	}
	return cachedLocation{k.fingerprint, uint32(p.file), uint32(p.offset), uint32(p.recordSize)<<slotBits | uint32(k.slot)}
}

func (e *cachedLocation) free() bool         { return e.file == 0 }
func (e *cachedLocation) recordSize() uint64 { return uint64(e.sizeAndSlot >> slotBits) }
func (e *cachedLocation) key() locationKey {
	return locationKey{e.fingerprint, uint16(e.sizeAndSlot % (1 << slotBits))}
}

type locationBucket [locationsPerBucket]cachedLocation

// locationPart is a hash table in which each key has two buckets.
type locationPart struct {
	lock.Leaf
	buckets []locationBucket
	count   int
}

func (t *locationPart) bucketsOf(k locationKey) [2]*locationBucket {
	n := uint64(len(t.buckets))
	return [2]*locationBucket{&t.buckets[uint64(k.fingerprint)*n>>32], &t.buckets[uint64(k.fingerprint*0x9e3779b1)*n>>32]}
}

func (t *locationPart) find(k locationKey) *cachedLocation {
	if t.count == 0 {
		return nil
	}
	for _, b := range t.bucketsOf(k) {
		for i := range b {
			if !b[i].free() && b[i].key() == k {
				return &b[i]
			}
		}
	}
	return nil
}

// insert adds an entry for a key that has none, to the emptier bucket. If both are full, it evicts another entry.
func (t *locationPart) insert(e cachedLocation) {
	buckets := t.bucketsOf(e.key())
	target, maxFree := &buckets[0][(e.fingerprint>>8)%locationsPerBucket], 0
	for _, b := range buckets {
		free := 0
		for i := range b {
			if b[i].free() {
				if free++; free > maxFree {
					target, maxFree = &b[i], free
				}
			}
		}
	}
	if target.free() {
		t.count++
	}
	*target = e
}

func (t *locationPart) remove(e *cachedLocation) {
	*e = cachedLocation{}
	t.count--
}

// locationCache is safe for concurrent use. The zero value has a limit of 0, and stays empty.
type locationCache struct {
	parts      [locationParts]locationPart
	maxBuckets atomic.Int64 // of each part
	bytes      atomic.Int64

	// changes counts the checkpoints and replacements that have begun in its high half, and the open ones in its low half.
	changes atomic.Uint64
}

func (c *locationCache) beginChange() { c.changes.Add(1<<32 + 1) }
func (c *locationCache) endChange()   { c.changes.Add(math.MaxUint64) }

// lockPart locks and returns the part that has the key.
func (c *locationCache) lockPart(k locationKey) *locationPart {
	t := &c.parts[k.fingerprint%locationParts]
	t.Lock()
	return t
}

func (c *locationCache) resizeLocked(t *locationPart, buckets int) {
	old := t.buckets
	t.buckets, t.count = make([]locationBucket, buckets), 0
	c.bytes.Add(int64(buckets-len(old)) * bucketSize)
	for i := 0; i < len(old) && buckets > 0; i++ {
		for _, e := range old[i] {
			if !e.free() {
				t.insert(e)
			}
		}
	}
}

// setLocked replaces the entry of a key. A free entry removes it.
func (c *locationCache) setLocked(t *locationPart, k locationKey, e cachedLocation) {
	if old := t.find(k); old != nil {
		t.remove(old)
	}
	if e.free() {
		return
	}
	n, limit := len(t.buckets), int(c.maxBuckets.Load())
	if t.count*LocationSize >= n*bucketSize && n+n/16 < limit {
		c.resizeLocked(t, min(max(n+n/4, minBuckets), limit))
	}
	if len(t.buckets) > 0 {
		t.insert(e)
	}
}

func (c *locationCache) get(p Position) (e cachedLocation) {
	k := locationKeyOf(p)
	t := c.lockPart(k)
	defer t.Unlock()
	if found := t.find(k); found != nil {
		e = *found
	}
	return e
}

// noteWrite records that a checkpoint stores raw, a pointer or an inline value, for a key. raw is nil for a deletion.
func (c *locationCache) noteWrite(p Position, raw []byte) {
	if p.Namespace&Nodes != 0 {
		return
	}
	k, e := locationKeyOf(p), cachedLocation{}
	if isPointer(raw) {
		if to, err := decodePointer(raw); err == nil {
			e = newCachedLocation(k, to)
		}
	}
	t := c.lockPart(k)
	defer t.Unlock()
	c.setLocked(t, k, e)
}

// noteRead adds the result of a lookup in Pebble. changesBefore is the value of changes before the iterator was opened.
func (c *locationCache) noteRead(p Position, at pointer, changesBefore uint64) {
	if p.Namespace&Nodes != 0 || uint32(changesBefore) != 0 || c.maxBuckets.Load() == 0 {
		return
	}
	k := locationKeyOf(p)
	t := c.lockPart(k)
	defer t.Unlock()
	if c.changes.Load() == changesBefore {
		c.setLocked(t, k, newCachedLocation(k, at))
	}
}

// noteMove records that garbage collection has copied a record. raw is the new pointer.
func (c *locationCache) noteMove(p Position, from pointer, raw []byte) {
	to, err := decodePointer(raw)
	if err != nil {
		return
	}
	k := locationKeyOf(p)
	t := c.lockPart(k)
	defer t.Unlock()
	if e := t.find(k); e != nil && *e == newCachedLocation(k, from) {
		c.setLocked(t, k, newCachedLocation(k, to))
	}
}

// slotSet is a bitmap of slots.
type slotSet [1 << slotBits / 64]uint64

func (s *slotSet) add(slot uint16)      { s[int(slot/64)%len(s)] |= 1 << (slot % 64) }
func (s *slotSet) has(slot uint16) bool { return s[slot/64]&(1<<(slot%64)) != 0 }

// removeSlots removes the entries of the given slots, or all entries if slots is nil.
func (c *locationCache) removeSlots(slots *slotSet) {
	for i := range c.parts {
		t := &c.parts[i]
		t.Lock()
		if slots == nil {
			c.resizeLocked(t, 0)
		}
		for b := range t.buckets {
			for j := range t.buckets[b] {
				if e := &t.buckets[b][j]; !e.free() && slots.has(e.key().slot) {
					t.remove(e)
				}
			}
		}
		t.Unlock()
	}
}

// SetLocationLimit bounds the memory in which the store caches the locations of values, and returns the bytes in use, which are on the
// Go heap. The limit is 0 after Open.
func (s *Store) SetLocationLimit(bytes int64) (used int64) {
	c := &s.locations
	limit := int(bytes / (locationParts * bucketSize))
	if previous := c.maxBuckets.Swap(int64(limit)); int64(limit) < previous {
		for i := range c.parts {
			t := &c.parts[i]
			t.Lock()
			if len(t.buckets) > limit {
				c.resizeLocked(t, limit-limit/32) // with a margin, since limits tend to fall in small steps
			}
			t.Unlock()
		}
	}
	return c.bytes.Load()
}
