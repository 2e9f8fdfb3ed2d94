package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

func sPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	count := int64(-1) // no count: reply with one member instead of a set
	if len(args) > 3 {
		w.Error(reply.Syntax)
		return
	}
	if len(args) == 3 {
		var ok bool
		if count, ok = nonNegativeArg(w, args[2]); !ok {
			return
		}
	}
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	size := int64(s.Len())
	tx.CountChanges(int(min(max(count, -count), size)))
	switch {
	case count < 0 && size == 0:
		w.Null()
	case count < 0:
		popOne(tx, s, w)
	case count >= size && size > maxIntSetLen: // too large for an intset, so the reply needs no sorting
		w.Set(int(size))
		for m := range s.All() {
			w.Bulk(m)
		}
		tx.Delete(tx.DB(), args[1])
	case count >= size:
		replySet(collect(tx, s.All()), w)
		tx.Delete(tx.DB(), args[1])
	case s.Timed() != nil:
		popWithTTLs(tx, s, int(count), w)
	case count/5 >= size-count && (size-count <= maxRebuiltMembers || tx.Level() < levelBoundedPops):
		popAllBut(tx, args[1], s, int(size-count), w)
	case count > 1 && popBySweep(tx, s, int(count), int(size), w):
	default:
		w.Set(int(count))
		for popped := range int(count) {
			if popped%popsAhead == 0 && tx.Mode() == keyspace.Writing {
				announcePops(tx, s, int(size)-popped, min(int(count)-popped, popsAhead))
			}
			popOne(tx, s, w)
		}
	}
}

// popBySweep pops count of a set's size members in one pass, or returns false if that is not worthwhile.
func popBySweep(tx *keyspace.Tx, s *collection.Set, count, size int, w reply.Writer) bool {
	popped := tx.Scratch().Sorted(scratch.Stable) // random keys shuffle the reply
	swept := s.Sweep(count, func(m []byte) bool {
		isPopped := randomIndex(tx, size) < count-popped.Len()
		if isPopped {
			popped.Add(tx.Rand(), m)
		}
		size--
		return isPopped
	})
	if swept {
		w.Set(popped.Len())
		for m := range popped.Values() {
			w.Bulk(m)
		}
	}
	return swept
}

// popsAhead is the number of pops whose members are announced together. Each pop shifts the indexes of later members, so
// more would often name the wrong leaf.
const popsAhead = 32

// announcePops tells a set of the given size where its next n pops will be.
func announcePops(tx *keyspace.Tx, s *collection.Set, size, n int) {
	indexes := make([]int, n)
	for i := range indexes {
		index := indexBelow(tx.PeekRand(i), size-i)
		indexes[i] = index + i*index/size // about that many of the earlier pops precede it
	}
	s.WillRead(indexes)
}

// maxRebuiltMembers is the number of remaining members up to which SPOP rebuilds the set instead of removing the popped
// ones.
const maxRebuiltMembers = 1024

// popOne removes a random member of a non-empty set and replies with it.
func popOne(tx *keyspace.Tx, s *collection.Set, w reply.Writer) {
	m := bytes.Clone(pickRandomMember(tx, s))
	w.Bulk(m)
	s.Remove(m)
}

// pickRandomMember returns a random member of a non-empty set.
func pickRandomMember(tx *keyspace.Tx, s *collection.Set) []byte {
	if h := s.Timed(); h != nil {
		d := newFieldSampler(tx, h)
		m, _ := d.next()
		return m
	}
	return s.At(randomIndex(tx, s.Len()))
}

// popWithTTLs removes count random members from a set that has member TTLs, and replies with them.
func popWithTTLs(tx *keyspace.Tx, s *collection.Set, count int, w reply.Writer) {
	popped := tx.Scratch().List()
	at := s.Timed().Places()
	sample(tx, count, s.Len(), func(index int) {
		m, _ := at(index)
		popped.Add(0, m)
	})
	w.Set(count)
	for m := range popped.Values() {
		w.Bulk(m)
		s.Remove(m)
	}
}

// popAllBut replies with all but keep random members, and rebuilds the set from the remaining ones. As in Redis, the
// result may be an intset again. The key keeps its TTL.
func popAllBut(tx *keyspace.Tx, key []byte, s *collection.Set, keep int, w reply.Writer) {
	left := s.Len()
	w.Set(left - keep)
	kept := tx.Scratch().List()
	for m := range s.All() {
		if randomIndex(tx, left) < keep {
			kept.Add(0, m)
			keep--
		} else {
			w.Bulk(m)
		}
		left--
	}
	rebuildSet(tx, key, func(s *collection.Set) { s.Fill(kept.Len(), kept.Values()) })
}

// rebuildSet replaces the set at key with one that fill populates, and returns it. The key keeps its TTL and its
// protection from eviction.
func rebuildSet(tx *keyspace.Tx, key []byte, fill func(s *collection.Set)) *collection.Set {
	e, _ := tx.Peek(tx.DB(), key)
	expire, kept := e.Expire, tx.IsKept(tx.DB(), key)
	tx.Clear(tx.DB(), key)
	s := tx.Set(tx.DB(), key)
	fill(s)
	tx.SetExpire(tx.DB(), key, expire)
	if kept {
		tx.Keep(tx.DB(), key, true)
	}
	return s
}

// sRandMember implements SRANDMEMBER. It replies with one member, with up to count distinct members or, if count is
// negative, with -count members that may repeat.
func sRandMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) == 2 {
		s, ok := openSet(tx, args[1], w)
		switch {
		case !ok:
		case s.Len() == 0:
			w.Null()
		default:
			w.Bulk(pickRandomMember(tx, s))
		}
		return
	}
	if len(args) > 3 {
		w.Error(reply.Syntax)
		return
	}
	count, ok := randomCountArg(w, args[2])
	if !ok {
		return
	}
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	size := s.Len()
	switch {
	case size == 0:
		w.Array(0)
	case count < -maxRandomCount:
		w.Error(errRandomCountRange)
	case s.Timed() != nil:
		replyRandomFields(tx, s.Timed(), int(count), false, w)
	case count < 0:
		w.Array(int(-count))
		for range -count {
			w.Bulk(s.At(randomIndex(tx, size)))
		}
	case count >= int64(size):
		w.Array(size)
		for m := range s.All() {
			w.Bulk(m)
		}
	default:
		w.Array(int(count))
		sample(tx, int(count), size, func(index int) { w.Bulk(s.At(index)) })
	}
}
