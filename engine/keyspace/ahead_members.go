package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// memberLookahead is the part of a lookahead for members of large collections. The leaves that hold the members are
// located in one batch and added to the transaction's nodeCache, and the bytes that each search will read are
// prefetched into the CPU cache.
type memberLookahead struct {
	args     [Window][][]byte // for each key, the arguments that follow it
	descents [Window]collection.Descent
	leaves   [Window]front.Loc
	leafKeys [Window][front.NodeKeySize]byte // backing storage for the Key of each leaf
	sink     uint64                          // keeps the compiler from removing the prefetching loads

	// paths holds the paths of recent descents, indexed by the low bits of the member's hash. They save the commands
	// the binary search in each page. Entries are never invalidated, because a search verifies the path.
	paths [8 * Window]memberPath
}

type memberPath struct {
	hash uint64
	path collection.Path
}

func (m *memberLookahead) pathEntry(hash uint64) *memberPath {
	return &m.paths[hash%uint64(len(m.paths))]
}

// PathTo returns the path that prefetchLeaves took to a member with this hash, or 0 if none is known.
func (h *collectionHome) PathTo(hash uint64) collection.Path {
	if a := h.tx.lookahead; a != nil {
		if entry := a.members.pathEntry(hash); entry.hash == hash {
			return entry.path
		}
	}
	return 0
}

// guessMember returns the member that a single-member command names, given the arguments after its key. For other
// commands the result is an arbitrary argument.
func guessMember(kind value.Kind, rest [][]byte) []byte {
	if kind == value.ZSet { // a score may precede the member
		return rest[len(rest)-1]
	}
	return rest[0]
}

// prefetchLeaves locates the leaves that hold the expected members. Approach calls it after it has located the keys.
func (tx *Tx) prefetchLeaves() {
	a, f := tx.lookahead, tx.ks.front
	m, n := &a.members, 0
	tx.prefetchTopNodes()
	for i := range a.keys[:a.count] {
		k, rest := &a.keys[i], m.args[i]
		m.args[i] = nil
		if !k.Known() || len(rest) == 0 {
			continue
		}
		it := f.Item(k)
		if it.Enc != value.Large || it.Tombstone {
			continue
		}
		member := guessMember(it.Kind, rest)
		memberHash := tx.ks.hashMember(member)
		if d, ok := collection.Descend(it.Kind, it.Enc, it.Value, member, memberHash); ok && tx.descendToLeaf(k, &d) {
			*m.pathEntry(memberHash) = memberPath{memberHash, d.Path}
			m.descents[n] = d
			m.setNode(n, k, d.Collection, d.Node)
			n++
		}
	}
	if n > 1 {
		f.FindTogether(m.leaves[:n])
		tx.prefetchElements(n)
	}
	clear(m.descents[:n]) // drop the references to the commands' arguments
}

// prefetchTopNodes locates the root nodes of the expected collections in one batch. Nearly every command on a large
// collection starts there, whether or not it names a member.
func (tx *Tx) prefetchTopNodes() {
	a, f := tx.lookahead, tx.ks.front
	m, n := &a.members, 0
	var lastHash uint64 // of the last collection's key
	for i := range a.keys[:a.count] {
		k := &a.keys[i]
		if !k.Known() || k.Hash == lastHash {
			continue
		}
		_, enc, entry, _ := f.Plain(k)
		if enc != value.Large {
			continue
		}
		if number, id, ok := collection.TopNode(entry); ok {
			m.setNode(n, k, number, id)
			lastHash = k.Hash
			n++
		}
	}
	if n < 2 {
		return
	}
	f.FindTogether(m.leaves[:n])
	for i := range m.leaves[:n] {
		if l := &m.leaves[i]; l.Known() {
			tx.ensureNodeCache().remember(f, l)
		}
	}
}

// setNode prepares leaves[i] for the lookup of a node of the collection at k.
func (m *memberLookahead) setNode(i int, k *front.Loc, number uint64, id uint32) {
	hash := front.NodeHash(number, id)
	m.leaves[i] = front.Loc{Space: k.Space.Nodes, Slot: k.Slot, Hash: hash, Key: front.AppendNodeKey(m.leafKeys[i][:0], k.Slot, hash)}
}

// descendToLeaf advances d through the pages of the collection at k, and reports whether it reached a leaf. It reads
// resident pages only.
func (tx *Tx) descendToLeaf(k *front.Loc, d *collection.Descent) bool {
	if tx.mode == Reading {
		d.Skip(&tx.ks.directories)
	}
	for !d.AtLeaf() {
		l := &tx.locateNode(k.Space.Nodes, k.Slot, front.NodeHash(d.Collection, d.Node)).loc
		if !l.Known() {
			return false
		}
		if page, live := tx.ks.front.Value(l); !live || !d.Pass(page) {
			return false
		}
	}
	return true
}

// prefetchElements adds the first n leaves to the node cache, and loads the CPU cache lines around the offset at which
// each search will start.
func (tx *Tx) prefetchElements(n int) {
	const line = 64
	m, f := &tx.lookahead.members, tx.ks.front
	var at [Window]int
	for i := range m.leaves[:n] {
		if l := &m.leaves[i]; l.Known() {
			tx.ensureNodeCache().remember(f, l)
			leaf, _ := f.Value(l)
			at[i] = m.descents[i].Guess(leaf)
		}
	}
	for i := range m.leaves[:n] {
		if at[i] > 0 {
			leaf, _ := f.Value(&m.leaves[i])
			m.sink += uint64(leaf[max(at[i]-line, 0)]) + uint64(leaf[min(at[i], len(leaf)-1)]) + uint64(leaf[min(at[i]+line, len(leaf)-1)])
		}
	}
}
