package collection

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// limitedHome returns only a limited number of nodes, like the home of a read on an event loop. It must not be modified.
type limitedHome struct {
	*memHome
	left int
}

func (l *limitedHome) Node(id uint32) []byte {
	if l.left--; l.left < 0 {
		return nil
	}
	return l.memHome.Node(id)
}

// A read terminates without a panic, whichever node access is the first to fail.
func TestReadsAbortAtAnyUnavailableNode(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	const n = 12000
	hash, list, set, zset := newMemHome(t), newMemHome(t), newMemHome(t), newMemHome(t)
	var h Hash
	var l List
	var s, s2 Set
	var z ZSet
	h.Open(hash)
	l.Open(list)
	s.Open(set)
	z.Open(zset)
	for i := range n {
		m := fmt.Append(nil, "member", i)
		h.Set(m, m)
		l.Insert(i, m)
		s.Add(m)
		z.Set(m, float64(i))
	}
	m := []byte("member77")
	reads := map[string]func(wrap func(m *memHome) Home){
		"hash": func(wrap func(m *memHome) Home) {
			h.Open(wrap(hash))
			for range h.All() {
			}
		},
		"hash scan": func(wrap func(m *memHome) Home) { h.Open(wrap(hash)); h.Scan(1<<61, n, func(_, _ []byte) {}) },
		"hash at":   func(wrap func(m *memHome) Home) { h.Open(wrap(hash)); h.Places()(n / 2); h.Get(m) },
		"list": func(wrap func(m *memHome) Home) {
			l.Open(wrap(list))
			for range l.From(0) {
			}
		},
		"list backward": func(wrap func(m *memHome) Home) {
			l.Open(wrap(list))
			for range l.Backward(n - 1) {
			}
		},
		"sets": func(wrap func(m *memHome) Home) {
			home := wrap(set)
			s.Open(home)
			s2.Open(home)
			for range Intersect([]*Set{&s, &s2}) {
			}
		},
		"sorted set": func(wrap func(m *memHome) Home) {
			z.Open(wrap(zset))
			for range z.From(1) {
			}
			for range z.Backward(n - 2) {
			}
		},
		"ranks": func(wrap func(m *memHome) Home) {
			z.Open(wrap(zset))
			z.Rank(m)
			z.At(n / 2)
			z.Below(5, true)
			z.BelowLex(m, true)
		},
	}
	for name, read := range reads {
		for limit := 0; ; limit++ {
			var homes []*limitedHome
			func() {
				defer func() {
					if x := recover(); x != nil {
						t.Fatalf("%s: panic with a limit of %d nodes: %v", name, limit, x)
					}
				}()
				read(func(m *memHome) Home {
					homes = append(homes, &limitedHome{m, limit})
					return homes[len(homes)-1]
				})
			}()
			if homes[0].left >= 0 {
				break
			}
		}
	}
}

// Members with long common prefixes need long separator keys, which must not make the tree tall.
func TestLongCommonPrefixesKeepTreeShallow(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	m := newMemHome(t)
	var z ZSet
	z.Open(m)
	prefix := bytes.Repeat([]byte("x"), 1500)
	n := long.Shrink(5000, 1000)
	for i := range n {
		z.Set(fmt.Appendf(prefix[:1500:1500], "%08d", i), 0)
	}
	m.check(scored, pairs)
	if height := readRoot(m.root).heights[scoreTree]; height > 8 {
		t.Fatalf("%d members: the tree has height %d, want at most 8", n, height)
	}
	for i := range n {
		if !z.Remove(fmt.Appendf(prefix[:1500:1500], "%08d", i*7919%n)) {
			t.Fatalf("member %d is missing", i)
		}
		if i%500 == 0 {
			m.check(scored, pairs)
		}
	}
}
