package keyspace

import "github.com/larder-db/larder/engine/front"

// PeekNode implements collection.Peeker. A detached transaction copies every node that it reads, which costs far more than a lookup in a filter or
// sketch does.
func (h *home) PeekNode(dst []byte, id uint32, offset int) bool {
	if h.tx.mode != Detached {
		return false
	}
	v, hash := h.copied.nodes, front.NodeHash(h.collection, id)
	key := front.AppendNodeKey(nil, h.at.slot, hash)
	v.ks.mu.RWMutex.RLock()
	defer v.ks.mu.RUnlock()
	it, known := v.walk.Lookup(v.space, h.at.slot, hash, key)
	if !known || v.walk.Err() != nil {
		return false
	}
	clear(dst)
	if !it.Tombstone {
		copy(dst, it.Value[min(offset, len(it.Value)):])
	}
	return true
}
