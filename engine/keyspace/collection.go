package keyspace

import (
	"bytes"
	"errors"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The kind that Tx.Kind returns for a key determines which method may open it: the method of that kind, or any method
// if the key does not exist (value.None). An open collection is valid until the command ends. Several may be open at
// once, but none may be used after a Put, Delete, Swap or Flush of its key.

// Kind returns the type of the value at key, or value.None if the key does not exist. It counts as an access of the
// key.
func (tx *Tx) Kind(db int, key []byte) value.Kind {
	if tx.source != fromView && !tx.noTouch {
		if l, kind, _, _ := tx.findLast(db, key); l != nil {
			tx.touch(l)
			tx.lookups.count(l.Hash, true)
			return kind
		}
	}
	e, _ := tx.get(db, key)
	return e.Kind
}

// Hash opens the hash at key. The key must hold a hash or not exist.
func (tx *Tx) Hash(db int, key []byte) *collection.Hash {
	return openCollection(tx, &tx.pools.hashes, db, key, value.Hash, (*collection.Hash).Open)
}

// List opens the list at key. The key must hold a list or not exist.
func (tx *Tx) List(db int, key []byte) *collection.List {
	return openCollection(tx, &tx.pools.lists, db, key, value.List, (*collection.List).Open)
}

// Set opens the set at key. The key must hold a set or not exist.
func (tx *Tx) Set(db int, key []byte) *collection.Set {
	return openCollection(tx, &tx.pools.sets, db, key, value.Set, (*collection.Set).Open)
}

// ZSet opens the sorted set at key. The key must hold a sorted set or not exist.
func (tx *Tx) ZSet(db int, key []byte) *collection.ZSet {
	return openCollection(tx, &tx.pools.zsets, db, key, value.ZSet, (*collection.ZSet).Open)
}

// Stream opens the stream at key. The key must hold a stream or not exist.
func (tx *Tx) Stream(db int, key []byte) *collection.Stream {
	return openCollection(tx, &tx.pools.streams, db, key, value.Stream, (*collection.Stream).Open)
}

// LongString opens the value at key, which must be stored in pieces (see Entry.Long).
func (tx *Tx) LongString(db int, key []byte) *collection.String {
	return openCollection(tx, &tx.pools.strings, db, key, value.String, (*collection.String).Open)
}

// putLongString stores e at l in pieces. The caller has already released the nodes of the old value.
func (tx *Tx) putLongString(l *front.Loc, db int, key []byte, e Entry) {
	it := front.Item{Kind: e.Kind, Enc: value.Large, Expire: e.Expire, Value: collection.NoRoot}
	if !tx.putEntry(l, it, tx.freshUse()) {
		return
	}
	s := tx.LongString(db, key)
	s.Create(len(e.Value))
	s.Write(0, e.Value)
}

// Lengthen converts the string at key to storage in pieces, which is cheap to extend, and opens it. If the key does not
// exist, it creates an empty string.
func (tx *Tx) Lengthen(db int, key []byte) *collection.String {
	return tx.lengthen(db, key, tx.level >= 4) // earlier levels drop the key's eviction protection
}

// LengthenNew is like Lengthen, for a command that replaces the value. As with Put, the key keeps its eviction
// protection at every feature level.
func (tx *Tx) LengthenNew(db int, key []byte) *collection.String { return tx.lengthen(db, key, true) }

// lengthen implements Lengthen. If keepsProtection is false, converting an existing string removes its eviction
// protection.
func (tx *Tx) lengthen(db int, key []byte, keepsProtection bool) *collection.String {
	tx.begin(db, key, modifies)
	l, it, live := tx.find(db, key)
	var e Entry
	if live {
		e = entryOf(it)
	}
	if !live {
		e.Kind = value.String
		tx.notifyCreated(db, key)
	}
	if !e.Long() {
		e.Value = bytes.Clone(e.Value)
		tx.putLongString(&l, db, key, e)
		tx.updateNoteAfterPut(db, &l, live && keepsProtection)
	}
	return tx.LongString(db, key)
}

// Whole returns the complete bytes of the string e at key, joining its pieces if necessary. A transaction that must not
// block joins only resident pieces of up to collection.LargeString bytes, and otherwise becomes Cold. If it is Cold or has
// failed, Whole ends the command, so a handler never sees a part of a value. Outside Guard it returns nil instead.
func (tx *Tx) Whole(db int, key []byte, e Entry) []byte {
	if !e.Long() {
		return e.Value
	}
	s := tx.LongString(db, key)
	n := s.Len()
	if n > collection.LargeString {
		tx.cold = tx.cold || !tx.mayWait()
		tx.StriveMore(n * effortOfJoining)
	}
	if tx.endIfIncomplete() {
		return nil
	}
	whole := s.AppendTo(make([]byte, 0, n), 0, n)
	if tx.endIfIncomplete() {
		return nil
	}
	return whole
}

// Long reports whether the value is a string, document, filter or sketch that is stored in pieces. If so, Value holds
// the root rather than the contents.
func (e *Entry) Long() bool { return e.Kind.IsWhole() && e.Enc == value.Large }

// collectionPools holds the collection handles that a transaction has opened, for reuse by later commands.
type collectionPools struct {
	hashes collectionPool[collection.Hash]
	lists  collectionPool[collection.List]
	sets   collectionPool[collection.Set]
	zsets  collectionPool[collection.ZSet]

	streams collectionPool[collection.Stream]
	strings collectionPool[collection.String]
}

type collectionPool[T any] struct {
	all  []*pooledCollection[T]
	used int
}

// pooledCollection is a collection handle and its home, in one allocation.
type pooledCollection[T any] struct {
	home       collectionHome
	collection T
}

func (o *collectionPools) reset() {
	o.hashes.reset()
	o.lists.reset()
	o.sets.reset()
	o.zsets.reset()
	o.streams.reset()
	o.strings.reset()
}

// maxPooledCollections is the number of handles of each kind that are kept for reuse. SORT may open millions.
const maxPooledCollections = 64

// reset makes all handles available for reuse, and releases those beyond maxPooledCollections.
func (p *collectionPool[T]) reset() {
	p.used = 0
	if len(p.all) > maxPooledCollections {
		p.all = append([]*pooledCollection[T](nil), p.all[:maxPooledCollections]...)
	}
}

// openCollection takes a handle from p and binds it to key by calling into.
func openCollection[T any](tx *Tx, p *collectionPool[T], db int, key []byte, kind value.Kind, into func(*T, collection.Home)) *T {
	tx.begin(db, key, opens)
	if p.used == len(p.all) {
		p.all = append(p.all, &pooledCollection[T]{})
	}
	r := p.all[p.used]
	p.used++
	r.home = collectionHome{tx: tx, db: db, key: key, kind: kind}
	into(&r.collection, &r.home)
	return &r.collection
}

// collectionHome implements collection.Home: it gives a collection access to its key's entry and to its nodes.
type collectionHome struct {
	tx        *Tx
	db        int
	key       []byte
	kind      value.Kind
	slot      uint16    // the key's slot, set by the first lookup
	number    uint64    // the collection's number, which is part of each node's key
	placement placement // where the nodes are stored
	// the key's copy in a detached transaction
	keyCopy *keyCopy
	// exists is set once the key has been found or created. Later lookups then ignore field TTLs, so that a hash does
	// not disappear while it is being modified.
	exists bool
	// isSplit is set for a value whose pieces cost no effort by their length; see split.go.
	isSplit bool
}

// find looks up the collection's key and records its slot.
func (h *collectionHome) find() (l front.Loc, it front.Item, live bool) {
	if h.exists {
		l, it, live = h.tx.findIgnoringFields(h.db, h.key)
	} else {
		l, it, live = h.tx.find(h.db, h.key)
	}
	h.slot = l.Slot
	return l, it, live
}

// Root implements collection.Home.
func (h *collectionHome) Root() ([]byte, value.Encoding) {
	var b []byte
	var enc value.Encoding
	if h.tx.source == fromView {
		c := h.tx.findCopy(h.db, h.key)
		if !c.exists {
			return nil, 0
		}
		h.keyCopy, h.placement.slot = c, c.nodeSlot
		b, enc = c.entry.Value, c.entry.Enc
	} else if l, _, e, v := h.tx.findLast(h.db, h.key); l != nil {
		h.slot = l.Slot
		b, enc = v, e
	} else {
		_, it, live := h.find()
		if !live {
			return nil, 0
		}
		b, enc = it.Value, it.Enc
	}
	h.exists = true
	if enc == value.Large {
		h.number = collection.Number(b)
		h.isSplit = h.kind.IsWhole() && h.tx.level >= splitLevel && splitLength(b) > 0
		if ks := h.tx.ks; h.tx.source != fromView {
			h.placement = ks.mu.placements.lookup(ks.mu.dbs[h.db], h.slot, h.key)
		}
	}
	h.chargeVisit(len(b))
	return b, enc
}

// ResizeRoot implements collection.Home.
func (h *collectionHome) ResizeRoot(n int, enc value.Encoding) []byte {
	h.tx.end(h.db, h.key, modified)
	if h.kind == value.Set && value.HasDeadlines(h.kind, enc, n) {
		h.tx.StoresLater()
	}
	if l, _, _, _ := h.tx.findLast(h.db, h.key); l != nil {
		h.slot = l.Slot
		return h.tx.growEntry(l, n, enc, h.tx.useAfterWrite(l, true))
	}
	l, _, live := h.find()
	if !live {
		h.tx.notifyCreated(h.db, h.key)
		h.tx.ks.mu.hasStreams = h.tx.ks.mu.hasStreams || h.kind == value.Stream
		if !h.tx.putEntry(&l, front.Item{Kind: h.kind, Enc: enc, Value: emptyValue}, h.tx.useAfterWrite(&l, false)) {
			return make([]byte, n)
		}
		h.tx.deleteNoteOf(h.db, &l)
		h.exists = true // the new entry has no nodes yet, so its fields cannot be checked
		if l, _, live = h.find(); !live {
			return h.failWithBuffer(errNodeMissing, n)
		}
	}
	return h.tx.resizeEntry(&l, n, enc, h.tx.useAfterWrite(&l, true))
}

// failWithBuffer records err, typically an allocation failure, and returns a throwaway buffer of n bytes so that the
// command can finish. The error terminates the process afterwards.
func (h *collectionHome) failWithBuffer(err error, n int) []byte {
	h.tx.fail(err)
	return make([]byte, n)
}

// Due implements collection.Home.
func (h *collectionHome) Due(at int64) {
	if l, _, _, _ := h.tx.findLast(h.db, h.key); l != nil {
		h.tx.ks.front.Expires(l, at)
	} else if l, _, live := h.find(); live {
		h.tx.ks.front.Expires(&l, at)
	}
}

// Now implements collection.Home.
func (h *collectionHome) Now() int64 { return h.tx.fieldsNow }

// Over implements collection.Home.
func (h *collectionHome) Over(deadline int64) bool { return h.tx.checkFieldExpired(deadline) }

// Drop implements collection.Home.
func (h *collectionHome) Drop() {
	h.tx.beforeWrite()
	if l, _, live := h.find(); live {
		h.tx.remove(h.db, &l)
		h.tx.end(h.db, h.key, removed)
	}
}

// nodeCache caches the locations of nodes for as long as no entry of the front moves. It pays off because every search
// in a collection starts with the same pages.
type nodeCache struct {
	moves      uint64 // front.Moves when the current generation began
	generation uint64 // only entries of this generation are valid; never 0
	nodes      [64]nodeCacheEntry
}

type nodeCacheEntry struct {
	loc        front.Loc
	key        [front.NodeKeySize]byte
	generation uint64
}

// entryFor returns the cache entry that a node maps to. ok reports whether that entry holds a valid location of the
// node.
func (c *nodeCache) entryFor(f *front.Front, sp *front.Space, slot uint16, hash uint64) (n *nodeCacheEntry, ok bool) {
	if moves := f.Moves(); c.moves != moves {
		c.moves = moves
		c.generation++
	}
	n = &c.nodes[(hash^hash>>20)%uint64(len(c.nodes))]
	return n, n.generation == c.generation && n.loc.Hash == hash && n.loc.Slot == slot && n.loc.Space == sp
}

// remember caches the location of a resident node.
func (c *nodeCache) remember(f *front.Front, l *front.Loc) {
	if n, ok := c.entryFor(f, l.Space, l.Slot, l.Hash); !ok {
		front.AppendNodeKey(n.key[:0], l.Slot, l.Hash)
		n.loc, n.generation = *l, c.generation
		n.loc.Key = n.key[:]
	}
}

// ensureNodeCache returns the transaction's node cache, which it allocates on first use.
func (tx *Tx) ensureNodeCache() *nodeCache {
	if tx.nodeCache == nil {
		tx.nodeCache = &nodeCache{generation: 1}
	}
	return tx.nodeCache
}

// locateNode looks up a node in the front, through the node cache. The node need not be resident.
func (tx *Tx) locateNode(sp *front.Space, slot uint16, hash uint64) *nodeCacheEntry {
	f := tx.ks.front
	n, ok := tx.ensureNodeCache().entryFor(f, sp, slot, hash)
	if !ok {
		front.AppendNodeKey(n.key[:0], slot, hash)
		n.loc = f.Find(sp, slot, hash, n.key[:])
		n.generation = 0
		if n.loc.Known() {
			n.generation = tx.nodeCache.generation
		}
	}
	return n
}

// growEntry is resizeEntry for a location in the node cache or in lastFound. That updates l and moves no other entry,
// so growEntry keeps the transaction's cached locations valid.
func (tx *Tx) growEntry(l *front.Loc, n int, enc value.Encoding, use uint32) []byte {
	f := tx.ks.front
	before := f.Moves()
	b := tx.resizeEntry(l, n, enc, use)
	if now := f.Moves(); now != before {
		if tx.nodeCache != nil && tx.nodeCache.moves == before {
			tx.nodeCache.moves = now
		}
		if tx.lastFound.moves == before {
			tx.lastFound.moves = now
		}
		if tx.lookahead != nil && tx.lookahead.moves == before && l.Space.OfNodes() { // the lookahead holds locations of keys only
			tx.lookahead.moves = now
		}
	}
	return b
}

// maxReadingNodes is the number of leaves and pieces, about a megabyte, that a read may visit on an event loop under the shared
// lock. Pages do not count, because a read only searches them.
const maxReadingNodes = 256

// WillVisit announces that the command is about to visit n leaves or pieces. If that is too many for an event loop, it ends there
// without spending time on the first of them.
func (tx *Tx) WillVisit(n int) {
	if tx.mode == Reading && tx.nodesRead+n > maxReadingNodes {
		tx.GiveUp()
		if !tx.called { // a script ends after the command, which keeps its interpreter reusable
			tx.endIfIncomplete()
		}
	}
}

// findNode looks up a node and makes it resident. live reports whether the node exists.
func (h *collectionHome) findNode(id uint32) (l *front.Loc, node []byte, live bool) {
	l = h.locateExisting(id)
	if !l.Known() && !h.tx.fetchEntry(l) {
		return l, nil, false
	}
	node, live = h.tx.ks.front.Value(l)
	return l, node, live
}

// locate returns the location of a node of the collection, without loading it.
func (h *collectionHome) locate(id uint32) *front.Loc {
	h.tx.pin(h.placement.slot)
	return &h.tx.locateNode(h.placement.nodes, h.placement.slot, front.NodeHash(h.number, id)).loc
}

// readNode is like findNode for read-only access. If the front is full, the node does not become resident.
func (h *collectionHome) readNode(id uint32) (l *front.Loc, node []byte, live bool) {
	tx := h.tx
	switch l = h.locateExisting(id); {
	case l.Known():
	case !l.Final() && tx.source == fromBlocking && tx.ks.frontFull():
		node, err := tx.readNodeBypassing(l)
		if err != nil {
			tx.fail(err)
			return l, nil, false
		}
		return l, node, node != nil
	case !tx.fetchEntry(l):
		return l, nil, false
	}
	node, live = tx.ks.front.Value(l)
	return l, node, live
}

// Node implements collection.Home.
func (h *collectionHome) Node(id uint32) []byte {
	if h.tx.source == fromView {
		node, err := h.detachedNode(id)
		if errors.Is(err, errNodeMissing) {
			err = h.missingNodeError()
		}
		if err != nil {
			h.tx.fail(err)
			return nil
		}
		return node
	}
	h.tx.nodesRead++
	if h.tx.nodesRead > maxReadingNodes && h.tx.mode == Reading {
		h.tx.WillVisit(0)
		return nil
	}
	if h.tx.mode == Trying && (h.tx.nodesRead > maxTrialNodes || h.tx.Exhausted()) {
		panic(commandEnd{})
	}
	h.tx.safePoint()
	l, node, live := h.readNode(id)
	if !live {
		if !h.tx.cold {
			h.tx.fail(h.missingNodeError())
		}
		return nil
	}
	if l.Known() {
		h.tx.ks.front.Touch(l, h.tx.freshUse())
	}
	if h.tx.mode == Reading && collection.IsPage(node) {
		h.tx.nodesRead--
	}
	h.chargeVisit(effortOfNode)
	if !h.isSplit {
		h.tx.effort += len(node)
	}
	return node
}

// detachedNode returns a node from the transaction's view. Each node that it has to copy is a step of a long read.
func (h *collectionHome) detachedNode(id uint32) ([]byte, error) {
	v := h.keyCopy.nodes
	copies := v.copies
	node, err := v.node(h.placement.slot, front.NodeHash(h.number, id))
	if v.copies != copies {
		h.tx.endStep()
	} else {
		h.tx.revisit()
	}
	return node, err
}

// RecycleLeaf is called by iterations over the collection.
func (h *collectionHome) RecycleLeaf(id uint32) {
	if h.tx.reusesBuffers && h.tx.source == fromView {
		h.keyCopy.nodes.recycle(h.placement.slot, front.NodeHash(h.number, id))
	}
}

// WriteNode implements collection.Home.
func (h *collectionHome) WriteNode(id uint32) []byte {
	h.endNode(id)
	l, node, live := h.findNode(id)
	if !live {
		return h.failWithBuffer(h.missingNodeError(), dummyNodeSize)
	}
	return h.tx.growEntry(l, len(node), value.Natural, h.tx.freshUse())
}

// dummyNodeSize is the size of the throwaway buffer that stands in for a missing node. Any node fits into it.
const dummyNodeSize = 8 << 10

// ResizeNode implements collection.Home.
func (h *collectionHome) ResizeNode(id uint32, n int) []byte {
	h.chargeVisit(effortOfNode)
	h.endNode(id)
	l, node, live := h.findNode(id)
	if !live {
		return h.failWithBuffer(h.missingNodeError(), n)
	}
	h.chargeKey(int64(n - len(node)))
	return h.tx.growEntry(l, n, value.Natural, h.tx.freshUse())
}

// reservedCollectionNumbers is the number of collection numbers that remain when commands that add data start being
// rejected. Other commands, such as RENAME, may still need some.
const reservedCollectionNumbers = 1 << 32

var errNumbersUsedUp = errors.New("the numbers of large collections are used up")

// NumbersUsedUp reports whether the numbers for large collections are nearly exhausted, in which case commands that add
// data must be rejected. The caller holds the lock.
func (ks *Keyspace) NumbersUsedUp() bool {
	return ks.mu.lastCollection > maxCollection-reservedCollectionNumbers
}

// NewCollection implements collection.Home.
func (h *collectionHome) NewCollection() uint64 {
	h.tx.beforeWrite()
	if h.tx.ks.mu.lastCollection == maxCollection {
		h.tx.fail(errNumbersUsedUp)
		return maxCollection
	}
	h.tx.ks.mu.lastCollection++
	h.number, h.placement = h.tx.ks.mu.lastCollection, placement{h.tx.ks.mu.dbs[h.db].Nodes, Slot(h.key)}
	return h.number
}

// AddNode implements collection.Home.
func (h *collectionHome) AddNode(id uint32, n int) []byte {
	h.tx.beforeWrite()
	h.tx.pause.pointsLeft -= n / bytesPerPoint
	h.tx.safePoint()
	h.trackNodeChange(id)
	l := *h.locate(id)
	if !h.tx.putEntry(&l, front.Item{Value: emptyValue}, h.tx.freshUse()) {
		return make([]byte, n)
	}
	h.chargeKey(front.NodeDataBytes(1, 0))
	return h.ResizeNode(id, n)
}

// HasNode implements collection.Home.
func (h *collectionHome) HasNode(id uint32) bool {
	if h.tx.source == fromView {
		node, err := h.detachedNode(id)
		if err != nil && !errors.Is(err, errNodeMissing) {
			h.tx.fail(err)
		}
		return node != nil
	}
	h.tx.safePoint()
	l := h.locateExisting(id)
	if h.tx.isKnownHole(l) {
		return false
	}
	position, wasCold := storePosition(l), !l.Known() && !l.Final()
	_, _, live := h.readNode(id)
	if !live && wasCold && h.kind.IsWhole() && h.tx.mayWait() {
		h.tx.noteHole(position)
	}
	return live
}

// RemoveNode implements collection.Home.
func (h *collectionHome) RemoveNode(id uint32) { h.RemoveUnreadNode(id) }

// RemoveUnreadNode implements collection.Sizer. Of a cold node, it reads only the head.
func (h *collectionHome) RemoveUnreadNode(id uint32) (size int) {
	h.tx.safePoint()
	h.chargeVisit(effortOfNode)
	h.endNode(id)
	f, l := h.tx.ks.front, *h.locateExisting(id)
	live := h.placement.nodes.SlotLen(h.placement.slot) > 0
	if h.tx.ks.HasImported() { // the counter may be too low, so the store may have the node although it counts none
		live = true
		f.AssumeStored(h.placement.nodes, h.placement.slot)
	}
	if l.Known() {
		var node []byte
		node, live = f.Value(&l)
		size = len(node)
	} else {
		live = live && !l.Final()
	}
	var err error
	switch {
	case !live:
		err = h.missingNodeError()
	case l.Known():
		h.tx.removeEntry(&l)
	default:
		if size, err = h.tx.storedNodeSize(&l); err == nil {
			h.tx.removeColdNode(&l, size)
		} else if errors.Is(err, errNodeMissing) {
			err = h.missingNodeError()
		}
	}
	if err != nil {
		h.tx.fail(err)
	}
	h.chargeKey(-front.NodeDataBytes(1, int64(size)))
	return size
}

// Renew implements collection.Home.
func (h *collectionHome) Renew(keep []uint32) uint64 {
	h.tx.Touched(h.db, h.key) // the root keeps the old number until the caller saves it
	old := *h
	number := h.NewCollection()
	for _, id := range keep {
		node := bytes.Clone(old.Node(id))
		if node == nil {
			return number // the transaction has recorded the error
		}
		copy(h.AddNode(id, len(node)), node)
	}
	if l, _, live := h.find(); live {
		h.tx.ks.abandonNodesLocked(&l)
	}
	return number
}

// sweepLevel is the feature level from which collections remove many scattered elements in one pass.
const sweepLevel = 12

// MaySweep reports whether the collection may do so.
func (h *collectionHome) MaySweep() bool { return h.tx.level >= sweepLevel }

// readsPerNode approximates how often a node is read when its elements are removed one by one.
const readsPerNode = 6

// Unread implements collection.Home. It charges the effort of reading the nodes, so that scripts have the same limits
// as on replicas that do read them, such as those of other releases.
func (h *collectionHome) Unread(nodes int, size int64) {
	h.tx.effort += readsPerNode * (effortOfNode*nodes + int(size))
}

// Reread implements collection.Home.
func (h *collectionHome) Reread(bytes int) { h.chargeVisit(bytes) }

// Hash implements collection.Home.
func (h *collectionHome) Hash(member []byte) uint64 { return h.tx.ks.hashMember(member) }

// hashMember returns the seeded 62-bit hash that orders the members of large hashes and sets.
func (ks *Keyspace) hashMember(member []byte) uint64 { return memberHashOf(member, ks.mu.seed) }

func memberHashOf(member []byte, seed uint64) uint64 { return xxh3.HashSeed(member, seed) >> 2 }

// Copy copies the value at from to the key to, replacing any existing value. expire is the copy's expiry time in Unix
// milliseconds, or 0 for none. The source must exist and differ from the destination, which is deleted first.
func (tx *Tx) Copy(fromDB int, from []byte, toDB int, to []byte, expire int64) {
	tx.Delete(toDB, to)
	e, ok := tx.Get(fromDB, from)
	if !ok {
		return
	}
	e.Expire = expire
	if e.Enc != value.Large {
		e.Value = bytes.Clone(e.Value)
		tx.Put(toDB, to, e)
		return
	}
	_, nodes, _ := collection.Nodes(e.Value)
	tx.StriveMore(int(nodes) * effortOfCopying)
	source := &collectionHome{tx: tx, db: fromDB, key: from, kind: e.Kind, slot: Slot(from)}
	destination := &collectionHome{tx: tx, db: toDB, key: to, kind: e.Kind, slot: Slot(to)}
	collection.CopyLarge(source, destination)
	if expire != 0 {
		tx.SetExpire(toDB, to, expire)
	}
}

// Move renames a key, keeping its TTL and replacing any value at the destination. It does nothing if the key does not
// exist. If possible, the nodes of a large collection stay where they are (placement.go).
func (tx *Tx) Move(fromDB int, from []byte, toDB int, to []byte) {
	tx.begin(fromDB, from, takes)
	l, it, live := tx.find(fromDB, from)
	if !live {
		return
	}
	use, known := tx.ks.residentUse(&l)
	if !known { // the records of a cold key do not follow its name
		use = tx.ks.coldUse(&l)
	}
	defer func() {
		if l, _, live := tx.find(toDB, to); live { // carry over the access statistics
			tx.ks.front.Touch(&l, use)
		}
	}()
	if it.Enc != value.Large || !tx.canKeepNodes(&l, it.Value, toDB, to) {
		tx.Copy(fromDB, from, toDB, to, it.Expire)
		tx.Delete(fromDB, from)
		return
	}
	e := entryOf(it)
	e.Value = bytes.Clone(e.Value)
	tx.end(fromDB, from, modified)
	at := tx.ks.takePlacementLocked(&l)
	if fromDB != toDB {
		l.Space.TransferSize(tx.ks.mu.dbs[toDB], tx.ks.collectionBytesLocked(at, e.Value, l.Space, tx.ks.mu.dbs[toDB]))
	}
	tx.removeEntry(&l) // the root only
	if tx.level >= displacingLevel {
		tx.deleteNoteOf(fromDB, &l)
	}
	tx.Delete(toDB, to)
	tx.Put(toDB, to, e)
	tx.ks.setPlacementLocked(tx.ks.mu.dbs[toDB], Slot(to), to, at)
}
