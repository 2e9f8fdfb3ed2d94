package index

import "github.com/larder-db/larder/internal/lock"

// A vector search looks up the records of its results one by one, and each lookup in Pebble costs as much as scanning a
// hundred vectors. The recordCache keeps recently used records. It is direct-mapped, and has no pointers.
//
// Views of different ages share it. A slot therefore records the first view in which all IDs that map to it have their
// current records. Older views neither read nor fill the slot.
type recordCache struct {
	slots []recordSlot
	locks [64]lock.Leaf // by slot
}

type recordSlot struct {
	validFrom uint64 // see View.sequence
	index, id uint32 // index is 0 if the slot is empty
	size      uint8
	value     [recordSlotBytes - 17]byte
}

const recordSlotBytes = 128

func newRecordCache(bytes uint64) *recordCache {
	return &recordCache{slots: make([]recordSlot, max(bytes/recordSlotBytes, 1))}
}

// lock returns the slot of a document, and its mutex, which is locked.
func (c *recordCache) lock(index, id uint32) (*recordSlot, *lock.Leaf) {
	i := (id + index*0x9e3779b1) % uint32(len(c.slots))
	mu := &c.locks[i%uint32(len(c.locks))]
	mu.Lock()
	return &c.slots[i], mu
}

// get appends an encoded record to dst. It returns nil if the cache lacks the record.
func (c *recordCache) get(dst []byte, view uint64, index, id uint32) []byte {
	s, mu := c.lock(index, id)
	defer mu.Unlock()
	if view < s.validFrom || s.index != index || s.id != id {
		return nil
	}
	return append(dst, s.value[:s.size]...)
}

// put offers a record that a view has read.
func (c *recordCache) put(view uint64, index, id uint32, value []byte) {
	s, mu := c.lock(index, id)
	defer mu.Unlock()
	if view >= s.validFrom && len(value) <= len(s.value) {
		s.index, s.id, s.size = index, id, uint8(copy(s.value[:], value))
	}
}

// invalidate must be called before a view with another record of the document is published.
func (c *recordCache) invalidate(view uint64, index, id uint32) {
	s, mu := c.lock(index, id)
	defer mu.Unlock()
	s.validFrom, s.index = view, 0
}
