package document

import (
	"bytes"
	"hash/maphash"
	"math/bits"
)

// nameIndex is an open-addressing hash table of the member names of an object.
type nameIndex struct {
	object []byte
	slots  []uint32 // the offset of a name in object, or 0 if the slot is free
}

// nameSeed keeps clients from choosing names that collide. No result depends on it.
var nameSeed = maphash.MakeSeed()

// indexNames builds the index of an object.
func indexNames(object []byte) nameIndex {
	n := Len(object)
	x := nameIndex{object, make([]uint32, 1<<bits.Len(uint(n+n/2)))}
	forEachChild(object, 0, func(name, _ int) bool {
		x.slots[x.slot(readLengthPrefixed(object[name:]))] = uint32(name)
		return true
	})
	return x
}

// slot returns the index of the slot that holds name, or of the free slot where it would be inserted.
func (x *nameIndex) slot(name []byte) int {
	mask := len(x.slots) - 1
	i := int(maphash.Bytes(nameSeed, name)) & mask
	for x.slots[i] != 0 && !bytes.Equal(readLengthPrefixed(x.object[x.slots[i]:]), name) {
		i = (i + 1) & mask
	}
	return i
}

// A patch is a merge patch (RFC 7396) that can be applied to any number of target nodes. Its indexes are built once, so the time to
// apply it is proportional to the target and the result, regardless of the size of the patch.
type patch struct {
	node   []byte
	budget *Budget

	// If node is an object, the first beginRound initializes these fields.
	index     nameIndex
	additions []uint32       // the slots of the non-null members, in the order of the patch
	matched   []uint32       // by slot: the last round in which the target had this member
	round     uint32         // incremented for each target
	nested    map[int]*patch // by slot, for members that are objects
}

// beginRound prepares to apply the patch to another target, and builds the indexes on first use.
func (p *patch) beginRound() {
	p.round++
	if p.matched != nil {
		return
	}
	p.index = indexNames(p.node)
	p.matched = make([]uint32, len(p.index.slots))
	forEachChild(p.node, 0, func(name, value int) bool {
		if KindOf(p.node[value:]) != Null {
			p.additions = append(p.additions, uint32(p.index.slot(readLengthPrefixed(p.node[name:]))))
		}
		return true
	})
}

// match looks up the name of a target's member in the patch, and marks it as matched in this round. value is nil if the patch has
// no such member.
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
	value = b[lengthPrefixedSize(b):]
	return readLengthPrefixed(b), value[:Size(value)]
}

// child returns the nested patch for the member in slot, whose value must be an object.
func (p *patch) child(slot int) *patch {
	if c := p.nested[slot]; c != nil {
		return c
	}
	_, value := p.member(slot)
	c := &patch{node: value, budget: p.budget}
	if Len(value) > smallObjectLen { // smaller patches are cheaper to index again than to cache
		if p.nested == nil {
			p.nested = map[int]*patch{}
		}
		p.nested[slot] = c
	} else {
		p.budget.Spend(4 + Len(value) + Size(value)/4096)
	}
	return c
}

// applyMember appends the result of applying the patch's member in slot to node. node is nil if the target lacks the member.
func (p *patch) applyMember(dst []byte, slot int, node []byte) []byte {
	if _, value := p.member(slot); KindOf(value) != Object {
		return append(dst, value...)
	}
	return p.child(slot).apply(dst, node)
}

// appendAdditions appends the patch's non-null members that this round's target lacks, and returns their number.
func (p *patch) appendAdditions(dst []byte) (_ []byte, count int) {
	p.budget.Spend(len(p.additions) / 4)
	for _, slot := range p.additions {
		if p.matched[slot] != p.round {
			name, _ := p.member(int(slot))
			dst = p.applyMember(appendLengthPrefixed(dst, name), int(slot), nil)
			count++
		}
	}
	return dst, count
}

// apply appends the result of applying the patch to node. node is nil if there is no target.
func (p *patch) apply(dst, node []byte) []byte {
	if KindOf(p.node) != Object {
		return append(dst, p.node[:Size(p.node)]...)
	}
	p.beginRound()
	from, count := len(dst), 0
	dst = beginContainer(dst, Object)
	if node != nil && KindOf(node) == Object {
		forEachChild(node, 0, func(name, value int) bool {
			switch slot, other := p.match(readLengthPrefixed(node[name:])); {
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
	endContainer(dst, from, count+added)
	return dst
}

// splice records in s the splices that apply the patch, which must be an object, to the node at offset at.
func (p *patch) splice(s *splicer, at int) {
	head := s.tree.Head(at)
	last := at + Size(head)
	if KindOf(head) != Object {
		s.replace(at, last, p.apply(s.scratch, nil))
		return
	}
	p.beginRound()
	header, count, unmatched := s.beginHeader(at), 0, Len(p.node)
	s.tree.forEachChild(at, func(name, value int) bool {
		slot, other := p.match(s.tree.memberName(name, value))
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

// Merge appends to dst the result of applying a merge patch (RFC 7396) to node. Members of the patch are merged into those of the
// object, null removes a member, and a patch that is not an object replaces the node. node is nil if there is no target.
func Merge(dst, node, mergePatch []byte) []byte {
	p := patch{node: mergePatch, budget: &Budget{Legacy: true}}
	return p.apply(dst, node)
}
