package hotkeys

import (
	"cmp"
	"slices"

	"github.com/zeebo/xxh3"
)

// summary tracks the keys with the highest sums in bounded memory, with the Space-Saving algorithm of Metwally, Agrawal
// and El Abbadi. A new key replaces the key with the lowest sum, and inherits that sum as its error bound. Count.Least
// excludes the error, so it never overestimates. Most keys do not recur soon, and admitting them all would dominate the
// cost, so a full summary admits a key only on its second occurrence.
type summary struct {
	capacity int
	seenOnce []uint32 // fingerprints of recently seen keys; nil until the summary is full
	byKey    map[dbKey]*entry
	heap     []*entry // min-heap by sum
}

// dbKey identifies a key across databases.
type dbKey struct {
	db  int
	key string
}

type entry struct {
	dbKey
	sum, maxError uint64
	heapIndex     int
}

// Count holds a key and a lower bound of its sum.
type Count struct {
	DB    int
	Key   string
	Least uint64
}

func newSummary(capacity int) *summary {
	return &summary{capacity: capacity, byKey: map[dbKey]*entry{}}
}

// add adds to a key's sum. The key is cloned if it is kept.
func (s *summary) add(db int, key []byte, n uint64) {
	if n == 0 {
		return
	}
	c := s.byKey[dbKey{db, string(key)}]
	switch {
	case c != nil:
	case len(s.heap) < s.capacity:
		c = &entry{dbKey: dbKey{db, string(key)}, heapIndex: len(s.heap)}
		s.byKey[c.dbKey] = c
		s.heap = append(s.heap, c)
		s.siftUp(c) // its sum is still 0, so it becomes the root
	case !s.seenBefore(key):
		return
	default:
		c = s.heap[0]
		delete(s.byKey, c.dbKey)
		c.db, c.key, c.maxError = db, string(key), c.sum
		s.byKey[c.dbKey] = c
	}
	c.sum += n
	s.siftDown(c)
}

// seenBefore reports whether a key was seen recently, and records its fingerprint.
func (s *summary) seenBefore(key []byte) bool {
	if s.seenOnce == nil {
		s.seenOnce = make([]uint32, 8*s.capacity)
	}
	h := xxh3.Hash(key)
	slot := &s.seenOnce[h%uint64(len(s.seenOnce))]
	seen := *slot == uint32(h>>32)
	*slot = uint32(h >> 32)
	return seen
}

func (s *summary) siftUp(c *entry) {
	for c.heapIndex > 0 {
		parent := s.heap[(c.heapIndex-1)/2]
		if parent.sum <= c.sum {
			return
		}
		s.swap(parent, c)
	}
}

func (s *summary) siftDown(c *entry) {
	for {
		i := 2*c.heapIndex + 1
		if i >= len(s.heap) {
			return
		}
		child := s.heap[i]
		if i+1 < len(s.heap) && s.heap[i+1].sum < child.sum {
			child = s.heap[i+1]
		}
		if child.sum >= c.sum {
			return
		}
		s.swap(c, child)
	}
}

func (s *summary) swap(parent, child *entry) {
	parent.heapIndex, child.heapIndex = child.heapIndex, parent.heapIndex
	s.heap[parent.heapIndex], s.heap[child.heapIndex] = parent, child
}

// counts returns all tracked keys, unsorted.
func (s *summary) counts() []Count {
	if s == nil {
		return nil
	}
	list := make([]Count, len(s.heap))
	for i, c := range s.heap {
		list[i] = Count{c.db, c.key, c.sum - c.maxError}
	}
	return list
}

// Merge adds up the counts of several event loops, and returns the topK keys in descending order of their sums.
func Merge(topK int, lists ...[]Count) []Count {
	sums := map[dbKey]uint64{}
	for _, list := range lists {
		for _, c := range list {
			sums[dbKey{c.DB, c.Key}] += c.Least
		}
	}
	all := make([]Count, 0, len(sums))
	for k, n := range sums {
		all = append(all, Count{k.db, k.key, n})
	}
	slices.SortFunc(all, func(a, b Count) int {
		return cmp.Or(cmp.Compare(b.Least, a.Least), cmp.Compare(a.DB, b.DB), cmp.Compare(a.Key, b.Key))
	})
	return all[:min(topK, len(all))]
}
