package keyspace

import "github.com/larder-db/larder/engine/front"

// PeekNode implements collection.Peeker. In a detached transaction, it copies only the requested bytes of a resident
// node. Node would copy the whole node, which costs far more than a lookup in a filter or sketch.
func (h *collectionHome) PeekNode(dst []byte, id uint32, offset int) bool {
	if h.tx.source != fromView {
		return false
	}
	v, hash := h.keyCopy.nodes, front.NodeHash(h.number, id)
	key := front.AppendNodeKey(nil, h.placement.slot, hash)
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	it, known := v.walk.Lookup(v.space, h.placement.slot, hash, key)
	if !known || v.walk.Err() != nil {
		return false
	}
	clear(dst)
	if !it.Tombstone {
		copy(dst, it.Value[min(offset, len(it.Value)):])
	}
	return true
}
