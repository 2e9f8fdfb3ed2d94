package collection

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// corruptHome is a home whose nodes pass CheckNode but may be mutually inconsistent. A missing node is reported as unavailable.
type corruptHome struct{ *memHome }

func (h corruptHome) Node(id uint32) []byte { return h.nodes[id] }

func (h corruptHome) ResizeNode(id uint32, n int) []byte {
	h.nodes[id] = resized(h.nodes[id], n)
	return h.nodes[id]
}

func (h corruptHome) AddNode(id uint32, n int) []byte {
	h.nodes[id] = make([]byte, n)
	return h.nodes[id]
}

func (h corruptHome) RemoveNode(id uint32) { delete(h.nodes, id) }

// corruptNodes changes random bytes in random nodes, such that each node still passes CheckNode.
func corruptNodes(m *memHome, r *rand.Rand) {
	for id := range uint32(len(m.nodes)) {
		b := m.nodes[id]
		if len(b) == 0 || r.IntN(3) > 0 {
			continue
		}
		for range 1 + r.IntN(4) {
			at := r.IntN(len(b))
			if r.IntN(2) == 0 {
				at = r.IntN(min(len(b), 40))
			}
			old := b[at]
			b[at] = byte(r.Uint32())
			if CheckNode(b) != nil {
				b[at] = old
			}
		}
	}
}

// Nodes that pass CheckNode but misdescribe their children cause no panic and no endless loop.
func TestInconsistentNodes(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for seed := range long.Shrink(long.Or[uint64](150, 36), 12) {
		r := rand.New(rand.NewPCG(seed, 5))
		m := newMemHome(t)
		home := corruptHome{m}
		var l List
		var z ZSet
		var h Hash
		kind := seed % 3
		n := 800 + r.IntN(1500)
		l.Open(home)
		z.Open(home)
		h.Open(home)
		name := func(i int) []byte { return fmt.Append(nil, "a member that is rather long, number ", i) }
		for i := range n {
			switch kind {
			case 0:
				l.Insert(i, name(i))
			case 1:
				z.Set(name(i), float64(i))
			default:
				h.Set(name(i), name(i))
			}
		}
		corruptNodes(m, r)
		for range 60 {
			i := r.IntN(n)
			switch {
			case m.root == nil:
			case kind == 0:
				useList(&l, r, name(i))
			case kind == 1:
				useZSet(&z, r, name(i))
			default:
				h.Get(name(i))
				h.Set(name(i), name(i*7))
				h.Delete(name(r.IntN(n)))
				h.Scan(r.Uint64()>>2, 100, func(_, _ []byte) {})
			}
		}
	}
}

func useList(l *List, r *rand.Rand, v []byte) {
	i := r.IntN(max(l.Len(), 1))
	l.At(i)
	l.Set(i, v)
	l.Insert(i, v)
	l.RemoveRange(i, min(i+r.IntN(100), l.Len()))
	for range l.Backward(i) {
	}
}

func useZSet(z *ZSet, r *rand.Rand, m []byte) {
	i := r.IntN(max(z.Len(), 1))
	z.At(i)
	z.Rank(m)
	z.Set(m, float64(r.IntN(100)))
	z.Remove(m)
	z.RemoveRange(i, min(i+r.IntN(100), z.Len()))
	for range z.From(i) {
	}
}

// Like TestInconsistentNodes, for streams with consumer groups.
func TestInconsistentStreamNodes(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for seed := range long.Shrink(long.Or[uint64](60, 15), 5) {
		r := rand.New(rand.NewPCG(seed, 6))
		m := newMemHome(t)
		home := corruptHome{m}
		var s Stream
		s.Open(home)
		n := 500 + r.IntN(1000)
		g := s.AddGroup([]byte("g"), value.EntryID{}, 0)
		c, other := s.AddConsumer(g, []byte("c"), 0, 0), s.AddConsumer(g, []byte("other"), 0, 0)
		id := func(i int) value.EntryID { return value.EntryID{Ms: uint64(i), Seq: uint64(i % 3)} }
		for i := 1; i <= n; i++ {
			s.Append(id(i), randomFields(r))
			s.Deliver(g, c, Pending{ID: id(i), Count: 1})
		}
		corruptNodes(m, r)
		for range 40 {
			i := id(r.IntN(n))
			useStream(&s, r, g, c, other, i)
			if now, ok := s.Last(); ok && now.Compare(s.Past().Last) < 0 {
				next, _ := s.Past().Last.Next()
				s.Append(next, randomFields(r))
			}
		}
		s.RemoveConsumer(g, []byte("c"), c)
		s.RemoveGroup([]byte("g"), g)
	}
}

func useStream(s *Stream, r *rand.Rand, g Group, c, other Consumer, id value.EntryID) {
	s.Has(id)
	s.Before(id)
	s.Delete(id)
	s.Trim(r.IntN(30))
	for e := range s.Backward(id) {
		for range e.Fields {
		}
	}
	s.Acknowledge(g, id)
	s.Deliver(g, other, Pending{ID: id})
	for range s.PendingFrom(g, id) {
	}
	for range s.HeldFrom(g, c, id) {
	}
	s.HeldCount(g, c)
	s.LastPending(g)
	s.AddConsumer(g, binary.BigEndian.AppendUint32(nil, r.Uint32()), 0, 0)
}
