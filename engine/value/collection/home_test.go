package collection

import (
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/value"
)

// memHome is a Home on the Go heap. It checks that nodes are used correctly. It moves every resized node and overwrites the old copy, which
// exposes stale slices.
type memHome struct {
	chargesVisits bool
	t             testing.TB
	root          []byte
	enc           value.Encoding
	nodes         map[uint32][]byte
	lastNumber    uint64
	due           int64 // the argument of the last call to Due
	now           int64
	seed          uint64
}

func newMemHome(t testing.TB) *memHome { return &memHome{t: t, nodes: map[uint32][]byte{}, seed: 42} }

func (m *memHome) Root() ([]byte, value.Encoding) { return m.root, m.enc }

// resized returns a copy of b with length n, and overwrites b.
func resized(b []byte, n int) []byte {
	out := make([]byte, n)
	copy(out, b)
	for i := range b {
		b[i] = 0xee
	}
	return out
}

func (m *memHome) ResizeRoot(n int, enc value.Encoding) []byte {
	m.root, m.enc = resized(m.root, n), enc
	return m.root
}

func (m *memHome) Due(at int64) {
	if first := value.FirstDeadline(value.Hash, m.enc, m.root); first != at {
		m.t.Fatalf("the root's first deadline is %d, but Due was called with %d", first, at)
	}
	m.due = at
}

func (m *memHome) Now() int64 { return m.now }

func (m *memHome) Over(deadline int64) bool { return deadline != 0 && m.now > deadline }

func (m *memHome) Drop() { m.root, m.enc, m.nodes = nil, 0, map[uint32][]byte{} }

func (m *memHome) Node(id uint32) []byte {
	b, ok := m.nodes[id]
	if !ok {
		m.t.Fatalf("node %d does not exist", id)
	}
	return b
}

func (m *memHome) ResizeNode(id uint32, n int) []byte {
	m.nodes[id] = resized(m.Node(id), n)
	return m.nodes[id]
}

func (m *memHome) WriteNode(id uint32) []byte { return m.ResizeNode(id, len(m.Node(id))) }

func (m *memHome) NewCollection() uint64 { m.lastNumber++; return m.lastNumber }

func (m *memHome) AddNode(id uint32, n int) []byte {
	if _, ok := m.nodes[id]; ok {
		m.t.Fatalf("node %d already exists", id)
	}
	m.nodes[id] = make([]byte, n)
	return m.nodes[id]
}

func (m *memHome) HasNode(id uint32) bool { _, ok := m.nodes[id]; return ok }

func (m *memHome) RemoveNode(id uint32) { m.Node(id); delete(m.nodes, id) }

func (m *memHome) Renew(keep []uint32) uint64 {
	kept := map[uint32][]byte{}
	for _, id := range keep {
		kept[id] = resized(m.Node(id), len(m.Node(id)))
	}
	m.nodes = kept
	return m.NewCollection()
}

func (m *memHome) MaySweep() bool { return true }

func (m *memHome) ChargesVisits() bool { return m.chargesVisits }

func (m *memHome) InspectNode(uint32, func([]byte)) bool { return false }

// A memHome has all nodes in memory, and offers none of the shortcuts.
func (m *memHome) KeepsSizesExact() bool             { return false }
func (m *memHome) RemoveUnreadNode(uint32) int       { panic("sizes are not kept") }
func (m *memHome) NodeBytes() int64                  { panic("sizes are not kept") }
func (m *memHome) MayBeCold() bool                   { return false }
func (m *memHome) IsCold(uint32) bool                { return false }
func (m *memHome) LoadedNode(id uint32) []byte       { return m.Node(id) }
func (m *memHome) ResidentNode(id uint32) []byte     { return m.Node(id) }
func (m *memHome) LoadNodes([]uint32)                {}
func (m *memHome) LoadSizes([]uint32)                {}
func (m *memHome) Directories() *Directories         { return nil }
func (m *memHome) DirectoryLimit() int64             { return 0 }
func (m *memHome) KeepsNodes() bool                  { return false }
func (m *memHome) PeekNode([]byte, uint32, int) bool { return false }
func (m *memHome) RecycleLeaf(uint32)                {}
func (m *memHome) CursorGroupBits() uint             { return 0 }
func (m *memHome) Scratch() scratch.Space            { return scratch.Space{} }

