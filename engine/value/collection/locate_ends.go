package collection

import "bytes"

// LocateEnds reads the leaves that change if the given numbers of elements are removed from the head and from the tail.
func (l *List) LocateEnds(head, tail int) {
	if _, large := l.load(); large {
		t := l.tree()
		t.locateEnds(head, tail)
	}
}

// LocateEnds reads the leaves that change if the given numbers of members are removed from the lowest and from the highest ranks.
func (z *ZSet) LocateEnds(lowest, highest int) {
	if _, large := z.load(); !large {
		return
	}
	scores, n := z.scores(), z.root.count
	scores.locateEnds(lowest, highest)
	for _, s := range [...]span{{0, min(lowest, n)}, {max(n-highest, 0), n}} {
		for rank := s.from; rank < s.to; rank++ {
			pos := scores.seekIndex(rank)
			if e := pos.elem(); e != nil {
				z.Score(bytes.Clone(scored.keyOf(e)))
			}
		}
	}
}

func (t *tree) locateEnds(head, tail int) {
	n := t.root.count
	if head > 0 {
		t.locateRemoval(0)
		t.locateRemoval(min(head, n) - 1)
	}
	if tail > 0 {
		t.locateRemoval(n - 1)
		t.locateRemoval(max(n-tail, 0))
	}
}

// locateRemoval reads the leaf of element i. If that is nearly underfull, it also reads the sibling that merge would try.
func (t *tree) locateRemoval(i int) {
	pos := t.seekIndex(i)
	if !pos.ok || pos.depth == 0 || len(pos.chunk) >= leafMax/3 {
		return
	}
	s := pos.pages[pos.depth-1]
	switch p, at := t.pageOf(s.id), int(s.at); {
	case p == nil:
	case at+1 < p.children():
		t.leafOf(p.id(at + 1))
	case at > 0:
		t.leafOf(p.id(at - 1))
	}
}
