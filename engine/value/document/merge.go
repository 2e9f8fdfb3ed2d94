package document

import (
	"bytes"
	"hash/maphash"
	"math/bits"
)

// nameIndex is a hash table of the members of an object.
type nameIndex struct {
	object []byte
	slots  []uint32 // the offset of a name, or 0
}

// nameSeed keeps clients from choosing names that collide. No result depends on it.
var nameSeed = maphash.MakeSeed()

func indexNames(object []byte) nameIndex {
	n := Len(object)
	x := nameIndex{object, make([]uint32, 1<<bits.Len(uint(n+n/2)))}
	children(object, 0, func(name, _ int) bool {
		x.slots[x.slot(word(object[name:]))] = uint32(name)
		return true
	})
	return x
}

// slot returns the slot that has a name, or a free one.
func (x *nameIndex) slot(name []byte) int {
	mask := len(x.slots) - 1
	i := int(maphash.Bytes(nameSeed, name)) & mask
	for x.slots[i] != 0 && !bytes.Equal(word(x.object[x.slots[i]:]), name) {
		i = (i + 1) & mask
	}
	return i
}

// A patch is a merge patch (RFC 7396) that is applied to any number of nodes. Its indexes are built once, so applying it costs time in proportion to the
// node and the result, whatever the size of the patch.
type patch struct {
	node   []byte
	budget *Budget

	// Of an object, once prepared:
	index     nameIndex
	additions []uint32       // the slots of the members that are not null, in their order
	matched   []uint32       // by slot: the last round in which the target had this member
	round     uint32         // counts the targets
	nested    map[int]*patch // by slot, for members that are objects
}

// begin starts a round, in which the patch is applied to one object.
func (p *patch) begin() {
	p.round++
	if p.matched != nil {
		return
	}
	p.index = indexNames(p.node)
	p.matched = make([]uint32, len(p.index.slots))
	children(p.node, 0, func(name, value int) bool {
		if KindOf(p.node[value:]) != Null {
			p.additions = append(p.additions, uint32(p.index.slot(word(p.node[name:]))))
		}
		return true
	})
}

// match looks up a member of the target. It returns the patch's value for it, or nil.
func (p *patch) match(name []byte) (slot int, value []byte) {
	p.budget.Spend(1 + len(name)/256)
	slot = p.index.slot(name)
	if p.index.slots[slot] == 0 {
		return slot, nil
	}
	p.matched[slot] = p.round
	_, value = p.member(slot)
	return slot, value
}

// member returns the name and the value in a slot.
func (p *patch) member(slot int) (name, value []byte) {
	b := p.node[p.index.slots[slot]:]
	value = b[wordSize(b):]
	return word(b), value[:Size(value)]
}

// child returns the patch for the member in a slot, which is an object.
func (p *patch) child(slot int) *patch {
	if c := p.nested[slot]; c != nil {
		return c
	}
	_, value := p.member(slot)
	c := &patch{node: value, budget: p.budget}
	if Len(value) > few { // smaller ones cost less to prepare again than to keep
		if p.nested == nil {
			p.nested = map[int]*patch{}
		}
		p.nested[slot] = c
	} else {
		p.budget.Spend(4 + Len(value) + Size(value)/4096)
	}
	return c
}

// applyMember appends what the member in a slot makes of a node, which is nil if there is none.
func (p *patch) applyMember(dst []byte, slot int, node []byte) []byte {
	if _, value := p.member(slot); KindOf(value) != Object {
		return append(dst, value...)
	}
	return p.child(slot).apply(dst, node)
}

// appendAdditions appends the members that the target of this round lacks, and returns their number.
func (p *patch) appendAdditions(dst []byte) (_ []byte, count int) {
	p.budget.Spend(len(p.additions) / 4)
	for _, slot := range p.additions {
		if p.matched[slot] != p.round {
			name, _ := p.member(int(slot))
			dst = p.applyMember(appendWord(dst, name), int(slot), nil)
			count++
		}
	}
	return dst, count
}

// apply appends what the patch makes of a node, which is nil if there is none.
func (p *patch) apply(dst, node []byte) []byte {
	if KindOf(p.node) != Object {
		return append(dst, p.node[:Size(p.node)]...)
	}
	p.begin()
	from, count := len(dst), 0
	dst = begin(dst, Object)
	if node != nil && KindOf(node) == Object {
		children(node, 0, func(name, value int) bool {
			switch slot, other := p.match(word(node[name:])); {
			case other == nil:
				dst = append(dst, node[name:value+Size(node[value:])]...)
			case KindOf(other) == Null:
				return true
			default:
				dst = p.applyMember(append(dst, node[name:value]...), slot, node[value:])
			}
			count++
			return true
		})
	}
	dst, added := p.appendAdditions(dst)
	end(dst, from, count+added)
	return dst
}

// splice applies the patch, which is an object, to the node at an offset.
func (p *patch) splice(s *splicer, at int) {
	head := s.tree.Head(at)
	last := at + Size(head)
	if KindOf(head) != Object {
		s.replace(at, last, p.apply(s.scratch, nil))
		return
	}
	p.begin()
	header, count, unmatched := s.beginHeader(at), 0, Len(p.node)
	s.tree.children(at, func(name, value int) bool {
		slot, other := p.match(s.tree.name(name, value))
		switch {
		case other == nil:
			return p.budget.Err() == nil
		case KindOf(other) == Null:
			s.remove(name, value+s.tree.nodeSize(value))
			count--
		case KindOf(other) == Object:
			p.child(slot).splice(s, value)
		default:
			s.replace(value, value+s.tree.nodeSize(value), append(s.scratch, other...))
		}
		unmatched--
		return unmatched > 0 && p.budget.Err() == nil
	})
	if scratch, added := p.appendAdditions(s.scratch); added > 0 {
		s.replace(last, last, scratch)
		count += added
	}
	s.endHeader(header, count)
}

// Merge appends what a node becomes by a merge patch (RFC 7396): members of the patch replace those of the object, null removes them, and values
// other than objects are replaced whole. node is nil where there is none yet.
func Merge(dst, node, mergePatch []byte) []byte {
	p := patch{node: mergePatch, budget: &Budget{Legacy: true}}
	return p.apply(dst, node)
}
