package keyspace

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// ErrExportLost is returned once an export is invalid, because a whole database changed or too many changes
// accumulated. The export and its import must be restarted.
var ErrExportLost = errors.New("the export of slots is out of date")

// SlotExport copies slots record by record while they are in use. A walk (Next) reads every record once, in position
// order and in bounded steps. Records that change after the walk has passed them are tracked and read again (Changes).
// Once the slots are frozen and no tracked change is left, the latest version of each record sent equals the contents
// of the slots.
//
// Invariant: a record that was ever sent is tracked until the handover. The walk skips absent records, so nothing else would
// tell the target of its deletion. Therefore only records behind the walk are sent, and every change behind it is tracked.
//
// Large collections are renumbered for the export, starting at 1 in each slot. An import therefore raises the target's
// collection counter by the number of collections in a slot rather than by the source's counter, so slots can move back
// and forth indefinitely. The records of one export are valid for one import only.
//
// A SlotExport is not safe for concurrent use. The caller must Close it.
type SlotExport struct {
	ks        *Keyspace
	databases DatabaseSet
	slots     [front.Slots]bool
	cursor    exportPosition // where the walk resumes; written only by the export, under the shared lock
	tx        Tx
	timeShift int64  // see ShiftTimes
	afterRead func() // see SetReadHook
	// lateSlot is an exported slot whose freeze the libraries wait for, or nil; see packLateLibraries.
	lateSlot *uint16

	libraries  []*Library            // not sent yet; they precede all other records
	indexes    []IndexDefinition     // likewise
	tokenShift int64                 // the last one sent
	sentFeeds  *FeedSet              // see packFeeds
	sentQueues DatabaseSet           // see packQueues
	numbers    map[slotNumber]uint64 // maps collection numbers to the numbers that are sent
	lastNumber [front.Slots]uint64   // the highest number sent, for each slot

	// The remaining fields are written by Apply under the exclusive lock, or by the export itself under the shared
	// lock.
	trackBelow         exportPosition // changes before it are tracked; it exceeds cursor only while a range is read
	changedAhead       []changeAhead  // the tracked changes at or after cursor; empty unless a range is being read
	changedKeys        map[string]struct{}
	changedNodes       map[exportedNode]struct{}
	deletedCollections []deletedCollection
	dead               map[collectionID]struct{} // deleted collections, whose nodes are not sent
	trackedBytes       int                       // approximate memory of the tracked changes
	// the export is invalid; see ErrExportLost
	lost bool
}

// exportPosition is a position in the order of an export's walk: for each database its keys, then the nodes of its
// large collections.
type exportPosition struct {
	space int // twice the database's number, plus one for nodes
	slot  uint16
	hash  uint64
}

const exportSpaces = 2 * totalDatabases

func (p exportPosition) compare(q exportPosition) int {
	return cmp.Or(cmp.Compare(p.space, q.space), cmp.Compare(p.slot, q.slot), cmp.Compare(p.hash, q.hash))
}

// slotNumber identifies a large collection by its slot and its number, which is unique within the slot.
type slotNumber struct {
	slot   uint16
	number uint64
}

type exportedNode struct {
	db   int
	slot uint16
	hash uint64
}

// changeAhead identifies a tracked key or node that the walk had not passed when it changed.
type changeAhead struct {
	position exportPosition
	keyName  string // in changedKeys; empty for a node
}

const (
	exportStep       = 256      // resident records read per step of the walk
	minRecordBytes   = 64       // limits the cold records that a step reads, given the size of a part
	trackedKeyBytes  = 80       // approximate overhead of tracking a changed key
	trackedNodeBytes = 48       // approximate cost of tracking a node or a deleted collection
	maxTrackedBytes  = 64 << 20 // above this, the export becomes invalid
	changesStep      = 64       // changed records read per acquisition of the lock
	maxChangesBytes  = 4 << 20  // per call of Changes; a single record may exceed it
)

