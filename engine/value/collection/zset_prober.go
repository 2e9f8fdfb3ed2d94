package collection

import "bytes"

// maxProbedLeaf is the size in bytes of the largest leaf that a Prober copies.
const maxProbedLeaf = 64 << 10

// A Prober looks up members of a large sorted set that does not change. It keeps a copy of the last leaf, and so is fastest if the
// members come in the order of ZSet.ByHash. It visits fewer nodes than ZSet.Score, which changes the effort.
type Prober struct {
	set                *ZSet
	leaf               chunk
	hashes             []uint64 // of the leaf's members
	minMajor, maxMajor uint64   // the leaf has all members whose hashes are strictly between these
	at                 int      // index of the first hash that is not less than the last one looked up
}

// Prober returns a Prober for a large sorted set.
func (z *ZSet) Prober() *Prober { return &Prober{set: z} }

// Score is ZSet.Score.
func (p *Prober) Score(m []byte) (score float64, ok bool) {
	q := p.set.hashKey(m)
	if q.major <= p.minMajor || q.major >= p.maxMajor {
		return p.seek(&q)
	}
	for p.at > 0 && p.hashes[p.at-1] >= q.major {
		p.at--
	}
	for p.at < len(p.hashes) && p.hashes[p.at] < q.major {
		p.at++
	}
	for i := p.at; i < len(p.hashes) && p.hashes[i] == q.major; i++ {
		if e := p.leaf.elem(i); bytes.Equal(pairs.keyOf(e), m) {
			return pairScore(e), true
		}
	}
	return 0, false
}

// seek looks a member up in the tree, and keeps its leaf.
func (p *Prober) seek(q *searchKey) (score float64, ok bool) {
	if !p.set.Large() { // it is unavailable
		return 0, false
	}
	t := p.set.tree()
	pos, found := t.seek(q)
	if pos.ok && len(pos.chunk) <= maxProbedLeaf {
		p.leaf, p.hashes = append(p.leaf[:0], pos.chunk...), p.hashes[:0]
		p.minMajor, p.maxMajor, p.at = pos.minMajor, pos.maxMajor, pos.at
		for i := range p.leaf.count() {
			p.hashes = append(p.hashes, t.home.Hash(pairs.keyOf(p.leaf.elem(i))))
		}
	}
	if !found {
		return 0, false
	}
	return pairScore(pos.elem()), true
}
