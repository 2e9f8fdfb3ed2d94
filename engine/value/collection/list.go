package collection

import (
	"bytes"
	"iter"

	"github.com/larder-db/larder/engine/value"
)

// List is a sequence of elements.
type List struct{ core }

// Open binds the list to its home.
func (l *List) Open(home Home) { l.home = home }

func (l *List) tree() tree { return tree{core: &l.core, shape: plain} }

// At returns element i, for 0 <= i < Len.
func (l *List) At(i int) []byte {
	small, large := l.load()
	if !large {
		if i >= small.count() {
			return nil
		}
		return small.elem(i)
	}
	t := l.tree()
	pos := t.seekIndex(i)
	return pos.elem()
}

// Set replaces element i, for 0 <= i < Len. v must not alias the list.
func (l *List) Set(i int, v []byte) {
	small, large := l.load()
	if !large {
		if len(small)+len(v)-len(small.elem(i)) <= smallList {
			l.replaceSmall(small, i, v)
			return
		}
		l.grow(small.cloneElements())
	}
	t := l.tree()
	if pos := t.seekIndex(i); pos.ok {
		t.replace(&pos, v)
		l.saveRoot()
	}
}

// Insert inserts v before element i, or at the end if i is Len. v must not alias the list.
func (l *List) Insert(i int, v []byte) {
	small, large := l.load()
	l.insert(small, large, i, v)
}

// Prepend inserts v at the head and returns the new length. v must not alias the list.
func (l *List) Prepend(v []byte) int {
	small, large := l.load()
	n := small.countOr(l.root.count, large)
	l.insert(small, large, 0, v)
	return n + 1
}

// Append inserts v at the tail and returns the new length. v must not alias the list.
func (l *List) Append(v []byte) int {
	small, large := l.load()
	n := small.countOr(l.root.count, large)
	l.insert(small, large, n, v)
	return n + 1
}

// insert is like Insert, given the results of load.
func (l *List) insert(small chunk, large bool, i int, v []byte) {
	if !large {
		if len(small)+chunkRoom(len(v)) <= smallList {
			l.insertSmall(small, i, v, value.Natural)
			return
		}
		l.grow(small.cloneElements())
	}
	t := l.tree()
	if pos := t.seekIndex(i); pos.ok {
		t.insert(&pos, v)
		l.root.count++
		l.saveRoot()
	}
}

// grow converts a small list with the given elements into a large one.
func (l *List) grow(elems [][]byte) {
	l.initLarge()
	b := builder{t: l.tree()}
	for _, e := range elems {
		b.add(e)
	}
	l.finish(&b)
}

// finish completes the tree that b is building, and saves the root.
func (l *List) finish(b *builder) {
	b.finish()
	l.root.count = b.count
	l.saveRoot()
}

// Fill creates the list, which must not exist, from the given elements.
func (l *List) Fill(all iter.Seq[[]byte]) {
	var first [][]byte // the elements so far, while they fit into a small list
	var b *builder
	size := chunkHeader
	for e := range all {
		if size += chunkRoom(len(e)); b == nil && size <= smallList {
			first = append(first, bytes.Clone(e))
			continue
		}
		if b == nil {
			l.initLarge()
			b = &builder{t: l.tree()}
			for _, e := range first {
				b.add(e)
			}
		}
		b.add(e)
	}
	if b != nil {
		l.finish(b)
		return
	}
	for i, e := range first {
		l.Insert(i, e)
	}
}

// RemoveRange removes the elements in [from, to). Removing the last element deletes the key.
func (l *List) RemoveRange(from, to int) {
	small, large := l.load()
	switch {
	case from >= to:
		return
	case !large:
		l.removeSmall(small, from, to)
		return
	case from == 0 && to == l.root.count:
		l.home.Drop()
		return
	}
	if t := l.tree(); t.removeSpan(span{from, to}) {
		l.root.count -= to - from
		l.saveRoot()
	}
}

// Keep removes all elements outside [from, to). Removing the last element deletes the key.
func (l *List) Keep(from, to int) {
	small, large := l.load()
	n := small.countOr(l.root.count, large)
	if from >= to {
		from, to = 0, 0
	}
	if t := l.tree(); large && from < to && t.mayRemoveMany(n-to+from) && t.removeMany(span{to, n}, span{0, from}) {
		l.root.count = to - from
		l.saveRoot()
		return
	}
	l.RemoveRange(to, n) // the tail first, so that the other indexes stay valid
	l.RemoveRange(0, from)
}

// From iterates over the indexes and elements in order, starting at index i.
func (l *List) From(i int) iter.Seq2[int, []byte] { return l.iterate(i, 1) }

// Backward iterates over the indexes and elements in reverse order, starting at index i.
func (l *List) Backward(i int) iter.Seq2[int, []byte] { return l.iterate(i, -1) }

func (l *List) iterate(i, d int) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		l.walkFrom(tree{core: &l.core, shape: plain}, i, d, yield)
	}
}

// walkFrom calls visit for each index and element from index i on, forward (d is 1) or backward (d is -1), until visit
// returns false. t is used if the collection is large.
func (c *core) walkFrom(t tree, i, d int, visit func(i int, e []byte) bool) {
	small, large := c.load()
	n, expected := small.countOr(c.root.count, large), c.expected
	if c.expected = 0; i < 0 || i >= n {
		return
	}
	if large {
		t.walk(t.seekRange(i, d, expected), d, func(e []byte) bool {
			i += d
			return visit(i-d, e)
		})
		return
	}
	passed := 0
	for ; i >= 0 && i < n; i += d {
		if passed++; !visit(i, small.elem(i)) {
			break
		}
	}
	c.home.Passed(passed)
}

// countOr returns n for a large collection, which has no chunk, and the chunk's count otherwise.
func (c chunk) countOr(n int, large bool) int {
	if large {
		return n
	}
	return c.count()
}
