package collection

import (
	"bytes"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/value"
)

// ZSet is a set of members with scores, ordered by (score, member). A large one has two trees: the score tree has that
// order, and the member tree maps members to scores.
type ZSet struct{ hashed }

const (
	scoreTree  = 0
	memberTree = 1
)

// Open binds the sorted set to its home.
func (z *ZSet) Open(home Home) {
	z.home = home
	z.shape, z.treeID = pairs, memberTree
}

// scores returns the score tree.
func (z *ZSet) scores() tree { return tree{core: &z.core, treeID: scoreTree, shape: scored} }

// findSmall returns the index and score of a member of a small sorted set, and whether the member exists.
func findSmall(small chunk, m []byte) (at int, score float64, ok bool) {
	if at, ok = small.indexOf(scoreSize, m); !ok {
		return 0, 0, false
	}
	return at, unsortable(scoreOf(small.elem(at))), true
}

// Score returns a member's score.
func (z *ZSet) Score(m []byte) (score float64, ok bool) {
	small, large := z.load()
	if !large {
		_, score, ok = findSmall(small, m)
		return score, ok
	}
	e, ok := z.getLoaded(nil, true, m)
	if !ok {
		return 0, false
	}
	return pairScore(e), true
}

// pairScore returns the score in an element of the member tree.
func pairScore(e []byte) float64 {
	v := valueOf(e)
	if len(v) != scoreSize {
		return 0
	}
	return math.Float64frombits(binary.LittleEndian.Uint64(v))
}

// appendScorePair appends an element of the member tree to b.
func appendScorePair(b, m []byte, score float64) []byte {
	b = binary.AppendUvarint(b, uint64(len(m)))
	return binary.LittleEndian.AppendUint64(append(b, m...), math.Float64bits(score))
}

// scoreKey returns the search key of a member in the score tree.
func (z *ZSet) scoreKey(score float64, m []byte) searchKey {
	return searchKey{normalizeZero(sortable(score)), m}
}

// lowerBound returns the index of the first element of a small sorted set that is not less than q.
func (z *ZSet) lowerBound(small chunk, q *searchKey) int {
	t := z.scores()
	at, _ := t.search(small, q, q.major, q.major) // without bounds, it bisects until it has found some
	return at
}

// Set sets a member's score, which must not be NaN, and reports whether the member is new. m must not alias the set.
func (z *ZSet) Set(m []byte, score float64) (added bool) {
	small, large := z.load()
	if !large {
		if z.setSmall(small, m, score, &added) {
			return added
		}
		z.growScored(small.cloneElements())
	}
	q := z.hashKey(m)
	t := z.tree()
	pos, found := t.seek(&q)
	if !pos.ok {
		return false
	}
	z.elem = appendScorePair(z.elem[:0], m, score)
	if found {
		old := pairScore(pos.elem())
		if math.Float64bits(old) == math.Float64bits(score) {
			return false
		}
		t.replace(&pos, z.elem)
		z.removeScored(m, old)
	} else {
		z.prefetchLeaf(pos.chunk)
		t.insert(&pos, z.elem)
	}
	q = z.scoreKey(score, m)
	scores := z.scores()
	scores.willModify = true
	target, _ := scores.seek(&q)
	if target.ok {
		z.elem = appendScored(z.elem[:0], score, m)
		scores.insert(&target, z.elem)
	}
	if !found {
		z.root.count++
	}
	z.saveRoot()
	return !found
}

// removeScored removes a member from the score tree. If it is the only member, its empty leaf is kept for the insertion
// that follows.
func (z *ZSet) removeScored(m []byte, score float64) {
	q := z.scoreKey(score, m)
	scores := z.scores()
	scores.willModify = true
	pos, found := scores.seek(&q)
	if !found {
		return
	}
	if z.root.count > 1 {
		scores.remove(&pos, 1)
		return
	}
	old := len(pos.chunk)
	b := z.home.WriteNode(pos.leaf)
	z.resizeNode(pos.leaf, 1+old, 1+chunk(b[1:]).remove(0, 1))
}

// setSmall implements Set for a small sorted set. It returns false if the set must become large first.
func (z *ZSet) setSmall(small chunk, m []byte, score float64, added *bool) bool {
	at, old, ok := findSmall(small, m)
	*added = !ok
	if !ok && (small.count() >= SmallMembers || len(m) > SmallElement) {
		return false
	}
	z.elem = appendScored(z.elem[:0], score, m)
	q := z.scoreKey(score, m)
	to := z.lowerBound(small, &q)
	switch {
	case !ok:
		z.insertSmall(small, to, z.elem, value.Natural)
	case math.Float64bits(old) == math.Float64bits(score):
	case to == at || to == at+1: // the member keeps its rank
		z.replaceSmall(small, at, z.elem)
	default:
		b := chunk(z.home.ResizeRoot(len(small), z.enc))
		n := b.remove(at, at+1)
		if to > at {
			to--
		}
		b.insert(n, to, z.elem)
	}
	return true
}

