package collection

import (
	"iter"

	"github.com/larder-db/larder/engine/value"
)

// A set some of whose members have deadlines is stored as a hash is that has them for fields, without values (deadlines.go). A small one becomes a
// plain set again once no member has a deadline any more, as a small hash does. A large one stays as it is, and its root says so.

// IsTimedSet says whether an entry holds a set that is stored as a hash.
func IsTimedSet(kind value.Kind, enc value.Encoding, b []byte) bool {
	return kind == value.Set && (enc == value.Timed || enc == value.Large && len(b) > 3 && b[3]&markPairs != 0)
}

// isTimed says, after a look, whether the set is stored as a hash.
func (s *Set) isTimed(large bool) bool { return s.enc == value.Timed || large && s.root.pairs }

// Timed are the members as a hash, if the set is stored as one; else nil. It must not be changed.
func (s *Set) Timed() *Hash {
	if _, large := s.look(); !s.isTimed(large) {
		return nil
	}
	return &s.pairs
}

// HasEnded says whether a member has ended, and was not removed yet.
func (s *Set) HasEnded(m []byte) bool {
	h := s.Timed()
	if h == nil {
		return false
	}
	small, large := h.look()
	e, found := h.getLooked(small, large, m)
	return found && h.ended(e)
}

// isPlain says whether the set is large, and not stored as a hash.
func (s *Set) isPlain() bool {
	_, large := s.look()
	return large && !s.root.pairs
}

// addPair is Add for a set that is stored as a hash. A member that is there keeps its deadline.
func (s *Set) addPair(m []byte) (added bool) {
	if _, there := s.pairs.Get(m); there {
		return false
	}
	s.pairs.Set(m, nil)
	s.settle()
	return true
}

// settle is called after each change of a set that is stored as a hash. It makes a small set plain if it has no deadlines, and marks a large one.
func (s *Set) settle() {
	small, large := s.look()
	switch {
	case large && !s.root.pairs:
		s.root.pairs = true
		s.saveRoot()
	case !large && s.enc == value.Natural && small.count() > 0:
		all := small.copies()
		for i, e := range all {
			all[i] = pairs.keyOf(e)
		}
		pack(s.resizeSmall(packedSize(all), value.Natural), all)
	}
}

// MayEnd says whether members can be given deadlines. Otherwise the set has to be put together anew, by FillUntil.
func (s *Set) MayEnd() bool {
	small, large := s.look()
	return s.isTimed(large) || !large && small.count() <= SmallMembers
}

// FillUntil stores n members with their deadlines, none twice, in a set that does not exist. Those that have ended are left out.
func (s *Set) FillUntil(n int, all iter.Seq[value.Field]) {
	s.pairs.Fill(n, all)
	s.settle()
}

// Deadline is when a member ends, Unix milliseconds; 0: never. ok is false if there is no such member.
func (s *Set) Deadline(m []byte) (at int64, ok bool) {
	if _, large := s.look(); !s.isTimed(large) {
		return 0, s.Has(m)
	}
	return s.pairs.Deadline(m)
}

// SetDeadline says when a member that is there is to end, from 1 to LastDeadline; 0: never. MayEnd has to be true.
func (s *Set) SetDeadline(m []byte, at int64) {
	small, large := s.look()
	if !s.isTimed(large) {
		if at == 0 || large || !s.Has(m) {
			return
		}
		all := small.copies()
		for i, member := range all {
			all[i] = appendPair(nil, member, nil)
		}
		pack(s.resizeSmall(packedSize(all), value.Natural), all)
	}
	s.pairs.SetDeadline(m, at)
	s.settle()
}

// Delete is Remove.
func (s *Set) Delete(m []byte) bool { return s.Remove(m) }

// FirstDeadline is when a member ends next, Unix milliseconds; 0: none will.
func (s *Set) FirstDeadline() int64 {
	if _, large := s.look(); !s.isTimed(large) {
		return 0
	}
	return s.pairs.FirstDeadline()
}

// Members are All with their deadlines.
func (s *Set) Members() iter.Seq[value.Field] {
	if _, large := s.look(); s.isTimed(large) {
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

// Expire removes members that have ended, about most of them, and returns how many. With the last member the key goes.
func (s *Set) Expire(most int, gone func(m []byte)) (n int) {
	return s.ExpireWithValues(most, withoutValue(gone))
}

// ExpireWithValues is Expire with the callback of Hash.ExpireWithValues. The values are empty.
func (s *Set) ExpireWithValues(most int, gone func(m, val []byte)) (n int) {
	if _, large := s.look(); s.isTimed(large) {
		n = s.pairs.ExpireWithValues(most, gone)
		s.settle()
	}
	return n
}

// Approach looks at the nodes that Expire needs for up to most members that have ended, and returns for how many.
func (s *Set) Approach(most int) int {
	if _, large := s.look(); !s.isTimed(large) {
		return 0
	}
	return s.pairs.Approach(most)
}

// Over says whether all members have ended: the key is there no more then.
func (s *Set) Over() bool {
	_, large := s.look()
	return s.isTimed(large) && s.pairs.Over()
}
