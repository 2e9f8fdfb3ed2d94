package collection

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/long"
)

// descend returns a member's leaf and its estimated offset there, or nil if there is no leaf.
func descend(m *memHome, kind value.Kind, member []byte) (leaf []byte, at int) {
	d, ok := Descend(kind, m.enc, m.root, member, m.Hash(member))
	for ok && !d.AtLeaf() {
		ok = d.Pass(m.nodes[d.Node])
	}
	if !ok {
		return nil, 0
	}
	return m.nodes[d.Node], d.Guess(m.nodes[d.Node])
}

// A descent reaches the same leaf as a search, for existing and missing members, and estimates an offset near the element.
func TestDescentMatchesSearch(t *testing.T) {
	for _, kind := range []value.Kind{value.Hash, value.Set, value.ZSet} {
		m := newMemHome(t)
		var h Hash
		var s Set
		var z ZSet
		h.Open(m)
		s.Open(m)
		z.Open(m)
		in := map[value.Kind]*hashed{value.Hash: &h.hashed, value.Set: &s.hashed, value.ZSet: &z.hashed}[kind]
		add := func(member []byte) {
			switch kind {
			case value.Hash:
				h.Set(member, []byte("value"))
			case value.Set:
				s.Add(member)
			default:
				z.Set(member, float64(len(member)))
			}
		}
		add([]byte("small"))
		if leaf, _ := descend(m, kind, []byte("small")); leaf != nil {
			t.Errorf("%v: the descent found a leaf in a small collection", kind)
		}
		n := long.Shrink(20_000, 5_000) / long.RaceFactor
		for i := range n {
			add(fmt.Append(nil, "member", i))
		}
		far := 0
		for i := range 2 * n {
			member := fmt.Append(nil, "member", i)
			in.load()
			q := in.hashKey(member)
			tree := in.tree()
			pos, found := tree.seek(&q)
			leaf, at := descend(m, kind, member)
			if leaf == nil || &leaf[0] != &m.nodes[pos.leaf][0] {
				t.Fatalf("%v: the descent to %s reached a different leaf than the search", kind, member)
			}
			if from, _ := pos.chunk.span(min(pos.at, pos.chunk.count()-1)); found && max(at-1-from, from-at+1) > 1000 {
				far++
			}
		}
		if far > n/100 {
			t.Errorf("%v: %d of %d estimates are far from the element, want at most a hundredth", kind, far, n)
		}
	}
}

// hintingHome is a home that suggests the same path for every member.
type hintingHome struct {
	*memHome
	path Path
}

func (h *hintingHome) PathTo(uint64) Path { return h.path }

// A search finds the same position with its own path, another member's path, a random path, and none.
func TestPathDoesNotChangeSearch(t *testing.T) {
	home := &hintingHome{memHome: newMemHome(t)}
	var h Hash
	h.Open(home)
	const fields = 3000
	for i := range fields {
		h.Set(fmt.Append(nil, "field", i), make([]byte, 400))
	}
	if h.load(); h.root.heights[0] < 3 {
		t.Fatalf("the tree has height %d, want at least 3", h.root.heights[0])
	}
	random := rand.New(rand.NewPCG(1, 2))
	tree := h.tree()
	var previous Path
	for i := range 2 * fields {
		q := h.hashKey(fmt.Append(nil, "field", i))
		d, ok := Descend(value.Hash, home.enc, home.root, q.member, q.major)
		for ok && !d.AtLeaf() {
			ok = d.Pass(home.nodes[d.Node])
		}
		home.path = 0
		want, _ := tree.seek(&q)
		for depth, s := range want.pages[:want.depth] {
			if got := d.Path.child(uint8(want.depth - depth)); got != int(s.at) {
				t.Fatalf("%s: the path has child %d at depth %d, want %d", q.member, got, depth, s.at)
			}
		}
		for _, home.path = range []Path{d.Path, d.Path + 1, d.Path - 1, previous, Path(random.Uint64())} {
			if got, _ := tree.seek(&q); got.pages != want.pages || got.leaf != want.leaf || got.at != want.at {
				t.Fatalf("%s with path %#x: got element %d of leaf %d, want %d of %d", q.member, home.path, got.at, got.leaf, want.at, want.leaf)
			}
		}
		previous = d.Path
	}
}

// With nodes that pass CheckNode but are mutually inconsistent, a descent stops early or returns an offset within a node.
func TestDescentWithInconsistentNodes(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	for seed := range long.Shrink[uint64](20, 6) {
		m := newMemHome(t)
		var s Set
		s.Open(m)
		for i := range 500 * (1 + int(seed)) {
			s.Add(fmt.Append(nil, "member", i))
		}
		r := rand.New(rand.NewPCG(seed, 6))
		corruptNodes(m, r)
		for i := range 1000 / long.RaceFactor {
			for _, kind := range []value.Kind{value.Set, value.ZSet, value.List, value.String, value.Stream} {
				if leaf, at := descend(m, kind, fmt.Append(nil, "member", i)); at < 0 || at > len(leaf) {
					t.Fatalf("seed %d: offset %d is outside a leaf of %d bytes", seed, at, len(leaf))
				}
			}
		}
	}
	if _, ok := Descend(value.Hash, value.Large, NoRoot[:10], nil, 0); ok {
		t.Error("Descend accepted a truncated root")
	}
	if _, ok := Descend(value.Hash, value.Large, NoRoot, nil, 0); ok {
		t.Error("Descend accepted an empty root")
	}
}