// ExportSlotsIn starts an export of the given slots of some databases, and begins to track changes to them.
func (ks *Keyspace) ExportSlotsIn(databases DatabaseSet, ranges []SlotRange) *SlotExport {
	x := &SlotExport{ks: ks, databases: databases, changedKeys: map[string]struct{}{}, changedNodes: map[exportedNode]struct{}{}, dead: map[collectionID]struct{}{}, numbers: map[slotNumber]uint64{}}
	for slot := range slotsOf(ranges) {
		x.slots[slot] = true
	}
	x.tx.Begin(ks, Detached, 0, 0, 0)
	x.tx.valueCache = new(store.ValueCache)
	ks.applyWholeBacklog()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	for id := range ks.mu.dead {
		if x.slots[id.slot] {
			x.dead[id] = struct{}{}
		}
	}
	if databases == AllDatabases() && len(ranges) > 0 {
		x.lateSlot = new(ranges[0].From)
	} else {
		x.libraries = ks.Libraries().All()
	}
	if databases.Has(IndexedDB) {
		x.indexes = ks.catalog().indexes
	}
	ks.mu.exports = append(ks.mu.exports, x)
	return x
}

// Close ends the export and stops tracking changes.
func (x *SlotExport) Close() {
	x.ks.mu.Lock()
	defer x.ks.mu.Unlock()
	x.ks.mu.exports = slices.DeleteFunc(x.ks.mu.exports, func(y *SlotExport) bool { return y == x })
	x.invalidate()
}

// SetReadHook sets a function that the walk calls without the lock, between reading a range of records and passing it. Simulations
// sleep in it, as a read from the disk would.
func (x *SlotExport) SetReadHook(afterRead func()) { x.afterRead = afterRead }

// Seed returns the hash seed, which determines the order of records.
func (ks *Keyspace) Seed() uint64 {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.mu.seed
}

// Next reads the next records of the walk, and encodes them into parts of about size bytes each. more is false at the
// end of the walk.
func (x *SlotExport) Next(size int) (parts [][]byte, more bool, err error) {
	if len(x.libraries) > 0 {
		p := packer{size: size}
		p.add(&slotRecord{kind: recordLibrary, library: x.libraries[0]})
		x.libraries = x.libraries[1:]
		return p.parts, true, nil
	}
	if p := (packer{size: size}); x.packTokenShift(&p) {
		return p.parts, true, nil
	}
	if len(x.indexes) > 0 {
		p := packer{size: size}
		p.add(&slotRecord{kind: recordIndex, index: x.indexes[0]})
		x.indexes = x.indexes[1:]
		return p.parts, true, nil
	}
	for len(parts) == 0 {
		if x.cursor.space == exportSpaces {
			return nil, false, nil
		}
		if !x.databases.Has(x.cursor.space / 2) {
			x.moveTo(exportPosition{space: x.cursor.space + 1})
			continue
		}
		if !x.slots[x.cursor.slot] {
			x.nextSlot()
			continue
		}
		if parts, err = x.exportRange(size); err != nil {
			return nil, false, err
		}
	}
	return parts, true, nil
}

// nextSlot advances the walk to the next exported slot, or to the start of the next namespace.
func (x *SlotExport) nextSlot() {
	next := exportPosition{space: x.cursor.space, slot: x.cursor.slot}
	for next.slot++; next.slot < front.Slots && !x.slots[next.slot]; next.slot++ {
	}
	if next.slot == front.Slots {
		next = exportPosition{space: next.space + 1}
	}
	x.moveTo(next)
}

// moveTo sets the position of the walk. Exactly the changes before p are tracked from now on.
func (x *SlotExport) moveTo(p exportPosition) {
	x.ks.mu.RLock()
	defer x.ks.mu.RUnlock()
	x.cursor, x.trackBelow = p, p
	for _, c := range x.changedAhead {
		if c.position.compare(p) >= 0 {
			x.untrack(c)
		}
	}
	x.changedAhead = nil
}

