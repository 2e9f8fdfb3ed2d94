package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

func sPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	count := int64(-1) // one, not as a set
	if len(args) > 3 {
		w.Error(reply.Syntax)
		return
	}
	if len(args) == 3 {
		var ok bool
		if count, ok = positiveArg(w, args[2]); !ok {
			return
		}
	}
	s, ok := openSet(tx, args[1], w)
	if !ok {
		return
	}
	size := int64(s.Len())
	switch {
	case count < 0 && size == 0:
		w.Null()
	case count < 0:
		popOne(tx, s, w)
	case count >= size && size > intSetCount: // too many to be sorted as integers
		w.Set(int(size))
		for m := range s.All() {
			w.Bulk(m)
		}
		tx.Delete(tx.DB(), args[1])
	case count >= size:
		replySet(collect(tx, s.All()), w)
		tx.Delete(tx.DB(), args[1])
	case s.Timed() != nil:
		popTimed(tx, s, int(count), w)
	case count/5 >= size-count && (size-count <= maxRefilled || tx.Level() < boundedPops):
		popMost(tx, args[1], s, int(size-count), w)
	default:
		w.Set(int(count))
		for range count {
			popOne(tx, s, w)
		}
	}
}

// maxRefilled is the number of remaining members up to which SPOP builds the set again instead of removing the others.
const maxRefilled = 1024

// popOne removes a member and answers with it.
func popOne(tx *keyspace.Tx, s *collection.Set, w reply.Writer) {
	m := bytes.Clone(drawMember(tx, s))
	w.Bulk(m)
	s.Remove(m)
}

// drawMember draws one member.
func drawMember(tx *keyspace.Tx, s *collection.Set) []byte {
	if h := s.Timed(); h != nil {
		d := newFieldDraw(tx, h)
		m, _ := d.next()
		return m
	}
	return s.At(draw(tx, s.Len()))
}

// popTimed removes and answers with count members of a set in which some have deadlines.
func popTimed(tx *keyspace.Tx, s *collection.Set, count int, w reply.Writer) {
	popped := tx.Scratch().List()
	at := s.Timed().Places()
	sample(tx, count, s.Len(), func(place int) {
		m, _ := at(place)
		popped.Add(0, m)
	})
	w.Set(count)
	for m := range popped.Values() {
		w.Bulk(m)
		s.Remove(m)
	}
}

// popMost removes and answers with all members but a few, which make up the set anew: as in Redis, it may thereby
// become a set of integers again. It keeps its time to live.
func popMost(tx *keyspace.Tx, key []byte, s *collection.Set, keep int, w reply.Writer) {
	left := s.Len()
	w.Set(left - keep)
	kept := tx.Scratch().List()
	for m := range s.All() {
		if draw(tx, left) < keep {
			kept.Add(0, m)
			keep--
		} else {
			w.Bulk(m)
		}
		left--
	}
	refill(tx, key, func(s *collection.Set) { s.Fill(kept.Len(), kept.Values()) })
}

// refill stores a set anew in its place. The key keeps its time to live and its protection from eviction.
func refill(tx *keyspace.Tx, key []byte, fill func(s *collection.Set)) *collection.Set {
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

// sRandMember answers with one member, with a number of distinct ones, or, where the number is negative, with as many
// that may repeat.
func sRandMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) == 2 {
		s, ok := openSet(tx, args[1], w)
		switch {
		case !ok:
		case s.Len() == 0:
			w.Null()
		default:
			w.Bulk(drawMember(tx, s))
		}
		return
	}
	if len(args) > 3 {
		w.Error(reply.Syntax)
		return
	}
	count, ok := drawsArg(w, args[2])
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
	case count < -mostRepeats:
		w.Error(drawsOutOfRange)
	case s.Timed() != nil:
		replyDrawnFields(tx, s.Timed(), int(count), false, w)
	case count < 0:
		w.Array(int(-count))
		for range -count {
			w.Bulk(s.At(draw(tx, size)))
		}
	case count >= int64(size):
		w.Array(size)
		for m := range s.All() {
			w.Bulk(m)
		}
	default:
		w.Array(int(count))
		sample(tx, int(count), size, func(place int) { w.Bulk(s.At(place)) })
	}
}