// growScored converts a small sorted set with the given elements into a large one.
func (z *ZSet) growScored(elems [][]byte) {
	trees := z.newBuilder()
	for _, e := range elems {
		trees.add(scored.keyOf(e), unsortable(scoreOf(e)))
	}
	z.initLarge()
	trees.build()
}

// zsetBuilder sorts members for both trees of a large sorted set.
type zsetBuilder struct {
	z       *ZSet
	byScore *scratch.List
	byHash  hashSorter
	elem    []byte
}

func (z *ZSet) newBuilder() zsetBuilder {
	byMember := func(a, b []byte) int { return bytes.Compare(scored.keyOf(a), scored.keyOf(b)) }
	return zsetBuilder{z: z, byScore: z.home.Scratch().Sorted(byMember), byHash: z.newSorter()}
}

// add adds a copy of a member.
func (r *zsetBuilder) add(m []byte, score float64) {
	r.elem = appendScored(r.elem[:0], score, m)
	r.byScore.Add(normalizeZero(sortable(score)), r.elem)
	r.elem = appendScorePair(r.elem[:0], m, score)
	r.byHash.add(r.elem)
}

// build builds both trees, and saves the root. The sorted set must have no trees.
func (r *zsetBuilder) build() {
	b := builder{t: r.z.scores()}
	for _, e := range r.byScore.All() {
		b.add(e)
	}
	b.finish()
	r.byScore.Close()
	r.byHash.build()
	r.z.root.count = b.count
	r.z.saveRoot()
}

// Fill creates the sorted set, which must not exist, from n distinct members and their scores.
func (z *ZSet) Fill(n int, all iter.Seq2[[]byte, float64]) {
	if n <= SmallMembers {
		for m, score := range all {
			z.Set(m, score)
		}
		return
	}
	trees := z.newBuilder()
	for m, score := range all {
		trees.add(m, score)
	}
	z.initLarge()
	trees.build()
}

// Remove removes a member and reports whether it existed. Removing the last member deletes the key.
func (z *ZSet) Remove(m []byte) bool {
	small, large := z.load()
	if !large {
		at, _, ok := findSmall(small, m)
		if ok {
			z.removeSmall(small, at, at+1)
		}
		return ok
	}
	q := z.hashKey(m)
	t := z.tree()
	pos, found := t.seek(&q)
	if !found {
		return false
	}
	if z.root.count == 1 {
		z.home.Drop()
		return true
	}
	score := pairScore(pos.elem())
	t.remove(&pos, 1)
	z.removeScored(m, score)
	z.root.count--
	z.saveRoot()
	return true
}

// Rank returns a member's zero-based rank, and whether the member exists.
func (z *ZSet) Rank(m []byte) (rank int, ok bool) {
	small, large := z.load()
	if !large {
		at, _, ok := findSmall(small, m)
		return at, ok
	}
	score, ok := z.Score(m)
	if !ok {
		return 0, false
	}
	return z.below(normalizeZero(sortable(score)), m), true
}

// At returns the member with the given rank, for 0 <= rank < Len.
func (z *ZSet) At(rank int) (m []byte, score float64) {
	for m, score = range z.From(rank) {
		break
	}
	return m, score
}

// Below returns the number of members whose score is less than score, or also equal to it if orEqual is set. That is
// the rank of the first other member.
func (z *ZSet) Below(score float64, orEqual bool) int {
	major := normalizeZero(sortable(score))
	if orEqual {
		major++ // the next greater score
	}
	return z.below(major, nil)
}

// BelowLex returns the number of members that are less than m, or also equal to it if orEqual is set. That is the rank
// of the first other member. All scores must be equal.
func (z *ZSet) BelowLex(m []byte, orEqual bool) int {
	if z.Len() == 0 {
		return 0
	}
	_, score := z.At(0)
	if orEqual {
		m = append(bytes.Clone(m), 0) // the next greater string
	}
	return z.below(normalizeZero(sortable(score)), m)
}

// below returns the number of elements that are less than (major, m) in score order.
func (z *ZSet) below(major uint64, m []byte) int {
	small, large := z.load()
	q := searchKey{major, m}
	if !large {
		return z.lowerBound(small, &q)
	}
	t := z.scores()
	pos, _ := t.seek(&q)
	if !pos.ok {
		return 0
	}
	return t.rank(&pos)
}