func (m *memHome) Unread(int, int64) {}

func (m *memHome) Reread(int) {}
func (m *memHome) Passed(int) {}

func (m *memHome) Hash(member []byte) uint64 { return xxh3.HashSeed(member, m.seed) >> 2 }

// check traverses all trees, and verifies their counts, bounds, order and sizes.
func (m *memHome) check(shapes ...shape) {
	m.t.Helper()
	if m.enc != value.Large || m.root == nil {
		if len(m.nodes) > 0 {
			m.t.Fatalf("a small collection has %d nodes, want 0", len(m.nodes))
		}
		if m.root != nil {
			kind := value.None
			if m.enc == value.Timed {
				kind = value.Hash
			}
			if err := CheckRoot(m.root, kind, m.enc); err != nil {
				m.t.Fatal(err)
			}
		}
		return
	}
	c := core{home: m}
	c.load()
	seen, size := 0, int64(0)
	for run, s := range shapes {
		n := c.checkNode(m, s, c.root.roots[run], int(c.root.heights[run])-1, nil, nil, &seen, &size)
		if n != c.root.count {
			m.t.Fatalf("tree %d has %d elements, but the root records %d", run, n, c.root.count)
		}
	}
	if due := c.root.due; due != 0 || len(shapes) == 1 && c.root.heights[deadlineTree] != 0 {
		n := c.checkNode(m, scored, c.root.roots[deadlineTree], int(c.root.heights[deadlineTree])-1, nil, nil, &seen, &size)
		h := &Hash{hashed{core: c}}
		if n == 0 || n != h.timedFields() || m.due != due {
			m.t.Fatalf("%d fields have deadlines, the earliest is %d, and Due was called with %d", n, due, m.due)
		}
	}
	if seen != len(m.nodes) || seen != int(c.root.nodes) {
		m.t.Fatalf("%d nodes are reachable, %d exist, and the root records %d", seen, len(m.nodes), c.root.nodes)
	}
	if !c.root.fits(size) {
		m.t.Fatalf("the nodes have %d bytes, but the root records %d", size, c.root.size)
	}
}

// fits reports whether the root records the given size, or roughly that size if it holds an estimate.
func (r *root) fits(size int64) bool {
	if r.estimated {
		return r.size > size/3 && r.size < size*3
	}
	return size == r.size
}

// checkNode checks a subtree whose keys must be in [low, high), and returns its number of elements.
func (c *core) checkNode(m *memHome, s shape, id uint32, level int, low, high *searchKey, seen *int, size *int64) (n int) {
	m.t.Helper()
	b := m.Node(id)
	*seen++
	*size += int64(len(b))
	if err := CheckNode(b); err != nil {
		m.t.Fatal(err)
	}
	if int(b[0]) != level {
		m.t.Fatalf("node %d has level %d, want %d", id, b[0], level)
	}
	if level == 0 {
		leaf := chunk(b[1:])
		var last *searchKey
		for i := range leaf.count() {
			e := leaf.elem(i)
			if s != plain && (low != nil && c.compare(s, e, low) < 0 || high != nil && c.compare(s, e, high) >= 0 || last != nil && c.compare(s, e, last) <= 0) {
				m.t.Fatalf("element %d of leaf %d is out of order", i, id)
			}
			last = &searchKey{c.majorOf(s, e), s.keyOf(e)}
		}
		if len(b) > leafMax && leaf.count() > 1 {
			m.t.Fatalf("a leaf with %d elements has %d bytes, want at most %d", leaf.count(), len(b), leafMax)
		}
		return leaf.count()
	}
	p := page(b)
	for i := range p.children() {
		from, to := low, high
		if i > 0 {
			from = &searchKey{p.major(i), p.prefix(i)}
		}
		if i+1 < p.children() {
			to = &searchKey{p.major(i + 1), p.prefix(i + 1)}
		}
		if s == plain {
			from, to = nil, nil
		}
		k := c.checkNode(m, s, p.id(i), level-1, from, to, seen, size)
		if k != p.count(i) {
			m.t.Fatalf("child %d of page %d has %d elements, but the page records %d", i, id, k, p.count(i))
		}
		n += k
	}
	return n
}