// untrack forgets the change of a record that the walk has yet to read.
func (x *SlotExport) untrack(c changeAhead) {
	if c.keyName != "" {
		delete(x.changedKeys, c.keyName)
		x.trackedBytes -= len(c.keyName) + trackedKeyBytes
		return
	}
	delete(x.changedNodes, exportedNode{c.position.space / 2, c.position.slot, c.position.hash})
	x.trackedBytes -= trackedNodeBytes
}

// noteIfAhead remembers a newly tracked change for moveTo, unless the walk has passed its position.
func (x *SlotExport) noteIfAhead(at exportPosition, keyName string) {
	if at.compare(x.cursor) >= 0 {
		x.changedAhead = append(x.changedAhead, changeAhead{at, keyName})
	}
}

// exportRange reads and encodes the next range of records. The range reflects some point in time during the call, and
// its end is not known in advance, so all changes to its namespace are tracked while it is read.
func (x *SlotExport) exportRange(size int) (parts [][]byte, err error) {
	db, nodes := x.cursor.space/2, x.cursor.space%2 == 1
	list, to, err := x.tx.readRange(func() *front.Space {
		x.trackBelow = exportPosition{space: x.cursor.space + 1}
		if nodes {
			return x.ks.mu.dbs[db].Nodes
		}
		return x.ks.mu.dbs[db]
	}, x.cursor.slot, x.cursor.hash, exportStep, max(size/minRecordBytes, exportStep), true)
	if err != nil {
		x.moveTo(x.cursor)
		return nil, err
	}
	if x.afterRead != nil && len(list) > 0 {
		x.afterRead()
	}
	next := exportPosition{x.cursor.space, to.Slot, to.Hash}
	if to.Slot == front.Slots {
		next = exportPosition{space: x.cursor.space + 1}
	}
	x.moveTo(next)
	x.ks.mu.RLock()
	defer x.ks.mu.RUnlock()
	if x.lost {
		return nil, ErrExportLost
	}
	p := packer{size: size, presize: len(list) >= exportStep}
	for i := range list {
		if r := &list[i]; x.slots[r.position.Slot] && !r.absent {
			x.pack(&p, db, nodes, r)
		}
	}
	return p.parts, nil
}

// exportedNumber returns the number under which a collection is sent, and assigns it on first use.
func (x *SlotExport) exportedNumber(slot uint16, number uint64) uint64 {
	n, given := x.numbers[slotNumber{slot, number}]
	if !given {
		x.lastNumber[slot]++
		n = x.lastNumber[slot]
		x.numbers[slotNumber{slot, number}] = n
	}
	return n
}

// exportedHash returns the hash of a node, with its collection number replaced by the exported one.
func (x *SlotExport) exportedHash(slot uint16, hash uint64) uint64 {
	return x.exportedNumber(slot, hash>>value.NodeBits)<<value.NodeBits | hash&(1<<value.NodeBits-1)
}

// pack adds an existing key or node to p. It skips nodes of deleted collections.
func (x *SlotExport) pack(p *packer, db int, nodes bool, r *scannedEntry) {
	s, ok := x.recordOf(db, nodes, r)
	if !ok {
		return
	}
	if !nodes {
		s.recency = x.ks.exportRecencyLocked(x.ks.mu.dbs[db], r)
	}
	p.add(&s)
}

// recordOf converts an existing key or node for the target, without its recency. ok is false for a node of a deleted collection.
func (x *SlotExport) recordOf(db int, nodes bool, r *scannedEntry) (s slotRecord, ok bool) {
	it, slot := itemOf(r.entry), r.position.Slot
	if nodes {
		if x.isDeadNode(r) {
			return s, false
		}
		return slotRecord{kind: recordNode, db: db, slot: slot, hash: x.exportedHash(slot, r.position.Hash), item: it}, true
	}
	// a corrupt root is sent as it is, and the target rejects it
	if it.Enc == value.Large && collection.CheckRoot(it.Value, it.Kind, it.Enc) == nil {
		it.Value = collection.WithNumber(it.Value, x.exportedNumber(slot, collection.Number(it.Value)))
	}
	if x.timeShift != 0 {
		it = shiftTimes(it, x.timeShift)
	}
	return slotRecord{kind: recordKey, db: db, key: r.key, item: it}, true
}

