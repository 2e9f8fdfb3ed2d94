package keyspace

import (
	"cmp"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The nodes of a large collection count for the database of its key, wherever they are stored. Their removal subtracts
// exactly what their writes have added, so errors cannot accumulate. A single cold node has its size in its head, and a
// whole collection in its root. Below exactSizesLevel, trimming leaves only an estimate in the root. The heads of the
// nodes are then read instead. If they are too many for one command, the database is counted again after the next checkpoint.

// exactSizesLevel is the feature level from which the size in a collection's root stays exact.
const exactSizesLevel = 6

// KeepsSizesExact implements collection.Sizer.
func (h *collectionHome) KeepsSizesExact() bool { return h.tx.level >= exactSizesLevel }

// NodeBytes implements collection.Sizer.
func (h *collectionHome) NodeBytes() int64 {
	h.tx.beforeWrite()
	size, err := h.tx.ks.nodeBytesLocked(h.placement, h.number)
	if err != nil {
		h.tx.fail(err)
	}
	return size
}

// chargeKey moves a change in the size of the nodes to the key's database, if the nodes are stored in another.
func (h *collectionHome) chargeKey(bytes int64) {
	if own := h.tx.ks.mu.dbs[h.db].Nodes; own != h.placement.nodes {
		h.placement.nodes.TransferSize(own, bytes)
	}
}

// collectionBytesLocked returns the size with which the nodes of a large collection count, given its root. If that is an
// estimate, the namespaces in affected have to be measured again.
func (ks *Keyspace) collectionBytesLocked(at placement, root []byte, affected ...*front.Space) int64 {
	number, nodes, size := collection.Nodes(root)
	if collection.SizeIsEstimate(root) && nodes > collection.MaxCountedNodes {
		for _, sp := range affected {
			sp.NoteGuess()
		}
	} else if collection.SizeIsEstimate(root) {
		if exact, err := ks.nodeBytesLocked(at, number); err == nil { // a damaged store is replaced, and measured again
			size = exact
		}
	}
	return front.NodeDataBytes(nodes, size)
}

// nodeBytesLocked returns the total length of a collection's nodes, in the front and in the store.
func (ks *Keyspace) nodeBytesLocked(at placement, number uint64) (size int64, err error) {
	size = ks.front.ResidentNodeBytes(at.nodes, at.slot, number)
	var key []byte
	from := store.Position{Namespace: at.nodes.Number, Slot: at.slot, Hash: number << value.NodeBits}
	scanErr := ks.store.ScanHeads(store.InSlot(from.Namespace, from.Slot).From(from), func(p store.Position, _ []byte, head store.Head) bool {
		if p.Hash>>value.NodeBits != number {
			return false
		}
		key = front.AppendNodeKey(key[:0], p.Slot, p.Hash)
		if l := ks.front.Find(at.nodes, p.Slot, p.Hash, key); !l.Known() {
			var n int
			_, n, err = decodeHead(head)
			size += int64(n)
		}
		return err == nil
	})
	return size, cmp.Or(scanErr, err)
}

// storedNodeSize returns the length of the cold node at l.
func (tx *Tx) storedNodeSize(l *front.Loc) (size int, err error) {
	if size, ok := tx.ahead.sizes[storePosition(l)]; ok {
		return size, nil
	}
	if record, ok := tx.ahead.take(storePosition(l)); ok {
		it, err := decodeRecord(record)
		return len(it.Value), err
	}
	defer tx.noteWait(tx.ks.fills.now())
	found := false
	err = tx.ks.store.HeadsAt(storePosition(l), func(_ []byte, head store.Head) (err error) {
		found = true
		_, size, err = decodeHead(head)
		return err
	})
	if err == nil && !found {
		return 0, errNodeMissing
	}
	return size, err
}

// decodeHead decodes the head of a record, and returns the length of the whole value too.
func decodeHead(head store.Head) (it front.Item, size int, err error) {
	it, err = decodeRecord(head.Bytes)
	return it, len(it.Value) + head.Size - len(head.Bytes), err
}
