package keyspace

import (
	"cmp"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Deleting or overwriting a large collection takes constant time. Its root is removed, and its nodes become unreachable
// because its number is never reused. The nodes are reclaimed later: from the front in bounded steps (freeDeadLocked),
// and from the store by the next checkpoint. Until both are done, the collection is listed in Keyspace.mu.dead, so that
// checkpoints skip its nodes and fills do not load them again.
//
// A range deletion costs the store far more than its size: Pebble counts a block of garbage for it, and loads all those of
// a table for one lookup. So only a large collection gets one. A small collection gets a deletion for each node, and one
// that was created after the latest checkpoint began gets nothing.

// maxPointDeletions is the number of node IDs up to which a collection's nodes are deleted one by one.
const maxPointDeletions = 64

// collectionID identifies a large collection. Numbers are unique within a slot only: an imported collection may share
// its number with a collection of another slot.
type collectionID struct {
	space  uint32 // number of the node namespace
	slot   uint16
	number uint64
}

// deadCollection is a deleted large collection whose nodes have not been reclaimed yet.
type deadCollection struct {
	space   *front.Space // the node namespace
	slot    uint16
	byRange bool   // it needs a range deletion
	idLimit uint32 // above the IDs of its stored nodes, unless byRange is set
	number  uint64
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
	d := deadCollection{space: at.nodes, slot: at.slot, idLimit: collection.NodeIDLimit(it.Kind, it.Value), number: number}
	ks.mu.dead[d.id()] = struct{}{}
	ks.trackCollectionDelete(d)
	ks.mu.toFree = append(ks.mu.toFree, d)
	if number > ks.mu.lastStoredCollection {
		return
	}
	// A value in pieces may have been longer, which its root does not show.
	d.byRange = d.idLimit > maxPointDeletions || it.Kind.IsWhole() && ks.front.HasRemovedNodes(at.nodes, at.slot, number)
	ks.mu.toDrop = append(ks.mu.toDrop, d)
}

// nodeDeletions writes the point deletions of small collections to a checkpoint, in order with its other records.
type nodeDeletions struct {
	collections []deadCollection // that remain, in order
	positions   []store.Position // that remain of the current collection, in order
}

// dropCollections passes the range deletions of the collections to out, and returns the other deletions. With onlyRanges
// there are no others, which takes the least space.
func dropCollections(out *store.Checkpoint, list []deadCollection, onlyRanges bool) *nodeDeletions {
	var small []deadCollection
	for _, d := range list {
		if d.byRange || onlyRanges {
			out.DropRun(d.space.Number, d.slot, d.number<<value.NodeBits, (d.number+1)<<value.NodeBits)
		} else {
			small = append(small, d)
		}
	}
	slices.SortFunc(small, func(a, b deadCollection) int {
		return cmp.Or(cmp.Compare(a.space.Number, b.space.Number), cmp.Compare(a.slot, b.slot), cmp.Compare(a.number, b.number))
	})
	return &nodeDeletions{collections: slices.CompactFunc(small, func(a, b deadCollection) bool { return a.id() == b.id() })}
}

// writeBefore writes the remaining deletions that precede a position.
func (n *nodeDeletions) writeBefore(out *store.Checkpoint, end store.Position) error {
	for {
		for len(n.positions) == 0 && len(n.collections) > 0 {
			n.positions = n.collections[0].nodePositions()
			n.collections = n.collections[1:]
		}
		if len(n.positions) == 0 || n.positions[0].Compare(end) >= 0 {
			return nil
		}
		if err := out.Delete(n.positions[0], nil); err != nil {
			return err
		}
		n.positions = n.positions[1:]
	}
}

// nodePositions returns the positions at which the collection may have stored nodes, in order.
func (d *deadCollection) nodePositions() []store.Position {
	list := make([]store.Position, d.idLimit)
	for id := range d.idLimit {
		list[id] = store.Position{Namespace: d.space.Number, Slot: d.slot, Hash: front.NodeHash(d.number, id)}
	}
	slices.SortFunc(list, store.Position.Compare)
	return list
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
