package keyspace

import "github.com/larder-db/larder/engine/front"

// PeekNode implements collection.Home. In a detached transaction, it copies only the requested bytes of a resident
// node. Node would copy the whole node, which costs far more than a lookup in a filter or sketch.
func (h *collectionHome) PeekNode(dst []byte, id uint32, offset int) bool {
	return h.tx.source == fromView && h.visitResident(id, func(node []byte) {
		clear(dst)
		copy(dst, node[min(offset, len(node)):])
	})
}

// InspectNode implements collection.Home. Only a detached transaction would copy the node. One that runs on an event loop
// counts its nodes in Node.
func (h *collectionHome) InspectNode(id uint32, visit func(node []byte)) bool {
	if h.tx.source != fromView || h.keyCopy.nodes.nodesLeft != nil {
		return false
	}
	h.tx.revisit()
	return h.visitResident(id, visit)
}

// visitResident calls visit under the shared lock with a node of the view, which is nil if it does not exist. It returns false
// instead if the node is cold.
func (h *collectionHome) visitResident(id uint32, visit func(node []byte)) bool {
	v, hash := h.keyCopy.nodes, front.NodeHash(h.number, id)
	key := front.AppendNodeKey(nil, h.placement.slot, hash)
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	it, known := v.walk.Lookup(v.space, h.placement.slot, hash, key)
	if !known || v.walk.Err() != nil {
		return false
	}
	if it.Tombstone {
		it.Value = nil
	}
	visit(it.Value)
	return true
}
