package collection

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// longText returns an element so long that a thousand of them fill hundreds of leaves.
func longText(i int) []byte {
	return fmt.Appendf(nil, "%09d%s", i, bytes.Repeat([]byte("x"), 700+i%250))
}

// randomRange returns a range of indexes at the start, at the end or in the middle of n elements.
func randomRange(r *rand.Rand, n int) (from, to int) {
	from, to = r.IntN(n+1), r.IntN(n+1)
	if from > to {
		from, to = to, from
	}
	switch r.IntN(4) {
	case 0:
		from = 0
	case 1:
		to = n
	}
	return from, to
}

func TestListBulkRemoval(t *testing.T) {
	for seed := range uint64(4) {
		r := rand.New(rand.NewPCG(seed, 21))
		m := newMemHome(t)
		var l List
		l.Open(m)
		var model [][]byte
		for round := range 10 {
			for i := range r.IntN(1500) {
				at := len(model)
				if r.IntN(20) == 0 {
					at = r.IntN(at + 1)
				}
				v := longText(round*10000 + i)
				l.Insert(at, v)
				model = slices.Insert(model, at, v)
			}
			from, to := randomRange(r, len(model))
			if r.IntN(2) == 0 {
				l.RemoveRange(from, to)
				model = slices.Delete(model, from, to)
			} else {
				l.Keep(from, to)
				model = slices.Clone(model[from:to])
			}
			m.check(plain)
			checkList(t, &l, model, r)
		}
	}
}

func TestZSetBulkRemoval(t *testing.T) {
	for seed := range uint64(2) {
		r := rand.New(rand.NewPCG(seed, 22))
		m := newMemHome(t)
		var z ZSet
		z.Open(m)
		var model []int // members by rank
		for round := range 8 {
			for i := range r.IntN(1500) {
				n := round*10000 + i
				z.Set(longText(n), float64(n/7))
				model = append(model, n)
			}
			from, to := randomRange(r, len(model))
			if r.IntN(2) == 0 && to-from < len(model)/2 { // remove nearly everything
				from, to = min(len(model), 30), len(model)
			}
			z.RemoveRange(from, to)
			model = slices.Delete(model, from, to)
			m.check(scored, pairs)
			if z.Len() != len(model) {
				t.Fatalf("%d members, want %d", z.Len(), len(model))
			}
			i := 0
			for member, score := range z.From(0) {
				found, ok := z.Score(member)
				if !bytes.Equal(member, longText(model[i])) || score != float64(model[i]/7) || !ok || found != score {
					t.Fatalf("rank %d is %.12q with score %v in From and %v in Score, want member %d", i, member, score, found, model[i])
				}
				i++
			}
		}
	}
}

func TestStreamBulkRemoval(t *testing.T) {
	for seed := range uint64(2) {
		r := rand.New(rand.NewPCG(seed, 23))
		m := newMemHome(t)
		var s Stream
		s.Open(m)
		model := modelStream{}
		for round := range 8 {
			name := fmt.Append(nil, "group", round)
			g := s.AddGroup(name, value.EntryID{}, 0)
			c := s.AddConsumer(g, []byte("c"), 0, 0)
			pending := r.IntN(2) * r.IntN(8000)
			for i := range pending {
				s.Deliver(g, c, Pending{ID: value.EntryID{Ms: uint64(i + 1)}, Count: 1})
			}
			for range r.IntN(1500) {
				id := value.EntryID{Ms: model.past.Last.Ms + 1 + uint64(r.IntN(2))}
				fields := [][]byte{[]byte("name"), longText(int(id.Ms))}
				s.Append(id, fields)
				model.entries = append(model.entries, modelEntry{id, fields})
				model.past.Last = id
				model.past.Added++
			}
			n := r.IntN(len(model.entries) + 1)
			if r.IntN(3) == 0 {
				n = max(len(model.entries)-r.IntN(30), 0)
			}
			if got := s.Trim(n); got != n {
				t.Fatalf("Trim(%d) = %d, want %d", n, got, n)
			}
			model.entries = model.entries[n:]
			m.checkStream()
			checkStreamMatches(t, &s, &model, r)
			if s.PendingCount(g) != pending || s.HeldCount(g, c) != pending {
				t.Fatalf("%d entries are pending, %d for the consumer, want %d", s.PendingCount(g), s.HeldCount(g, c), pending)
			}
			if op := r.IntN(3); op > 0 {
				if s.RemoveConsumer(g, []byte("c"), c); s.PendingCount(g) != 0 {
					t.Fatalf("%d entries are pending after their consumer was removed, want 0", s.PendingCount(g))
				}
				if op == 2 {
					s.RemoveGroup(name, g)
				}
				m.checkStream()
				checkStreamMatches(t, &s, &model, r)
			}
		}
	}
}

// countingHome counts the leaves that are read.
type countingHome struct {
	*memHome
	leaves int
}

func (f *countingHome) Node(id uint32) []byte {
	b := f.memHome.Node(id)
	if b[0] == leafLevel || b[0] == entryLevel {
		f.leaves++
	}
	return b
}

// A bulk removal reads only the leaves that remain, or those at the edges of the range.
func TestBulkRemovalDoesNotReadRemovedLeaves(t *testing.T) {
	const n = 4000
	list := func(change func(l *List)) func(home Home, f *countingHome) {
		return func(home Home, f *countingHome) {
			var l List
			l.Open(home)
			for i := range n {
				l.Append(longText(i))
			}
			f.leaves = 0
			change(&l)
		}
	}
	stream := func(change func(s *Stream)) func(home Home, f *countingHome) {
		return func(home Home, f *countingHome) {
			var s Stream
			s.Open(home)
			for i := range n {
				s.Append(value.EntryID{Ms: uint64(i + 1)}, [][]byte{[]byte("name"), longText(i)})
			}
			f.leaves = 0
			change(&s)
		}
	}
	zset := func(home Home, f *countingHome) {
		var z ZSet
		z.Open(home)
		for i := range n {
			z.Set(longText(i), float64(i))
		}
		f.leaves = 0
		z.RemoveRange(0, n-10)
	}
	for _, x := range []struct {
		name   string
		do     func(home Home, f *countingHome)
		leaves int
	}{
		{"remove half of a list", list(func(l *List) { l.RemoveRange(0, n/2) }), 2},
		{"remove the middle of a list", list(func(l *List) { l.RemoveRange(n/4, n/2) }), 4},
		{"keep the middle of a list", list(func(l *List) { l.Keep(n/2, n/2+10) }), 10},
		{"trim half of a stream", stream(func(s *Stream) { s.Trim(n / 2) }), 2},
		{"trim all but the end of a stream", stream(func(s *Stream) { s.Trim(n - 10) }), 10},
		{"trim a whole stream", stream(func(s *Stream) { s.Trim(n) }), 0},
		{"remove all but the end of a sorted set", zset, 20},
	} {
		f := &countingHome{memHome: newMemHome(t)}
		if x.do(f, f); f.leaves > x.leaves {
			t.Errorf("%s: %d leaves were read, want at most %d", x.name, f.leaves, x.leaves)
		}
	}
}
