package collection

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Set is a set of members. A small set of integers is ordered by value, any other small set by insertion, and a large
// set by (hash of member, member). A set in which a member has a deadline is stored as a hash (set_timed.go).
type Set struct {
	hashed
	pairs Hash // the same set, viewed as a hash
}

// Open binds the set to its home.
func (s *Set) Open(home Home) {
	s.home = home
	s.shape, s.maxSmall = members, SmallMembers
	s.pairs.home = home
	s.pairs.shape, s.pairs.maxSmall = pairs, SmallMembers
}

// Has reports whether m is a member.
func (s *Set) Has(m []byte) bool {
	small, large := s.load()
	if s.isTimed(large) {
		_, ok := s.pairs.Get(m)
		return ok
	}
	if !large && s.enc == value.Integers {
		n, ok := value.ParseInt(m)
		if !ok {
			return false
		}
		_, ok = findInt(small, n)
		return ok
	}
	_, ok := s.getLoaded(small, large, m)
	return ok
}

// findInt returns the index at which n is or belongs in a sorted chunk of integers, and whether it is present.
func findInt(c chunk, n int64) (at int, ok bool) {
	low, high := 0, c.count()
	for low < high {
		mid := int(uint(low+high) / 2)
		have, _ := value.ParseInt(c.elem(mid))
		switch {
		case have < n:
			low = mid + 1
		case have > n:
			high = mid
		default:
			return mid, true
		}
	}
	return low, false
}

// Add adds m and reports whether it is new. m must not alias the set.
func (s *Set) Add(m []byte) bool {
	small, large := s.load()
	if s.isTimed(large) {
		return s.addPair(m)
	}
	if large || small.count() > 0 && s.enc != value.Integers {
		return s.putLoaded(small, large, m, m, len(m))
	}
	n, integer := value.ParseInt(m)
	if !integer {
		if small.count() == 0 {
			return s.putLoaded(small, false, m, m, len(m))
		}
		s.convertIntegers(small, len(m))
		return s.put(m, m, len(m))
	}
	at, ok := findInt(small, n)
	if ok {
		return false
	}
	if small.count() >= SmallIntegers {
		s.grow(small.cloneElements())
		return s.putLarge(m, m)
	}
	s.insertSmall(small, at, m, value.Integers)
	return true
}

// Fill creates the set, which must not exist, from n distinct members.
func (s *Set) Fill(n int, all iter.Seq[[]byte]) {
	if n <= SmallIntegers {
		for m := range all {
			s.Add(m)
		}
		return
	}
	_, fill := s.PrepareFill(all)
	fill(s)
}

// PrepareFill splits Fill into two steps, so that the members' sources may change in between. It copies all, which must be more than
// SmallIntegers distinct members, and returns their number. fill creates a set of the same transaction from them.
func (s *Set) PrepareFill(all iter.Seq[[]byte]) (n int, fill func(target *Set)) {
	g := s.newSorter()
	for m := range all {
		g.add(m)
	}
	return g.list.Len(), func(target *Set) { target.buildAll(&hashSorter{&target.hashed, g.list}) }
}

// convertIntegers converts a set of integers to a general set, before a member of n bytes is added.
func (s *Set) convertIntegers(small chunk, n int) {
	if small.count() >= SmallMembers || n > SmallElement {
		s.grow(small.cloneElements())
		return
	}
	s.home.ResizeRoot(len(small), value.Natural)
}

// Remove removes a member and reports whether it existed. Removing the last member deletes the key.
func (s *Set) Remove(m []byte) bool {
	small, large := s.load()
	if !s.isTimed(large) {
		return s.deleteLoaded(small, large, m)
	}
	removed := s.pairs.Delete(m)
	s.updateEncoding()
	return removed
}

// Len returns the number of members, or 0 if the key does not exist.
func (s *Set) Len() int {
	small, large := s.load()
	switch {
	case s.isTimed(large):
		return s.pairs.Len()
	case large:
		return s.root.count
	}
	return small.count()
}

