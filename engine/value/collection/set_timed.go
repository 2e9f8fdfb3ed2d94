package collection

import (
	"iter"

	"github.com/larder-db/larder/engine/value"
)

// A set in which members have deadlines is stored like a hash with field deadlines and empty values (deadlines.go). A
// small set reverts to the plain form once no member has a deadline, as a small hash does. A large set keeps the form,
// which a flag in its root records.

// IsTimedSet reports whether an entry holds a set that is stored as a hash.
func IsTimedSet(kind value.Kind, enc value.Encoding, b []byte) bool {
	return kind == value.Set && (enc == value.Timed || enc == value.Large && len(b) > 3 && b[3]&flagPairs != 0)
}

// isTimed reports whether the set is stored as a hash. The entry must be loaded.
func (s *Set) isTimed(large bool) bool { return s.enc == value.Timed || large && s.root.pairs }

// Timed returns the set as a hash if it is stored as one, and nil otherwise. The caller must not modify the hash.
func (s *Set) Timed() *Hash {
	if _, large := s.load(); !s.isTimed(large) {
		return nil
	}
	return &s.pairs
}

// HasEnded reports whether m has expired but has not been removed yet.
func (s *Set) HasEnded(m []byte) bool {
	h := s.Timed()
	if h == nil {
		return false
	}
	small, large := h.load()
	e, found := h.getLoaded(small, large, m)
	return found && h.expired(e)
}

// isPlain reports whether the set is large and not stored as a hash.
func (s *Set) isPlain() bool {
	_, large := s.load()
	return large && !s.root.pairs
}

// addPair implements Add for a set that is stored as a hash. An existing member keeps its deadline.
func (s *Set) addPair(m []byte) (added bool) {
	if _, exists := s.pairs.Get(m); exists {
		return false
	}
	s.pairs.Set(m, nil)
	s.updateEncoding()
	return true
}

// updateEncoding must follow each change of a set that is stored as a hash. It converts a small set without deadlines
// to the plain form, and sets the flag in the root of a large one.
func (s *Set) updateEncoding() {
	small, large := s.load()
	switch {
	case large && !s.root.pairs:
		s.root.pairs = true
		s.saveRoot()
	case !large && s.enc == value.Natural && small.count() > 0:
		all := small.cloneElements()
		for i, e := range all {
			all[i] = pairs.keyOf(e)
		}
		pack(s.resizeSmall(packedSize(all), value.Natural), all)
	}
}

// MayEnd reports whether SetDeadline may be called. If not, the set must be rebuilt with FillUntil first.
func (s *Set) MayEnd() bool {
	small, large := s.load()
	return s.isTimed(large) || !large && small.count() <= SmallMembers
}

// FillUntil creates the set, which must not exist, from n distinct members and their deadlines. It skips expired
// members.
func (s *Set) FillUntil(n int, all iter.Seq[value.Field]) {
	s.pairs.Fill(n, all)
	s.updateEncoding()
}

// Deadline returns a member's deadline in Unix milliseconds, or 0 if it has none. ok is false if the member does not
// exist.
func (s *Set) Deadline(m []byte) (at int64, ok bool) {
	if _, large := s.load(); !s.isTimed(large) {
		return 0, s.Has(m)
	}
	return s.pairs.Deadline(m)
}

// SetDeadline sets the deadline of an existing member to at, from 1 to LastDeadline, or removes it if at is 0. MayEnd
// must be true.
func (s *Set) SetDeadline(m []byte, at int64) {
	small, large := s.load()
	if !s.isTimed(large) {
		if at == 0 || large || !s.Has(m) {
			return
		}
		all := small.cloneElements()
		for i, member := range all {
			all[i] = appendPair(nil, member, nil)
		}
		pack(s.resizeSmall(packedSize(all), value.Natural), all)
	}
	s.pairs.SetDeadline(m, at)
	s.updateEncoding()
}

// Delete is the same as Remove.
func (s *Set) Delete(m []byte) bool { return s.Remove(m) }

// FirstDeadline returns the earliest deadline of an unexpired member in Unix milliseconds, or 0 if there is none.
func (s *Set) FirstDeadline() int64 {
	if _, large := s.load(); !s.isTimed(large) {
		return 0
	}
	return s.pairs.FirstDeadline()
}

// Members is like All, but includes the deadlines.
func (s *Set) Members() iter.Seq[value.Field] {
	if _, large := s.load(); s.isTimed(large) {
		return s.pairs.Fields()
	}
	return func(yield func(value.Field) bool) {
		for m := range s.All() {
			if !yield(value.Field{Name: m}) {
				return
			}
		}
	}
}

// Expire is like Hash.Expire for the members of a set.
func (s *Set) Expire(limit int, onRemove func(m []byte)) (n int) {
	return s.ExpireWithValues(limit, withoutValue(onRemove))
}

// ExpireWithValues is Expire with the callback of Hash.ExpireWithValues. The values are empty.
func (s *Set) ExpireWithValues(limit int, onRemove func(m, val []byte)) (n int) {
	if _, large := s.load(); s.isTimed(large) {
		n = s.pairs.ExpireWithValues(limit, onRemove)
		s.updateEncoding()
	}
	return n
}

// Approach reads the nodes that Expire needs for up to limit expired members, and returns the number of those members.
func (s *Set) Approach(limit int) int {
	if _, large := s.load(); !s.isTimed(large) {
		return 0
	}
	return s.pairs.Approach(limit)
}

// Over reports whether all members have expired, in which case the key no longer exists.
func (s *Set) Over() bool {
	_, large := s.load()
	return s.isTimed(large) && s.pairs.Over()
}