// isDeadNode reports whether a node belongs to a deleted collection.
func (x *SlotExport) isDeadNode(r *scannedEntry) bool {
	_, dead := x.dead[collectionID{r.position.Namespace, r.position.Slot, r.position.Hash >> value.NodeBits}]
	return dead
}

// packer encodes records into parts of about size bytes.
type packer struct {
	size    int
	presize bool // allocate each part at its full size
	parts   [][]byte
}

// add appends a record to the last part, or starts a new part if the record does not fit.
func (p *packer) add(s *slotRecord) {
	n := len(p.parts)
	if n == 0 || len(p.parts[n-1])+len(s.key)+len(s.item.Value) > p.size {
		var part []byte
		if p.presize {
			part = make([]byte, 0, p.size+64) // with room for the header of the last record
		}
		p.parts = append(p.parts, part)
		n++
	}
	p.parts[n-1] = s.append(p.parts[n-1])
}

// Changed returns the number of tracked changes that remain to be sent.
func (x *SlotExport) Changed() (n int, err error) {
	x.ks.mu.RLock()
	defer x.ks.mu.RUnlock()
	if x.lost {
		return 0, ErrExportLost
	}
	return len(x.changedKeys) + len(x.changedNodes) + len(x.deletedCollections), nil
}

// Few reports whether at most limit changes remain to be sent, with a total of at most about size bytes.
func (x *SlotExport) Few(limit, size int) (few bool, err error) {
	ks := x.ks
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	if x.lost {
		return false, ErrExportLost
	}
	if len(x.changedKeys)+len(x.changedNodes)+len(x.deletedCollections) > limit {
		return false, nil
	}
	for name := range x.changedKeys {
		if size -= x.sizeOf(changedKey(ks, name), false); size < 0 {
			return false, nil
		}
	}
	for n := range x.changedNodes {
		if size -= x.sizeOf(n.record(), true); size < 0 {
			return false, nil
		}
	}
	return true, nil
}

// sizeOf estimates the size of a changed record. A cold value counts as empty, but recently changed records are rarely
// cold.
func (x *SlotExport) sizeOf(c changedRecord, nodes bool) int {
	sp := x.ks.mu.dbs[c.db]
	if nodes {
		sp = sp.Nodes
	}
	n := len(c.key) + trackedNodeBytes
	if l := x.ks.front.Find(sp, c.slot, c.hash, c.key); l.Known() {
		n += len(x.ks.front.Item(&l).Value)
	}
	return n
}

// Changes reads about limit of the records that changed behind the walk, and encodes them like Next. It stops early
// after maxChangesBytes. It returns no parts if no change remains.
func (x *SlotExport) Changes(limit, size int) (parts [][]byte, err error) {
	p := &packer{size: size}
	x.packLateLibraries(p)
	x.packFeeds(p)
	x.packQueues(p)
	x.packTokenShift(p)
	for bytesLeft := maxChangesBytes; limit > 0 && bytesLeft > 0; {
		keys, nodes, deleted, bytes, err := x.takeChanges(min(limit, changesStep), bytesLeft)
		n := len(keys) + len(nodes) + len(deleted)
		if err != nil {
			return nil, err
		}
		if n == 0 {
			break
		}
		limit, bytesLeft = limit-n, bytesLeft-bytes
		if err := x.packChanged(p, true, nodes); err != nil {
			return nil, err
		}
		if err := x.packChanged(p, false, keys); err != nil {
			return nil, err
		}
		for _, g := range deleted {
			p.add(&slotRecord{kind: recordDeletedCollection, db: g.db, slot: g.slot, number: x.exportedNumber(g.slot, g.number)})
		}
	}
	return p.parts, nil
}

// changedRecord identifies a key or node that must be read again.
type changedRecord struct {
	db   int
	slot uint16
	hash uint64
	key  []byte
}

