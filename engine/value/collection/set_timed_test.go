package collection

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// Expired members are invisible in integer sets, small sets and large sets.
func TestTimedSetsMatchModel(t *testing.T) {
	for seed := range uint64(8) {
		r := rand.New(rand.NewPCG(seed, 19))
		m := newMemHome(t)
		var s Set
		s.Open(m)
		model := map[string]int64{}
		m.now = 1 << 40
		randomMember := func() []byte {
			if seed%4 == 0 {
				return strconv.AppendInt(nil, int64(r.IntN(120)), 10)
			}
			return member(r, []int{60, 100, 1500}[seed%3])
		}
		for i := range rounds {
			m.now += r.Int64N(3)
			maps.DeleteFunc(model, func(_ string, at int64) bool { return at != 0 && m.now > at })
			if len(model) == 0 {
				m.Drop()
			}
			x := randomMember()
			old, exists := model[string(x)]
			switch op := r.IntN(20); {
			case op < 7 && growing(i), op < 2:
				if s.Add(x) == exists {
					t.Fatalf("Add(%q) = %v, want %v", x, exists, !exists)
				}
				model[string(x)] = old
			case op < 10:
				if s.Remove(x) != exists {
					t.Fatalf("Remove(%q) = %v, want %v", x, !exists, exists)
				}
				delete(model, string(x))
			case op < 15:
				if !s.MayEnd() {
					all := slices.Clone(slices.Collect(func(yield func(value.Field) bool) {
						for f := range s.Members() {
							if f.Name = bytes.Clone(f.Name); !yield(f) {
								return
							}
						}
					}))
					m.Drop()
					s.FillUntil(len(all), slices.Values(all))
				}
				at := int64(0)
				if r.IntN(3) > 0 {
					at = m.now + r.Int64N(3000)
				}
				if s.SetDeadline(x, at); exists {
					model[string(x)] = at
				}
			case op < 16:
				before := s.Len()
				if s.Expire(r.IntN(20), nil); s.Len() != before {
					t.Fatalf("Len() = %d after Expire, want %d", s.Len(), before)
				}
			}
			if at, ok := s.Deadline(x); at != model[string(x)] || ok != s.Has(x) {
				t.Fatalf("Deadline(%q) = %d, %v, want %d", x, at, ok, model[string(x)])
			}
			if i%53 == 0 {
				checkTimedSet(t, &s, model)
			}
		}
	}
}

func checkTimedSet(t *testing.T, s *Set, model map[string]int64) {
	t.Helper()
	var all []string
	first := int64(0)
	for f := range s.Members() {
		all = append(all, string(f.Name))
		if want, ok := model[string(f.Name)]; !ok || f.Deadline != want {
			t.Fatalf("the deadline of %q is %d, want %d (in the model: %v)", f.Name, f.Deadline, want, ok)
		}
		if f.Deadline != 0 && (first == 0 || f.Deadline < first) {
			first = f.Deadline
		}
	}
	if len(all) != len(model) || s.Len() != len(model) || s.FirstDeadline() != first {
		t.Fatalf("Members returned %d and Len is %d, want %d; the first deadline is %d, want %d", len(all), s.Len(), len(model), s.FirstDeadline(), first)
	}
	for i, m := range all {
		if i < 50 && string(s.At(i)) != m {
			t.Fatalf("member %d is %q, want %q", i, s.At(i), m)
		}
	}
	seen := 0
	for cursor := uint64(0); ; {
		cursor = s.Scan(cursor, 10, func([]byte) { seen++ })
		if cursor == 0 {
			break
		}
	}
	if seen != len(model) {
		t.Fatalf("Scan returned %d members, want %d", seen, len(model))
	}
	if _, large := s.load(); len(model) > 0 && first == 0 && !large && s.enc == value.Timed {
		t.Fatal("a small set without deadlines still has the timed encoding")
	}
}
