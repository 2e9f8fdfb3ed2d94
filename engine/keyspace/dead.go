package keyspace

import (
	"errors"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Deleting or overwriting a large collection takes constant time. Its root is removed, and its nodes become unreachable
// because its number is never reused. The nodes are reclaimed later: from the front in bounded steps (freeDeadLocked),
// and from the store by one range deletion in the next checkpoint. Until both are done, the collection is listed in
// Keyspace.mu.dead, so that checkpoints skip its nodes and fills do not load them again.

// collectionID identifies a large collection. Numbers are unique within a slot only: an imported collection may share
// its number with a collection of another slot.
type collectionID struct {
	space  uint32 // number of the node namespace
	slot   uint16
	number uint64
}

// deadCollection is a deleted large collection whose nodes have not been reclaimed yet.
type deadCollection struct {
	space  *front.Space // the node namespace
	slot   uint16
	number uint64
}

func (d *deadCollection) id() collectionID { return collectionID{d.space.Number, d.slot, d.number} }

// errNodeMissing indicates that a node which a collection refers to does not exist.
var errNodeMissing = errors.New("a node of a large collection is missing")

// abandonNodesLocked schedules the nodes of the large collection at l for removal. It does nothing for other values.
// The caller then removes or overwrites the key's entry.
func (ks *Keyspace) abandonNodesLocked(l *front.Loc) {
	it := ks.front.Item(l)
	if it.Tombstone || it.Enc != value.Large {
		return
	}
	number, nodes, _ := collection.Nodes(it.Value)
	at := ks.takePlacementLocked(l)
	ks.front.Forget(at.nodes, at.slot, nodes)
	ks.front.NoteRemoved(l.Space, ks.collectionBytesLocked(at, it.Value, l.Space))
	ks.directories.Remove(number)
	d := deadCollection{at.nodes, at.slot, number}
	ks.mu.dead[d.id()] = struct{}{}
	ks.trackCollectionDelete(d)
	ks.mu.toDrop = append(ks.mu.toDrop, d)
	ks.mu.toFree = append(ks.mu.toFree, d)
}

// freeDeadLocked frees about limit nodes of deleted collections from the front, and reports whether more remain.
func (ks *Keyspace) freeDeadLocked(limit int) (more bool) {
	if len(ks.mu.toFree) == 0 {
		return false
	}
	d := ks.mu.toFree[0]
	if !d.space.Dead() && ks.front.FreeNodes(d.space, d.slot, d.number, limit) {
		return true
	}
	ks.mu.freedCollections++
	if ks.mu.toFree = ks.mu.toFree[1:]; len(ks.mu.toFree) == 0 {
		ks.mu.toFree = nil
	}
	return len(ks.mu.toFree) > 0
}

// pruneDead runs after a checkpoint, and removes the collections that neither the front nor the store has any more from
// the dead set. dropped lists the collections that the checkpoint removed from the store. In-flight fills of their
// slots are invalidated, since they may have read the removed nodes.
func (ks *Keyspace) pruneDead(dropped []deadCollection) {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	for _, d := range dropped {
		d.space.Outdate(d.slot)
	}
	if len(ks.mu.dead) == 0 {
		return
	}
	left := make(map[collectionID]struct{}, len(ks.mu.toFree)+len(ks.mu.toDrop))
	for _, d := range ks.mu.toFree {
		left[d.id()] = struct{}{}
	}
	for _, d := range ks.mu.toDrop {
		left[d.id()] = struct{}{}
	}
	ks.mu.dead = left
}

// isDeadNodeLocked reports whether a node belongs to a deleted collection.
func (ks *Keyspace) isDeadNodeLocked(space uint32, slot uint16, hash uint64) bool {
	if len(ks.mu.dead) == 0 {
		return false
	}
	_, dead := ks.mu.dead[collectionID{space, slot, hash >> value.NodeBits}]
	return dead
}