// changedKey decodes a name that dbKeyString has produced.
func changedKey(ks *Keyspace, name string) changedRecord {
	key := []byte(name[1:])
	return changedRecord{int(name[0]), Slot(key), ks.hash(key), key}
}

func (n exportedNode) record() changedRecord {
	return changedRecord{n.db, n.slot, n.hash, front.AppendNodeKey(nil, n.slot, n.hash)}
}

// rereadRecord is the current version of a changed record. known reports that the front had the answer, so the store
// need not be read.
type rereadRecord struct {
	scannedEntry
	known bool
}

// takeChanges removes and returns up to limit tracked keys and nodes, or fewer if their records reach maxBytes, and up
// to limit deleted collections. It takes no key while a node remains, so that the target's search indexes see a
// key after its nodes.
func (x *SlotExport) takeChanges(limit, maxBytes int) (keys, nodes []changedRecord, deleted []deletedCollection, size int, err error) {
	x.ks.mu.Lock()
	defer x.ks.mu.Unlock()
	if x.lost {
		return nil, nil, nil, 0, ErrExportLost
	}
	for n := range x.changedNodes {
		if len(nodes) == limit || size >= maxBytes {
			break
		}
		c := n.record()
		nodes, size = append(nodes, c), size+x.sizeOf(c, true)
		delete(x.changedNodes, n)
		x.trackedBytes -= trackedNodeBytes
	}
	for name := range x.changedKeys {
		if len(keys)+len(nodes) == limit || size >= maxBytes {
			break
		}
		c := changedKey(x.ks, name)
		keys, size = append(keys, c), size+x.sizeOf(c, false)
		delete(x.changedKeys, name)
		x.trackedBytes -= len(name) + trackedKeyBytes
	}
	n := min(len(x.deletedCollections), limit)
	deleted, x.deletedCollections = x.deletedCollections[:n:n], x.deletedCollections[n:]
	return keys, nodes, deleted, size, nil
}

// packChanged reads the current version of the listed records, all at the same point in time, and adds them to p.
func (x *SlotExport) packChanged(p *packer, nodes bool, list []changedRecord) error {
	if len(list) == 0 {
		return nil
	}
	read := make([]rereadRecord, len(list))
	v, err := x.readChanged(nodes, list, read)
	if v != nil {
		for i := range read {
			if err == nil && !read[i].known {
				err = readStored(v, &read[i].scannedEntry)
			}
		}
		err = errors.Join(err, v.Close())
	}
	if err != nil {
		return err
	}
	x.ks.mu.RLock()
	defer x.ks.mu.RUnlock()
	if x.lost {
		return ErrExportLost
	}
	for i := range read {
		x.packCurrent(p, nodes, list[i], &read[i].scannedEntry)
	}
	return nil
}

// readChanged copies the resident records of list into read. If any record is cold, it also returns a snapshot of the
// store, which the caller must close.
func (x *SlotExport) readChanged(nodes bool, list []changedRecord, read []rereadRecord) (v *store.View, err error) {
	ks := x.ks
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	cold := false
	for i, c := range list {
		sp := ks.mu.dbs[c.db]
		if nodes {
			sp = sp.Nodes
		}
		r := &read[i]
		r.scannedEntry = scannedEntry{position: store.Position{Namespace: sp.Number, Slot: c.slot, Hash: c.hash}, key: c.key, absent: true}
		l := ks.front.Find(sp, c.slot, c.hash, c.key)
		if r.known = l.Known() || l.Final(); !l.Known() {
			cold = cold || !r.known
			if r.isHead = l.HasHead(); r.isHead {
				r.entry.Expire = ks.front.Item(&l).Expire
			}
			continue
		}
		it := ks.front.Item(&l)
		it.Value = bytes.Clone(it.Value)
		r.entry, r.absent, r.use = entryOf(it), it.Tombstone, ks.front.Recency(&l)
	}
	if cold {
		v, err = ks.store.View()
	}
	return v, err
}

