package front

import "github.com/larder-db/larder/engine/value"

// changeSet records which keys and collections have changed since ResetChanges, for readers that run in the middle of a
// log entry. A key is identified by its hash, whatever its namespace, and a collection by its number. The set has false
// positives, but no false negatives. Fills, eviction and compaction are not changes.
//
// Most entries end before any reader asks. So a change is only appended to a list, which is moved to a Bloom filter when
// it is full or readers are admitted.
type changeSet struct {
	recent [256]uint64
	count  int // used elements of recent

	filter     *[changeFilterWords]uint64 // allocated on first use
	filterUsed bool
	all        bool // any key may have changed
}

// With two bits per change, the filter has one false positive in 500 after 10 000 changed keys.
const (
	changeFilterBits  = 13
	changeFilterWords = 1 << changeFilterBits
)

// filterBits returns the word of the filter and the bits within it that stand for a hash or a collection's number.
func filterBits(id uint64) (word, bits uint64) {
	h := (id ^ id>>24) * 0x9e3779b97f4a7c15
	return h >> (64 - changeFilterBits), 1<<(h>>45&63) | 1<<(h>>39&63)
}

// noteChange records a change of the key or node at l.
func (f *Front) noteChange(l *Loc) {
	id := l.Hash
	if l.Space.nodes {
		id >>= value.NodeBits
	}
	f.NoteKeyChanged(id)
}

// NoteKeyChanged records a change of the key with the given hash that has not reached the front yet.
func (f *Front) NoteKeyChanged(id uint64) {
	c := &f.changes
	if c.count > 0 && c.recent[c.count-1] == id { // a command changes several nodes of one collection
		return
	}
	c.recent[c.count] = id
	if c.count++; c.count == len(c.recent) {
		f.PublishChanges()
	}
}

// NoteAllChanged makes AllChanged return true until ResetChanges.
func (f *Front) NoteAllChanged() { f.changes.all = true }

// PublishChanges makes the changes so far visible to KeyChanged and NodesChanged. It needs the exclusive lock.
func (f *Front) PublishChanges() {
	c := &f.changes
	if c.count == 0 {
		return
	}
	if c.filter == nil {
		c.filter = new([changeFilterWords]uint64)
	}
	for _, id := range c.recent[:c.count] {
		word, bits := filterBits(id)
		c.filter[word] |= bits
	}
	c.count, c.filterUsed = 0, true
}

// ResetChanges forgets all changes.
func (f *Front) ResetChanges() {
	c := &f.changes
	if c.filterUsed {
		clear(c.filter[:])
	}
	c.count, c.filterUsed, c.all = 0, false, false
}

// AllChanged reports whether a namespace was dropped or NoteAllChanged was called. KeyChanged and NodesChanged do not
// reflect those changes.
func (f *Front) AllChanged() bool { return f.changes.all }

// KeyChanged reports whether a key with this hash may have changed before the last PublishChanges.
func (f *Front) KeyChanged(hash uint64) bool { return f.changes.contains(hash) }

// NodesChanged is like KeyChanged for the nodes of a collection.
func (f *Front) NodesChanged(collection uint64) bool { return f.changes.contains(collection) }

func (c *changeSet) contains(id uint64) bool {
	word, bits := filterBits(id)
	return c.filterUsed && c.filter[word]&bits == bits
}
