package keyspace

import (
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// DatabaseSet is a set of database numbers. Its text form lists numbers and inclusive ranges, such as "0,3-127".
type DatabaseSet struct{ low, high uint64 }

// AllDatabases returns the set of all databases.
func AllDatabases() DatabaseSet { return DatabaseSet{math.MaxUint64, math.MaxUint64} }

// DatabasesOf returns the set of the given databases, which must be valid.
func DatabasesOf(databases ...int) (s DatabaseSet) {
	for _, db := range databases {
		if db < 64 {
			s.low |= 1 << db
		} else {
			s.high |= 1 << (db - 64)
		}
	}
	return s
}

// Has reports whether the set has a database. The hidden database of notes counts as the one that it belongs to.
func (s DatabaseSet) Has(db int) bool {
	if db&64 == 0 {
		return s.low>>(db&63)&1 != 0
	}
	return s.high>>(db&63)&1 != 0
}

// IsZero reports whether the set is empty.
func (s DatabaseSet) IsZero() bool { return s == DatabaseSet{} }

// OrAll returns s, or all databases if s is empty. A migration that names no databases moves all.
func (s DatabaseSet) OrAll() DatabaseSet {
	if s.IsZero() {
		return AllDatabases()
	}
	return s
}

// Len returns the number of databases.
func (s DatabaseSet) Len() int { return bits.OnesCount64(s.low) + bits.OnesCount64(s.high) }

// Union returns the databases that are in s or t.
func (s DatabaseSet) Union(t DatabaseSet) DatabaseSet {
	return DatabaseSet{s.low | t.low, s.high | t.high}
}

// Intersect returns the databases that are in both s and t.
func (s DatabaseSet) Intersect(t DatabaseSet) DatabaseSet {
	return DatabaseSet{s.low & t.low, s.high & t.high}
}

// Minus returns the databases of s that are not in t.
func (s DatabaseSet) Minus(t DatabaseSet) DatabaseSet {
	return DatabaseSet{s.low &^ t.low, s.high &^ t.high}
}

// Overlaps reports whether s and t have a database in common.
func (s DatabaseSet) Overlaps(t DatabaseSet) bool { return !s.Intersect(t).IsZero() }

// First returns the lowest database, or 0 if the set is empty.
func (s DatabaseSet) First() int {
	if s.low != 0 {
		return bits.TrailingZeros64(s.low)
	}
	return (64 + bits.TrailingZeros64(s.high)) % Databases
}

// All yields the databases in order.
func (s DatabaseSet) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for db := range Databases {
			if s.Has(db) && !yield(db) {
				return
			}
		}
	}
}

// String returns the text form.
func (s DatabaseSet) String() string {
	var parts []string
	for db := 0; db < Databases; db++ {
		if !s.Has(db) {
			continue
		}
		from := db
		for db+1 < Databases && s.Has(db+1) {
			db++
		}
		part := strconv.Itoa(from)
		if db > from {
			part += "-" + strconv.Itoa(db)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ",")
}

// ParseDatabaseSet parses the text form of a set that is not empty.
func ParseDatabaseSet(text string) (s DatabaseSet, err error) {
	for part := range strings.SplitSeq(text, ",") {
		first, last, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			last = first
		}
		from, fromErr := strconv.ParseUint(first, 10, 8)
		to, toErr := strconv.ParseUint(last, 10, 8)
		if fromErr != nil || toErr != nil || from > to || to >= Databases {
			return DatabaseSet{}, fmt.Errorf("invalid databases %.50q: use numbers from 0 to %d, such as 1 or 1,4-6", text, Databases-1)
		}
		for db := from; db <= to; db++ {
			s = s.Union(DatabasesOf(int(db)))
		}
	}
	return s, nil
}

// MarshalText implements encoding.TextMarshaler.
func (s DatabaseSet) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *DatabaseSet) UnmarshalText(text []byte) (err error) {
	if *s = (DatabaseSet{}); len(text) > 0 {
		*s, err = ParseDatabaseSet(string(text))
	}
	return err
}

// Partition divides all databases into the largest classes that no set splits. They are ordered by their first database.
func Partition(sets []DatabaseSet) []DatabaseSet {
	classes := []DatabaseSet{AllDatabases()}
	for _, s := range sets {
		for i, class := range classes {
			if inside := class.Intersect(s); !inside.IsZero() && inside != class {
				classes[i] = inside
				classes = append(classes, class.Minus(s))
			}
		}
	}
	slices.SortFunc(classes, func(a, b DatabaseSet) int { return a.First() - b.First() })
	return classes
}