// readStored fills in r from the store, if the record exists there.
func readStored(v *store.View, r *scannedEntry) error {
	record, found, err := v.Get(r.position, r.key, nil)
	if err != nil || !found {
		return err
	}
	it, err := decodeRecord(record)
	if r.isHead {
		it.Expire = r.entry.Expire
	}
	r.entry, r.absent = entryOf(it), false
	return err
}

// packCurrent adds a changed record to p, or a deletion record if it no longer exists.
func (x *SlotExport) packCurrent(p *packer, nodes bool, c changedRecord, r *scannedEntry) {
	switch {
	case !r.absent:
		x.pack(p, c.db, nodes, r)
	case nodes:
		p.add(&slotRecord{kind: recordDeletedNode, db: c.db, slot: c.slot, hash: x.exportedHash(c.slot, c.hash)})
	default:
		p.add(&slotRecord{kind: recordDeletedKey, db: c.db, key: c.key})
	}
}

// tracks reports whether the export is valid, and includes a slot of a database.
func (x *SlotExport) tracks(db int, slot uint16) bool {
	return x.slots[slot] && x.databases.Has(db) && !x.lost
}

// trackKeyChange records a change of a key in every export whose walk has passed the key.
func (ks *Keyspace) trackKeyChange(db int, key []byte) {
	if len(ks.mu.exports) == 0 {
		return
	}
	at := exportPosition{2 * db, Slot(key), ks.hash(key)}
	for _, x := range ks.mu.exports {
		if !x.tracks(db, at.slot) || at.compare(x.trackBelow) >= 0 {
			continue
		}
		name := dbKeyString(db, key)
		if _, noted := x.changedKeys[name]; !noted {
			x.changedKeys[name] = struct{}{}
			x.noteIfAhead(at, name)
			x.addTrackedBytes(len(name) + trackedKeyBytes)
		}
	}
}

// trackNodeChange records a change of a node in every export whose walk has passed the node.
func (h *collectionHome) trackNodeChange(id uint32) {
	ks := h.tx.ks
	if len(ks.mu.exports) == 0 {
		return
	}
	n := exportedNode{h.db, h.slot, front.NodeHash(h.number, id)}
	at := exportPosition{2*n.db + 1, n.slot, n.hash}
	for _, x := range ks.mu.exports {
		if !x.tracks(n.db, n.slot) || at.compare(x.trackBelow) >= 0 {
			continue
		}
		if _, noted := x.changedNodes[n]; !noted {
			x.changedNodes[n] = struct{}{}
			x.noteIfAhead(at, "")
			x.addTrackedBytes(trackedNodeBytes)
		}
	}
}

// trackCollectionDelete records the deletion of a large collection in every export of its slot.
func (ks *Keyspace) trackCollectionDelete(d deadCollection) {
	for _, x := range ks.mu.exports {
		db := slices.IndexFunc(ks.mu.dbs[:], func(sp *front.Space) bool { return sp.Nodes == d.space })
		if !x.tracks(db, d.slot) {
			continue
		}
		x.dead[d.id()] = struct{}{}
		x.deletedCollections = append(x.deletedCollections, deletedCollection{db, d.slot, d.number})
		x.addTrackedBytes(2 * trackedNodeBytes)
	}
}

// addTrackedBytes accounts for n more bytes of tracked changes, and invalidates the export above maxTrackedBytes.
func (x *SlotExport) addTrackedBytes(n int) {
	if x.trackedBytes += n; x.trackedBytes > maxTrackedBytes {
		x.invalidate()
	}
}

// invalidate marks the export as lost and releases its tracked changes.
func (x *SlotExport) invalidate() {
	x.lost = true
	x.changedKeys, x.changedNodes, x.deletedCollections, x.dead = nil, nil, nil, nil
	x.changedAhead = nil
}

// invalidateExports invalidates the exports that include any of the databases.
func (ks *Keyspace) invalidateExports(databases DatabaseSet) {
	for _, x := range ks.mu.exports {
		if x.databases.Overlaps(databases) {
			x.invalidate()
		}
	}
}
