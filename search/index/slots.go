package index

import (
	"math/bits"

	"github.com/larder-db/larder/engine/keyspace"
)

// Slots is a set of slots. Except in Set, a nil pointer is the empty set.
type Slots [keyspace.SlotCount / 64]uint64

// Has reports whether slot is in the set.
func (s *Slots) Has(slot int) bool { return s != nil && s[slot/64]>>(slot%64)&1 != 0 }

// Set adds or removes the slots in [from, to).
func (s *Slots) Set(from, to int, member bool) {
	for from < to {
		n := min(to-from, 64-from%64)
		if mask := (uint64(1)<<n - 1) << (from % 64); member {
			s[from/64] |= mask
		} else {
			s[from/64] &^= mask
		}
		from += n
	}
}

// Len returns the number of slots in the set.
func (s *Slots) Len() (n int) {
	if s == nil {
		return 0
	}
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// NextRange returns the first run [from, to) of consecutive slots at or after start. It is empty if there is none.
func (s *Slots) NextRange(start int) (from, to int) {
	for from = start; from < keyspace.SlotCount && !s.Has(from); {
		from++
	}
	for to = from; to < keyspace.SlotCount && s.Has(to); {
		to++
	}
	return from, to
}

// Union returns the slots that are in either set. Like Without, it modifies neither, and returns nil for an empty set.
func (s *Slots) Union(t *Slots) *Slots {
	return s.combine(t, func(a, b uint64) uint64 { return a | b })
}

// Without returns the slots that are not in t.
func (s *Slots) Without(t *Slots) *Slots {
	return s.combine(t, func(a, b uint64) uint64 { return a &^ b })
}

func (s *Slots) combine(t *Slots, op func(a, b uint64) uint64) *Slots {
	if s == nil && t == nil {
		return nil
	}
	result := new(Slots)
	if s != nil {
		*result = *s
	}
	for i := 0; t != nil && i < len(t); i++ {
		result[i] = op(result[i], t[i])
	}
	if *result == (Slots{}) {
		return nil
	}
	return result
}

// SlotRange returns the set of the slots in [from, to).
func SlotRange(from, to int) *Slots {
	s := new(Slots)
	s.Set(from, to, true)
	return s
}
