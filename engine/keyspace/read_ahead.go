package keyspace

import (
	"bytes"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A collection announces the cold nodes that it is about to read (collection.ReadAheader). A transaction that must not
// wait records them as misses, which are then fetched as one batch. Any other reads them as one batch into the heap, and
// uses those records when the collection asks for the nodes. Errors are left to that second read.

// nodesAhead holds the stored form of announced nodes until they are used, or the command ends. Within a log entry, a record
// is valid as long as the front has no entry for its node; see bypassCache. In a view, it never changes.
type nodesAhead struct {
	records map[store.Position][]byte
	bytes   int                    // of records
	sizes   map[store.Position]int // of nodes that are about to be removed
}

// maxBytesAhead bounds the records. It suffices for a command that walks four collections side by side; further ones are read
// one node at a time.
const maxBytesAhead = 4 * maxBatchBytes

// hasRoom reports whether another announcement fits.
func (a *nodesAhead) hasRoom() bool { return a.bytes+maxBatchBytes <= maxBytesAhead }

// read adds the records of the lookups.
func (a *nodesAhead) read(lookups []store.Lookup, getBatch func([]store.Lookup, func(int, []byte) error) error) {
	if a.records == nil {
		a.records = make(map[store.Position][]byte, len(lookups))
	}
	_ = getBatch(lookups, func(i int, record []byte) error {
		if p := lookups[i].Position; a.bytes+len(record) > maxBytesAhead {
			return errBatchFull
		} else if a.records[p] == nil { // a node may be announced twice
			a.records[p], a.bytes = bytes.Clone(record), a.bytes+len(record)
		}
		return nil
	})
}

// take removes and returns the record of a node.
func (a *nodesAhead) take(p store.Position) (record []byte, found bool) {
	if record, found = a.records[p]; found {
		delete(a.records, p)
		a.bytes -= len(record)
	}
	return record, found
}

// storedRecord returns the record of the cold key or node at l. It waits for the store unless the node has been read ahead.
func (tx *Tx) storedRecord(l *front.Loc) (record []byte, found bool, err error) {
	if record, found = tx.ahead.take(storePosition(l)); found {
		return record, true, nil
	}
	if record = tx.bypassCache.recordOf(l); record != nil {
		return record, true, nil
	}
	began := tx.ks.fills.now()
	defer tx.ks.fills.recordLoads(l.Space, 1, began)
	defer tx.noteWait(began)
	return tx.ks.store.Get(storePosition(l), l.Key, nil)
}

// MayBeCold implements collection.ReadAheader.
func (h *collectionHome) MayBeCold() bool {
	if h.tx.source == fromView {
		return h.keyCopy != nil && h.keyCopy.nodes != nil && h.keyCopy.nodes.hasMissed
	}
	return h.placement.nodes != nil && !h.placement.nodes.Complete(h.placement.slot)
}

// IsCold implements collection.ReadAheader.
func (h *collectionHome) IsCold(id uint32) bool {
	if h.tx.source == fromView {
		return h.keyCopy.nodes.isCold(h.lookupOf(id))
	}
	l := h.locate(id)
	if l.Known() || l.Final() || h.tx.isKnownHole(l) {
		return false
	}
	return h.tx.ahead.records[storePosition(l)] == nil && h.tx.bypassCache.recordOf(l) == nil
}

// LoadedNode implements collection.ReadAheader.
func (h *collectionHome) LoadedNode(id uint32) []byte {
	if h.tx.source == fromView {
		return nil
	}
	l := h.locate(id)
	if l.Known() {
		node, _ := h.tx.ks.front.Value(l)
		return node
	}
	if record := h.tx.ahead.records[storePosition(l)]; record != nil {
		if it, err := checkRecord(l.Space, record, true); err == nil {
			return it.Value
		}
	}
	return nil
}

// LoadNodes implements collection.ReadAheader.
func (h *collectionHome) LoadNodes(ids []uint32) {
	tx := h.tx
	if tx.source == fromResident && tx.collector == nil || !tx.ahead.hasRoom() {
		return
	}
	lookups := h.coldLookups(ids)
	switch {
	case len(lookups) == 0:
	case tx.source == fromView:
		h.keyCopy.nodes.readAhead(lookups)
	case tx.source == fromBlocking:
		began := tx.ks.fills.now()
		tx.readBatch(len(lookups), func() { tx.ahead.read(lookups, tx.ks.store.GetBatch) })
		tx.ks.fills.recordLoads(h.placement.nodes, len(lookups), began)
	default:
		for _, l := range lookups {
			tx.recordMiss(miss{space: h.placement.nodes, key: l.Key, announced: true})
		}
	}
}

// LoadSizes implements collection.ReadAheader.
func (h *collectionHome) LoadSizes(ids []uint32) {
	tx := h.tx
	tx.beforeWrite()
	lookups := h.coldLookups(ids)
	if len(lookups) < 2 {
		return
	}
	tx.ahead.sizes = make(map[store.Position]int, len(lookups))
	keepSize := func(i int, head store.Head) error {
		_, size, err := decodeHead(head)
		if err == nil {
			tx.ahead.sizes[lookups[i].Position] = size
		}
		return err
	}
	tx.readBatch(len(lookups), func() { _ = tx.ks.store.GetHeadBatch(lookups, keepSize) })
}

// coldLookups returns the lookups of the cold nodes among ids.
func (h *collectionHome) coldLookups(ids []uint32) (lookups []store.Lookup) {
	for _, id := range ids {
		if h.IsCold(id) {
			lookups = append(lookups, h.lookupOf(id))
		}
	}
	return lookups
}

func (h *collectionHome) lookupOf(id uint32) store.Lookup {
	space := h.placement.nodes
	if h.tx.source == fromView {
		space = h.keyCopy.nodes.space
	}
	p := store.Position{Namespace: space.Number, Slot: h.placement.slot, Hash: front.NodeHash(h.number, id)}
	return store.Lookup{Position: p, Key: front.AppendNodeKey(nil, p.Slot, p.Hash)}
}

// isCold reports whether the view would have to read a node from the store.
func (v *nodeView) isCold(l store.Lookup) bool {
	if v.ahead.records[l.Position] != nil || v.pieces.excludes(l.Position) {
		return false
	}
	v.ks.mu.RLock()
	defer v.ks.mu.RUnlock()
	_, known := v.walk.Lookup(v.space, l.Position.Slot, l.Position.Hash, l.Key)
	return !known
}

// readAhead reads cold nodes for later calls of node.
func (v *nodeView) readAhead(lookups []store.Lookup) {
	if !v.ahead.hasRoom() {
		return
	}
	began := v.ks.fills.now()
	v.ahead.read(lookups, v.store.GetBatch)
	v.diskTimer.observe(began)
	var misses []miss
	for _, l := range lookups {
		if record := v.ahead.records[l.Position]; record != nil && v.mayFill(len(record)) {
			misses = append(misses, miss{space: v.space, key: l.Key, announced: true})
		}
	}
	v.ks.prefetchMisses(misses)
}

// mayFill reports whether a node of the given size may still be loaded into the front, and counts it if so.
func (v *nodeView) mayFill(size int) bool {
	if v.fillsLeft == 0 || size > maxFilledNode {
		return false
	}
	v.fillsLeft--
	return true
}

// continues reports whether e and previous have been announced by the same collection. The store can merge the reads of
// such nodes, which are often adjacent, if they are in one batch.
func (e *coldEntry) continues(previous *coldEntry) bool {
	return e.announced && previous.announced && e.space == previous.space && e.slot == previous.slot && (e.hash^previous.hash)>>value.NodeBits == 0
}

// accepts reports whether an entry may be added to the batch, whose usual size is given.
func (b *fillBatch) accepts(e *coldEntry, size int) bool {
	switch last := &b.entries[len(b.entries)-1]; {
	case e.wholeSlot || last.wholeSlot:
		return false
	case e.announced || last.announced:
		return e.continues(last) && len(b.entries) < collection.MaxNodesAhead
	}
	return len(b.entries) < size
}