// All iterates over the members in order. The set must not be modified during the iteration.
func (s *Set) All() iter.Seq[[]byte] {
	return func(yield func(m []byte) bool) {
		if _, large := s.load(); !s.isTimed(large) {
			s.each(yield)
			return
		}
		for m := range s.pairs.All() {
			if !yield(m) {
				return
			}
		}
	}
}

// At returns member i in order, for 0 <= i < Len.
func (s *Set) At(i int) []byte {
	if _, large := s.load(); !s.isTimed(large) {
		return s.elementAt(i)
	}
	m, _ := s.pairs.Places()(i) // slow if called often; such callers use Timed
	return m
}

// Scan visits about count members, starting at cursor, and returns the next cursor. Cursor 0 starts and ends an
// iteration. A small set is visited in one call. A member that exists throughout the iteration is visited exactly once.
func (s *Set) Scan(cursor uint64, count int, visit func(m []byte)) (next uint64) {
	if _, large := s.load(); s.isTimed(large) {
		return s.pairs.Scan(cursor, count, func(m, _ []byte) { visit(m) })
	}
	return s.scan(cursor, count, visit)
}

// mergeRatio is the ratio of sizes from which searching the larger set for each member of the smaller one is cheaper
// than iterating over both.
const mergeRatio = 16

// Intersect iterates over the members that all sets have, in the order of the smallest set.
func Intersect(sets []*Set) iter.Seq[[]byte] {
	bySize := slices.Clone(sets)
	slices.SortStableFunc(bySize, func(a, b *Set) int { return cmp.Compare(a.Len(), b.Len()) })
	return func(yield func(m []byte) bool) {
		if len(bySize) == 0 || bySize[0].Len() == 0 {
			return
		}
		rest := make([]*memberFilter, len(bySize)-1)
		for i, s := range bySize[1:] {
			rest[i] = newMemberFilter(s, bySize[0])
		}
	members:
		for m := range bySize[0].All() {
			for _, s := range rest {
				if !s.has(m) {
					continue members
				}
			}
			if !yield(m) {
				return
			}
		}
	}
}

// memberFilter tests a series of members against a set. If the members arrive in the set's own order and are numerous
// enough, it iterates over the set alongside them instead of searching for each.
type memberFilter struct {
	set  *Set
	next func() ([]byte, bool)
	hash uint64
	m    []byte
	done bool
}

// newMemberFilter returns a filter that tests the members of first against s.
func newMemberFilter(s, first *Set) *memberFilter {
	v := &memberFilter{set: s}
	if first.isPlain() && s.isPlain() && s.Len()/mergeRatio < first.Len() {
		v.next = s.cursor()
		v.advance()
	}
	return v
}

// Matcher returns a function like Has, for members of source in the order of All. Neither set may be modified while it is used.
func (s *Set) Matcher(source *Set) func(m []byte) bool { return newMemberFilter(s, source).has }

// advance moves to the set's next member.
func (v *memberFilter) advance() {
	m, ok := v.next()
	if v.done = !ok; ok {
		v.m, v.hash = m, v.set.home.Hash(m)
	}
}

// has reports whether the set contains m.
func (v *memberFilter) has(m []byte) bool {
	if v.next == nil {
		return v.set.Has(m)
	}
	hash := v.set.home.Hash(m)
	for !v.done && (v.hash < hash || v.hash == hash && bytes.Compare(v.m, m) < 0) {
		v.advance()
	}
	return !v.done && v.hash == hash && bytes.Equal(v.m, m)
}

// cursor returns a function that yields the next member of a large set on each call.
func (s *Set) cursor() func() ([]byte, bool) {
	s.load()
	t := s.tree()
	pos := t.seekIndex(0)
	leaf := pos.chunk
	return func() ([]byte, bool) {
		for leaf != nil && pos.at >= leaf.count() {
			if !t.stepLeaf(&pos, 1) {
				return nil, false
			}
			leaf = pos.chunk
		}
		if leaf == nil {
			return nil, false
		}
		pos.at++
		return leaf.elem(pos.at - 1), true
	}
}
