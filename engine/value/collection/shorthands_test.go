package collection

import (
	"github.com/larder-db/larder/engine/value"
)

// This file has the accessors and shorthands that only tests use.

// Integers reports whether the set is small and contains only integers, like an intset in Redis.
func (s *Set) Integers() bool {
	s.load()
	return s.enc == value.Integers
}
