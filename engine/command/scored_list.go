package command

import (
	"bytes"
	"encoding/binary"
	"iter"
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
)

// scoredMember is a member with its score.
type scoredMember struct {
	member []byte
	score  float64
}

// scoredList holds copies of any number of members and their scores in scratch space. Each record is the score (8
// bytes) followed by the member.
type scoredList struct {
	*scratch.List
	key func(m []byte, score float64) uint64 // returns the sort key of a record
}

const scoreSize = 8

// compareMembers orders two records by their members.
func compareMembers(a, b []byte) int { return bytes.Compare(a[scoreSize:], b[scoreSize:]) }

// newListInOrder returns a list that yields its members in insertion order.
func newListInOrder(tx *keyspace.Tx) scoredList {
	return scoredList{tx.Scratch().List(), func([]byte, float64) uint64 { return 0 }}
}

// newListByScore returns a list that yields its members in sorted set order: by score, then by member.
func newListByScore(tx *keyspace.Tx) scoredList {
	return scoredList{tx.Scratch().Sorted(compareMembers), func(_ []byte, score float64) uint64 { return sortKeyOf(score) }}
}

// sortKeyOf maps a float to an integer with the same ordering. -0 equals 0, and NaN sorts first.
func sortKeyOf(f float64) uint64 {
	switch {
	case f < 0:
		return ^math.Float64bits(f)
	case f >= 0:
		return math.Float64bits(f) | 1<<63
	}
	return 0
}

// add copies a member and its score into the list.
func (l scoredList) add(m []byte, score float64) {
	var head [scoreSize]byte
	binary.LittleEndian.PutUint64(head[:], math.Float64bits(score))
	l.Add(l.key(m, score), head[:], m)
}

// all iterates over the members and their scores. A member is valid until the next one is yielded.
func (l scoredList) all() iter.Seq2[[]byte, float64] {
	return func(yield func([]byte, float64) bool) {
		for _, b := range l.All() {
			if !yield(b[scoreSize:], math.Float64frombits(binary.LittleEndian.Uint64(b))) {
				return
			}
		}
	}
}

// reversed returns a new list with the records of l in reverse order.
func reversed(tx *keyspace.Tx, l *scratch.List) *scratch.List {
	out := tx.Scratch().Sorted(scratch.Stable)
	for _, b := range l.All() {
		out.Add(uint64(l.Len()-out.Len()), b)
	}
	return out
}

// storeZSet replaces the value at key with a sorted set of members, which must be in sorted set order, and emits e. An
// empty list deletes the key.
func storeZSet(tx *keyspace.Tx, key []byte, members scoredList, e keyspace.Event) {
	exists := tx.Clear(tx.DB(), key)
	z := tx.ZSet(tx.DB(), key)
	z.Fill(members.Len(), members.all())
	emitStoreEvent(tx, key, e, members.Len() > 0, exists)
	if z.Large() {
		return
	}
	for m, score := range members.all() {
		if score == 0 { // normalize -0
			setScore(z, m, score)
		}
	}
}
