package collection

import (
	"bytes"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// tree is one B+ tree of a large collection: ordered leaves under pages that count the elements below each child. An
// operation touches only the nodes on its path, so its cost is not proportional to the size of the tree.
type tree struct {
	*core
	treeID int
	shape  shape

	willModify bool // the caller will shift the elements of each leaf that it seeks, so seek prefetches the whole leaf
}

// position locates an element: the path of pages from the root, the leaf, and the index within the leaf.
type position struct {
	pages [maxHeight]pathStep
	depth int
	leaf  uint32
	chunk chunk // the leaf's contents; valid until the collection is modified
	at    int
	ok    bool // false if a node was unavailable; the position must then not be used

	minMajor, maxMajor uint64 // bounds of the majors in the leaf; set only by seek

	// For reading ahead (read_ahead.go).
	expected    int // elements that a walk will visit beyond the leaf
	leavesAhead int // leaves that the next step announces at least
}

// pathStep is a page on a path, and the index of the child that the path takes.
type pathStep struct {
	id uint32
	at int32
}

// push appends a page and a child index to the path.
func (pos *position) push(id uint32, at int) {
	pos.pages[pos.depth] = pathStep{id, int32(at)}
	pos.depth++
}

// leafOf returns the chunk of a leaf, or nil if the node is unavailable or not a leaf.
func (t *tree) leafOf(id uint32) chunk {
	b := t.home.Node(id)
	if b == nil || b[0] != leafLevel {
		return openEntries(b).chunk
	}
	return chunk(b[1:])
}

// pageOf returns a page, or nil if the node is unavailable or not a page.
func (t *tree) pageOf(id uint32) page {
	b := t.home.Node(id)
	if b == nil || b[0] == leafLevel || b[0] >= entryLevel {
		return nil
	}
	return page(b)
}

// seek returns the position of the first element that is not less than q, or the end of the leaf in which q belongs.
// found reports whether the element equals q.
func (t *tree) seek(q *searchKey) (pos position, found bool) {
	id := t.root.roots[t.treeID]
	minMajor, maxMajor := uint64(0), uint64(1)<<hashBits // bounds of the majors below the current node
	if t.shape == scored || t.shape == grouped {
		maxMajor = math.MaxUint64
	}
	for h := t.root.heights[t.treeID]; h > 1; h-- {
		p := t.pageOf(id)
		if p == nil {
			return pos, false
		}
		i := p.find(q)
		minMajor, maxMajor = p.majorBounds(i, minMajor, maxMajor)
		pos.push(id, i)
		if id = p.id(i); h == 2 {
			t.noteSeek(p, i)
		}
	}
	leaf := t.leafOf(id)
	if leaf == nil {
		return pos, false
	}
	pos.leaf, pos.chunk, pos.ok = id, leaf, true
	pos.minMajor, pos.maxMajor = minMajor, maxMajor
	if t.willModify {
		t.prefetchLeaf(leaf)
	} else if t.root.exceedsCache() {
		leaf.prefetchAround(q.major, minMajor, maxMajor)
	}
	pos.at, found = t.search(leaf, q, minMajor, maxMajor)
	return pos, found
}

// search is seek within one chunk, whose majors range from minMajor to maxMajor. The first steps interpolate instead of
// bisecting, because hashes are uniformly distributed, and scores often nearly so.
func (t *tree) search(leaf chunk, q *searchKey, minMajor, maxMajor uint64) (at int, found bool) {
	const guesses = 5
	low, high := 0, leaf.count()
	for step := 0; low < high; step++ {
		mid := int(uint(low+high) / 2)
		if step < guesses && minMajor < q.major && q.major < maxMajor {
			mid = low + interpolate(q.major, minMajor, maxMajor, high-low)
		}
		e := leaf.elem(mid)
		var major uint64
		var key []byte
		switch t.shape {
		case scored:
			major, key = normalizeZero(scoreOf(e)), scored.keyOf(e)
		case grouped:
			major, key, _ = openGrouped(e)
		default:
			key = t.shape.keyOf(e)
			major = t.home.Hash(key)
		}
		o := 0
		switch {
		case major < q.major:
			o = -1
		case major > q.major:
			o = 1
		default:
			if o = bytes.Compare(key, q.member); o == 0 {
				return mid, true
			}
		}
		if o < 0 {
			low, minMajor = mid+1, major
		} else {
			high, maxMajor = mid, major
		}
	}
	return low, false
}

// interpolate estimates the index of major among n elements whose majors range from minMajor to maxMajor.
func interpolate(major, minMajor, maxMajor uint64, n int) int {
	share := float64(int64((major-minMajor)/2)) / float64(int64((maxMajor-minMajor)/2))
	return min(int(share*float64(n)), n-1)
}

// seekIndex returns the position of element i. If i is the number of elements, it returns the end of the last leaf.
func (t *tree) seekIndex(i int) (pos position) { return t.seekRange(i, 1, 0) }

// seekRange is seekIndex for a caller that expects to visit n elements from there on, in direction d.
func (t *tree) seekRange(i, d, n int) (pos position) {
	id := t.root.roots[t.treeID]
	for h := t.root.heights[t.treeID]; h > 1; h-- {
		p := t.pageOf(id)
		if p == nil {
			return pos
		}
		child, rest := p.findIndex(i)
		pos.push(id, child)
		if id, i = p.id(child), rest; h == 2 && n > 1 {
			skipped := i
			if d < 0 {
				skipped = p.count(child) - 1 - i
			}
			t.readAheadLeaves(p, child, d, 1, skipped+n)
			pos.expected = skipped + n - p.count(child)
		}
	}
	leaf := t.leafOf(id)
	if leaf == nil {
		return pos
	}
	pos.leaf, pos.chunk, pos.at, pos.ok = id, leaf, min(i, leaf.count()), true
	leaf.prefetchWalk(pos.at, d, n)
	return pos
}

// rank returns the number of elements before a position.
func (t *tree) rank(pos *position) int {
	n := pos.at
	for _, s := range pos.pages[:pos.depth] {
		p := t.pageOf(s.id)
		if p == nil {
			return 0
		}
		n += p.before(int(s.at))
	}
	return n
}

// elem returns the element at the position, or nil at the end of a leaf. The collection must not have been modified
// since the position was found.
func (pos *position) elem() []byte {
	if !pos.ok || pos.at >= pos.chunk.count() {
		return nil
	}
	return pos.chunk.elem(pos.at)
}

// stepLeaf moves pos to the first element of the next leaf (d is 1), or to the last element of the previous leaf (d is
// -1). It returns false if there is no such leaf, or if a node is unavailable.
func (t *tree) stepLeaf(pos *position, d int) bool {
	var p page
	depth := pos.depth
	for ; depth > 0; depth-- {
		s := pos.pages[depth-1]
		if p = t.pageOf(s.id); p == nil {
			return false
		}
		if i := int(s.at) + d; i >= 0 && i < p.children() {
			break
		}
	}
	if depth == 0 {
		return false
	}
	pages := pos.depth
	pos.pages[depth-1].at += int32(d)
	pos.depth = depth
	id := p.id(int(pos.pages[depth-1].at))
	for pos.depth < pages {
		if p = t.pageOf(id); p == nil {
			return false
		}
		i := 0
		if d < 0 {
			i = p.children() - 1
		}
		pos.push(id, i)
		id = p.id(i)
	}
	child := int(pos.pages[pages-1].at)
	t.readAheadLeaves(p, child, d, pos.leavesAhead, pos.expected)
	expected := pos.expected
	pos.expected, pos.leavesAhead = expected-p.count(child), pos.leavesAhead+leavesAheadPerStep
	leaf := t.leafOf(id)
	if leaf == nil {
		return false
	}
	pos.leaf, pos.chunk, pos.at = id, leaf, 0
	if d < 0 {
		pos.at = leaf.count() - 1
	}
	leaf.prefetchWalk(pos.at, d, expected)
	return true
}

// addCounts adds d to the element counts along the first depth pages of a position's path.
func (t *tree) addCounts(pos *position, depth, d int) {
	for _, s := range pos.pages[:depth] {
		page(t.home.WriteNode(s.id)).addCount(int(s.at), d)
	}
}

// insert inserts e at a position, and splits the leaf if necessary. The collection must not have been modified since
// the position was found.
func (t *tree) insert(pos *position, e []byte) {
	leaf := pos.chunk
	old := len(leaf)
	n := old + chunkRoom(len(e))
	if leaf.count() == 0 || 1+n <= leafMax && len(e) < bigElement {
		b := t.resizeNode(pos.leaf, 1+old, 1+n)
		chunk(b[1:]).insert(old, pos.at, e)
		t.addCounts(pos, pos.depth, 1)
		return
	}
	t.parts = slices.Insert(t.unpackLeaf(leaf), pos.at, e)
	t.splitLeaf(pos, t.parts, 1)
}

// replace overwrites the element at a position with e, and splits the leaf if necessary. The collection must not have
// been modified since the position was found.
func (t *tree) replace(pos *position, e []byte) {
	leaf := pos.chunk
	if pos.at >= leaf.count() {
		return
	}
	old := len(leaf)
	n := old + len(e) - len(leaf.elem(pos.at))
	if leaf.count() > 1 && (1+n > leafMax || len(e) >= bigElement) {
		elems := t.unpackLeaf(leaf)
		elems[pos.at] = e
		t.splitLeaf(pos, elems, 0)
		return
	}
	b := t.resizeNode(pos.leaf, 1+old, 1+max(old, n))
	chunk(b[1:]).replace(old, pos.at, e)
	if n < old {
		t.resizeNode(pos.leaf, 1+old, 1+n)
	}
}

// child describes a node that is about to be added to a page.
type child struct {
	id    uint32
	count int
	low   bound
}

// splitLeaf distributes elems over the leaf at pos and new leaves after it. elems are the leaf's elements, including
// the new or replaced one at pos.at. d is the change in the number of elements.
func (t *tree) splitLeaf(pos *position, elems [][]byte, d int) {
	cuts := t.splitPoints(pos, elems)
	first := elems[:cuts[0]]
	added := make([]child, 0, 2)
	for i, from := range cuts {
		to := len(elems)
		if i+1 < len(cuts) {
			to = cuts[i+1]
		}
		part := elems[from:to]
		id, b := t.newNode(1 + packedSize(part))
		b[0] = leafLevel
		pack(chunk(b[1:]), part)
		added = append(added, child{id, len(part), t.boundBetween(t.shape, elems[from-1], elems[from])})
	}
	old := t.leafOf(pos.leaf)
	if old == nil {
		return
	}
	b := t.resizeNode(pos.leaf, 1+len(old), 1+packedSize(first))
	b[0] = leafLevel
	pack(chunk(b[1:]), first)
	clear(elems) // one of the elements belongs to the caller
	t.addChildren(pos, pos.depth-1, pos.leaf, len(first), added, d)
}

// splitPoints returns the indexes, all positive, at which the elements of an overfull leaf are split. A big element
// gets its own leaf. So does a new element at either end of the tree, where lists and ascending keys grow. Records of
// consumer groups also ascend in the middle of their tree, so for them the end of any leaf counts. Otherwise the leaf
// is split into halves of about equal size.
func (t *tree) splitPoints(pos *position, elems [][]byte) []int {
	n := len(elems)
	if len(elems[pos.at]) >= bigElement {
		var cuts []int
		if pos.at > 0 {
			cuts = append(cuts, pos.at)
		}
		if pos.at+1 < n {
			cuts = append(cuts, pos.at+1)
		}
		return cuts
	}
	if pos.at == n-1 && (t.shape == grouped || t.atEdge(pos, 1)) {
		return []int{n - 1}
	}
	if pos.at == 0 && t.atEdge(pos, -1) {
		return []int{1}
	}
	half, sum := packedSize(elems)/2, 0
	for i, e := range elems[:n-1] {
		if sum += chunkRoom(len(e)); sum >= half && i > 0 {
			return []int{i}
		}
	}
	return []int{n - 1}
}

// atEdge reports whether the leaf at pos is the tree's last (d is 1) or first (d is -1).
func (t *tree) atEdge(pos *position, d int) bool {
	for _, s := range pos.pages[:pos.depth] {
		p := t.pageOf(s.id)
		if p == nil || d > 0 && int(s.at) != p.children()-1 || d < 0 && s.at != 0 {
			return false
		}
	}
	return true
}

// packedSize returns the size of a chunk of elems, in bytes.
func packedSize(elems [][]byte) int {
	n := chunkHeader
	for _, e := range elems {
		n += chunkRoom(len(e))
	}
	return n
}

// pack encodes elems into dst, which must be packedSize(elems) bytes long.
func pack(dst chunk, elems [][]byte) {
	dst.setCount(len(elems))
	at, data := 0, chunkHeader+startSize*len(elems)
	for i, e := range elems {
		dst.setStart(i, at)
		at += copy(dst[data+at:], e)
	}
}

// addChildren inserts new nodes into the page at the given depth of pos, after the child on the path, and splits the
// page if necessary. That child is node id, and now has count elements. The counts in higher pages change by d.
func (t *tree) addChildren(pos *position, depth int, id uint32, count int, added []child, d int) {
	if depth < 0 {
		t.newRoot(id, count, added)
		return
	}
	s := pos.pages[depth]
	old := t.pageOf(s.id)
	if old == nil {
		return
	}
	oldLen := len(old)
	if room := childSize + len(added[0].low.prefix); len(added) == 1 && oldLen+room <= pageMax {
		p := page(t.resizeNode(s.id, oldLen, oldLen+room))
		p.insert(oldLen, int(s.at)+1, added[0])
		p.addCount(int(s.at), count-p.count(int(s.at)))
		t.addCounts(pos, depth, d)
		return
	}
	p := old.open()
	p.counts[s.at] = count
	for i, c := range added {
		p.insert(int(s.at)+1+i, c.id, c.count, c.low)
	}
	if p.size() <= pageMax || len(p.ids) < 2*minChildren || depth == 0 && t.root.heights[t.treeID] == maxHeight-1 {
		p.write(page(t.resizeNode(s.id, oldLen, p.size())))
		t.addCounts(pos, depth, d)
		return
	}
	upper := p.split()
	low := upper.bounds[0]
	upper.bounds[0] = bound{}
	upperID, b := t.newNode(upper.size())
	upper.write(page(b))
	p.write(page(t.resizeNode(s.id, oldLen, p.size())))
	t.addChildren(pos, depth-1, s.id, p.total(), []child{{upperID, upper.total(), low}}, d)
}

// newRoot adds a level to the tree: a page whose children are the previous root node id, with count elements, and the
// added nodes.
func (t *tree) newRoot(id uint32, count int, added []child) {
	p := &openPage{level: int(t.root.heights[t.treeID])}
	p.insert(0, id, count, bound{})
	for i, c := range added {
		p.insert(1+i, c.id, c.count, c.low)
	}
	root, b := t.newNode(p.size())
	p.write(page(b))
	t.root.roots[t.treeID] = root
	t.root.heights[t.treeID]++
}

// remove deletes up to n elements of one leaf, starting at pos, and returns the number deleted. To delete a
// collection's last elements, the caller must drop the collection instead.
func (t *tree) remove(pos *position, n int) int {
	leaf := pos.chunk
	have, old := leaf.count(), len(leaf)
	if n = min(n, have-pos.at); n <= 0 {
		return 0 // the page's count does not match the leaf
	}
	if n == have {
		t.removeNode(pos.leaf, 1+old)
		t.dropChild(pos, pos.depth-1, n)
		return n
	}
	b := t.home.WriteNode(pos.leaf)
	if chunk(b[1:]).count() != have { // an allocation failed, and the home has recorded the error
		return n
	}
	size := chunk(b[1:]).remove(pos.at, pos.at+n)
	t.resizeNode(pos.leaf, 1+old, 1+size)
	t.addCounts(pos, pos.depth, -n)
	if 1+size < leafMax/4 {
		t.merge(pos)
	}
	return n
}

// dropChild removes the child on the path of pos, which had n elements, from the page at the given depth. A page that
// becomes empty is removed too.
func (t *tree) dropChild(pos *position, depth, n int) {
	if depth < 0 {
		return
	}
	s := pos.pages[depth]
	old := t.pageOf(s.id)
	if old == nil {
		return
	}
	if old.children() == 1 {
		t.removeNode(s.id, len(old))
		t.dropChild(pos, depth-1, n)
		return
	}
	t.removeChild(s.id, old, int(s.at))
	t.addCounts(pos, depth, -n)
	t.collapseRoot()
}

// removeChild deletes child i of the page with the given ID and contents. It returns the page for writing.
func (t *tree) removeChild(id uint32, old page, i int) page {
	oldLen, size := len(old), old.sizeWithout(i)
	t.leaf = append(t.leaf[:0], old...)
	page(t.leaf).remove(i)
	p := page(t.resizeNode(id, oldLen, size))
	copy(p, t.leaf)
	return p
}

// collapseRoot removes root pages that have only one child.
func (t *tree) collapseRoot() {
	for t.root.heights[t.treeID] > 1 {
		id := t.root.roots[t.treeID]
		p := t.pageOf(id)
		if p == nil || p.children() > 1 {
			return
		}
		t.root.roots[t.treeID] = p.id(0)
		t.root.heights[t.treeID]--
		t.removeNode(id, len(p))
	}
}

// merge joins the underfull leaf at pos with a sibling under the same page, if together they fill at most three
// quarters of a leaf.
func (t *tree) merge(pos *position) {
	if pos.depth == 0 {
		return
	}
	s := pos.pages[pos.depth-1]
	p := t.pageOf(s.id)
	if p == nil || p.children() == 1 {
		return
	}
	at := int(s.at)
	if at == p.children()-1 {
		at--
	}
	leftID, rightID := p.id(at), p.id(at+1)
	left, right := t.leafOf(leftID), t.leafOf(rightID)
	if left == nil || right == nil {
		return
	}
	size := len(left) + len(right) - chunkHeader
	if 1+size > leafMax*3/4 {
		return
	}
	moved := t.copyLeaf(right)
	old := len(left)
	b := t.resizeNode(leftID, 1+old, 1+size)
	chunk(b[1:]).join(old, moved)
	t.removeNode(rightID, 1+len(moved))
	if p = t.pageOf(s.id); p == nil {
		return
	}
	joined := p.count(at + 1)
	t.removeChild(s.id, p, at+1).addCount(at, joined)
	t.collapseRoot()
}

// walk calls visit for each element from pos on, forward (d is 1) or backward (d is -1), until visit returns false.
func (t *tree) walk(pos position, d int, visit func(e []byte) bool) {
	if !pos.ok {
		return
	}
	for isFirst := true; ; isFirst = false {
		leaf, passed := pos.chunk, 0
		for n := leaf.count(); pos.at >= 0 && pos.at < n; pos.at += d {
			if passed++; !visit(leaf.elem(pos.at)) {
				t.home.Passed(passed)
				return
			}
		}
		t.home.Passed(passed)
		if !isFirst { // the caller has a position in the first leaf
			t.home.RecycleLeaf(pos.leaf)
		}
		if !t.stepLeaf(&pos, d) {
			return
		}
	}
}

// CopyLarge copies the large collection in source to destination, which must be empty. The copy gets a new collection
// number, and its nodes keep their IDs.
func CopyLarge(source, destination Home) {
	b, _ := source.Root()
	b = WithNumber(b, destination.NewCollection())
	copy(destination.ResizeRoot(len(b), value.Large), b)
	r := readRoot(b)
	if b[0] == rootVersion && r.due != 0 {
		destination.Due(r.due)
	}
	if b[0] == rootVersion && r.heights[0] == 0 {
		copyPieces(source, destination, &r)
		return
	}
	for treeID, height := range r.heights {
		if height > 0 {
			copyNode(source, destination, &r, r.roots[treeID], int(height))
		}
	}
}

// copyNode copies a subtree. It descends at most height levels, because damaged pages may form a cycle.
func copyNode(source, destination Home, r *root, id uint32, height int) {
	node := slices.Clone(source.Node(id))
	if node == nil {
		return
	}
	copy(destination.AddNode(id, len(node)), node)
	if node[0] == leafLevel || node[0] >= entryLevel || height == 1 {
		return
	}
	for p, i := page(node), 0; i < p.children(); i++ {
		if height == 2 {
			readAheadNodes(source, r, p.children()-i, func(next int) uint32 { return p.id(i + next) })
		}
		copyNode(source, destination, r, p.id(i), height-1)
	}
}