// From iterates over the members and scores in ascending order, starting at a rank.
func (z *ZSet) From(rank int) iter.Seq2[[]byte, float64] { return z.iterate(rank, 1) }

// ByHash yields the members and scores of a large sorted set in the order of the members' hashes. Looking them up in that order in other
// large collections reads each leaf once.
func (z *ZSet) ByHash() iter.Seq2[[]byte, float64] {
	return func(yield func([]byte, float64) bool) {
		z.each(func(e []byte) bool { return yield(pairs.keyOf(e), pairScore(e)) })
	}
}

// Backward iterates over the members and scores in descending order, starting at a rank.
func (z *ZSet) Backward(rank int) iter.Seq2[[]byte, float64] { return z.iterate(rank, -1) }

func (z *ZSet) iterate(rank, d int) iter.Seq2[[]byte, float64] {
	return func(yield func([]byte, float64) bool) {
		z.walkFrom(z.scores(), rank, d, func(_ int, e []byte) bool {
			return yield(scored.keyOf(e), unsortable(scoreOf(e)))
		})
	}
}

// RemoveRange removes the members with ranks in [from, to).
func (z *ZSet) RemoveRange(from, to int) {
	small, large := z.load()
	switch {
	case from >= to:
		return
	case !large:
		z.removeSmall(small, from, to)
		return
	case from == 0 && to == z.root.count:
		z.home.Drop()
		return
	}
	if z.rebuildWithout(from, to) {
		return
	}
	if z.prefersSweep(to-from, int(z.root.nodes)/2) {
		z.sweepRange(from, to)
		return
	}
	t, scores := z.tree(), z.scores()
	t.willModify = true
	for remaining := to - from; remaining > 0; {
		pos := scores.seekRange(from, 1, remaining)
		if !pos.ok {
			return
		}
		n := z.removeFromMemberTree(&t, pos.chunk, pos.at, remaining)
		if pos = scores.seekIndex(from); n == 0 || !pos.ok || scores.remove(&pos, n) != n {
			return
		}
		z.root.count -= n
		remaining -= n
	}
	z.saveRoot()
}

// rebuildWithout removes the members with ranks in [from, to) by rebuilding the set from the others, and discarding the
// old nodes unread. It does so only if many members are removed and few remain, and reports whether it did.
func (z *ZSet) rebuildWithout(from, to int) bool {
	if to-from < minBulkLeaves {
		return false
	}
	t := z.scores()
	v := survey{tree: &t, spans: []span{{from, to}}, budget: t.maxRemainder()}
	v.collectRemaining(z.root.roots[scoreTree], int(z.root.heights[scoreTree]), 0)
	if !v.readAll() {
		return false
	}
	nodes, size := z.root.nodes, z.root.size
	trees := z.newBuilder()
	for _, s := range [...]span{{0, from}, {to, z.root.count}} {
		z.walkFrom(t, s.from, 1, func(i int, e []byte) bool {
			if i == s.to {
				return false
			}
			trees.add(scored.keyOf(e), unsortable(scoreOf(e)))
			return true
		})
	}
	z.root = root{collection: z.home.Renew(nil)}
	trees.build()
	z.home.Unread(int(nodes-z.root.nodes), size-z.root.size)
	return true
}

// removeFromMemberTree removes from t up to n members that are listed in a leaf of the score tree, starting at index
// at. It returns their number.
func (z *ZSet) removeFromMemberTree(t *tree, leaf chunk, at, n int) int {
	n = max(min(n, leaf.count()-at), 0)
	size := leaf.rangeSize(at, at+n)
	z.elem = slices.Grow(z.elem[:0], size)
	part := z.elem[:size]
	leaf.copyRange(part, at, at+n)
	key := func(i int) searchKey { return z.hashKey(scored.keyOf(chunk(part).elem(i))) }
	for i := range n {
		if i%MaxNodesAhead == 0 {
			t.readAheadPaths(n-i, func(next int, p page) int { q := key(i + next); return p.find(&q) })
		}
		q := key(i)
		if pos, found := t.seek(&q); found {
			t.remove(&pos, 1)
		}
	}
	return n
}

// Scan visits about count members, starting at cursor, and returns the next cursor. Cursor 0 starts and ends an
// iteration. A small sorted set is visited in one call. A member that exists throughout the iteration is visited
// exactly once.
func (z *ZSet) Scan(cursor uint64, count int, visit func(m []byte, score float64)) (next uint64) {
	if !z.Large() {
		for m, score := range z.From(0) {
			visit(m, score)
		}
		return 0
	}
	return z.scan(cursor, count, func(e []byte) { visit(pairs.keyOf(e), pairScore(e)) })
}
