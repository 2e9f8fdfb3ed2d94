package keyspace

import (
	"bytes"
	"errors"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// DetachOptions are the parameters of a read that does not hold the lock while it runs.
type DetachOptions struct {
	// The read sees a consistent snapshot of Keys, or of all key names of DB if ListsKeys is set.
	Keys      []Key
	ListsKeys bool
	// Whole selects a snapshot of all databases instead, and implies Past. Commands that list or count keys (KEYS, SCAN,
	// DBSIZE, RANDOMKEY) then see the current state.
	Whole bool
	// Strict cancels the Past that Whole implies.
	Strict bool
	Past   bool // expired keys count as absent, for a caller that cannot have them deleted

	DB                int
	Now               int64 // in Unix milliseconds
	Seed              uint64
	Importer, NoTouch bool         // see Tx.SetImporter and Tx.SetNoTouch
	Stop              func() error // if set, long-running commands poll it, and stop when it returns an error

	OnDiskWait func(time.Duration) // if set, it receives the duration of each slow wait for cold keys or nodes
	Pace       func()              // if set, it is called without the lock between the steps of a long read, and may sleep
}

// DetachWith runs a read on the caller's goroutine without holding the lock during run. It copies small values in advance,
// and otherwise reads from a view, for which it may wait. If due is returned, an expired key or hash field must be deleted first, and the result
// of run must be discarded. It fails with ErrViewInterrupted if run may have seen the writes of a stopped script.
func (ks *Keyspace) DetachWith(o DetachOptions, run func(tx *Tx)) (due bool, err error) {
	for {
		exposures, hasBegun := ks.AwaitUndo(), false
		due, err = ks.detach(o, func(tx *Tx) {
			hasBegun = ks.Exposures() == exposures
			if hasBegun {
				run(tx)
			}
		})
		switch {
		case ks.Exposures() == exposures:
			return due, err
		case hasBegun:
			return false, ErrViewInterrupted
		}
	}
}

// detach is DetachWith without regard to stopped scripts.
func (ks *Keyspace) detach(o DetachOptions, run func(tx *Tx)) (due bool, err error) {
	tx := &Tx{}
	tx.Begin(ks, Detached, o.DB, Moment(o.Now, o.Importer), o.Seed)
	tx.noTouch, tx.stop, tx.view.diskTimer = true, o.Stop, diskTimer{&ks.fills, o.OnDiskWait, &tx.recentWaits} // copying the keys is no access
	past, small := o.Past || o.Whole && !o.Strict, false
	if !o.Whole && !o.ListsKeys {
		if small, err = ks.warmIfSmall(tx, o.Keys); err != nil {
			return false, err
		}
	}
	if !small {
		done := ks.viewBudget.Admit()
		defer done()
	}
	defer func() { err = errors.Join(err, tx.closeViews()) }()
	switch {
	case o.Whole:
		tx.view.full, err = ks.newFullView(!past)
	case o.ListsKeys:
		tx.view.scan, err = ks.newKeyView(o.DB)
	case small:
		due, err = ks.copyKeys(tx, o.Keys, past)
	default:
		tx.view.full, err = ks.newFullView(true)
	}
	if err != nil || due && !past {
		return due, err
	}
	if tx.view.full != nil {
		tx.view.full.cold.declared = o.Keys
	}
	tx.view.declared, tx.noTouch = len(tx.view.copies), o.NoTouch
	tx.setPace(o.Pace)
	tx.Guard(func() { run(tx) })
	return tx.due && !past, tx.err
}

// DetachPast is DetachWith with DetachOptions.Past.
func (ks *Keyspace) DetachPast(keys []Key, all bool, db int, now int64, seed uint64, run func(tx *Tx)) (err error) {
	_, err = ks.DetachWith(DetachOptions{Keys: keys, ListsKeys: all, Past: true, DB: db, Now: now, Seed: seed}, run)
	return err
}

// newKeyView returns a snapshot of the keys of a database, without their values.
func (ks *Keyspace) newKeyView(db int) (*scanView, error) {
	ks.applyWholeBacklog()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	return ks.newKeyViewLocked(db)
}

func (ks *Keyspace) newKeyViewLocked(db int) (*scanView, error) {
	sv, err := ks.store.ViewWithoutMeta()
	if err != nil {
		return nil, err
	}
	walk := ks.front.BeginSparseView([]*front.Space{ks.mu.dbs[db]}, ks.maxViewChanges())
	v := &scanView{ks: ks, walk: walk, store: sv, merger: merger{dropped: ks.mu.drops.all}, slots: ks.tablesOfLocked(ks.mu.dbs[db])}
	v.ownership, v.keySlots = ks.Ownership(), ks.SlotsOf(db)
	return v, nil
}

const (
	// maxCopiedBytes bounds the values that a detached read copies in advance. Beyond it, the read takes them from a view one by one.
	maxCopiedBytes = 4 << 20
	// maxKeyViews is the number of keys up to which each large value gets a view of its own.
	maxKeyViews = 16
)

// diskTimer implements DetachOptions.OnDiskWait. The zero value reports nothing.
type diskTimer struct {
	fills  *fillScheduler
	report func(time.Duration)
	totals *waitTotals // may be nil
}

// observe is called after a wait for the store that began at the given time.
func (t diskTimer) observe(began time.Duration) {
	if t.totals != nil {
		t.totals.add(t.fills, began)
	}
	if t.report != nil && t.fills.wasSlow(began) {
		t.report(t.fills.now() - began)
	}
}

// warm is Keyspace.Warm for a detached transaction.
func (tx *Tx) warm(keys []Key) error {
	if err := tx.ks.applyBacklog(keys); err != nil {
		return err
	}
	return tx.ks.fetch(keys, false, tx.view.diskTimer)
}

// warmIfSmall reports whether the values of the keys are small enough to be copied in advance. It loads cold keys to
// find out, and stops once the limit is exceeded.
func (ks *Keyspace) warmIfSmall(tx *Tx, keys []Key) (small bool, err error) {
	if len(keys) <= 1 {
		return true, nil
	}
	size := 0
	for rest := keys; len(rest) > 0; {
		step := rest[:min(len(rest), ks.FetchWindow())]
		rest = rest[len(step):]
		if err := tx.warm(step); err != nil {
			return false, err
		}
		if size += ks.Bytes(step); size > maxCopiedBytes || len(keys) > maxKeyViews && ks.AnyLarge(step) {
			return false, nil
		}
	}
	return true, nil
}

// copyKeys gives tx copies of the keys, all from the same point in time. due reports that one of them has expired and
// must be deleted first. With ignoreExpired, an expired key does not end the retries, because another key may still be
// cold.
func (ks *Keyspace) copyKeys(tx *Tx, keys []Key, ignoreExpired bool) (due bool, err error) {
	for range maxFillAttempts {
		if err := tx.warm(keys); err != nil {
			return false, err
		}
		read := Tx{}
		ks.mu.RLock()
		read.Begin(ks, Reading, tx.db, tx.beginTime(), tx.lfuRandState)
		read.noTouch, read.seesImporting = tx.noTouch, tx.seesImporting
		large := tx.copyFrom(&read, keys)
		ks.mu.RUnlock()
		if large { // the nodes must be pinned atomically with the copies
			break
		}
		if read.err != nil || read.due && !ignoreExpired || !read.cold {
			return read.due, read.err
		}
	}
	// There is a large collection, or memory is so scarce that fetched keys were evicted again. Both need the exclusive
	// lock.
	tx.view.copies = nil
	return tx.anyExpired(keys), ks.copyExclusive(tx, keys)
}

// anyExpired reports whether one of the resident keys has expired and must be deleted first.
func (tx *Tx) anyExpired(keys []Key) bool {
	ks := tx.ks
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	read := Tx{}
	read.Begin(ks, Reading, tx.db, tx.beginTime(), 0)
	for _, k := range keys {
		read.Peek(k.DB, k.Key)
	}
	return read.due
}

// copyFrom replaces the transaction's copies with the keys as read sees them. It reports whether any is a large
// collection.
func (tx *Tx) copyFrom(read *Tx, keys []Key) (large bool) {
	tx.view.copies = tx.view.copies[:0]
	for _, k := range keys {
		e, ok := read.Get(k.DB, k.Key)
		large = large || e.Enc == value.Large
		e.Value = bytes.Clone(e.Value)
		tx.view.copies = append(tx.view.copies, keyCopy{Key: k, entry: e, exists: ok})
	}
	return large
}

// copyUndeclared adds a copy of a key that the command did not declare. It takes the exclusive lock only if the key
// must be loaded or its nodes pinned.
func (ks *Keyspace) copyUndeclared(tx *Tx, k Key) error {
	if err := ks.applyBacklog([]Key{k}); err != nil {
		return err
	}
	read := Tx{}
	ks.mu.RLock()
	read.Begin(ks, Reading, tx.db, tx.beginTime(), 0)
	e, ok := read.Peek(k.DB, k.Key)
	e.Value = bytes.Clone(e.Value)
	ks.mu.RUnlock()
	if read.err != nil || read.cold || e.Enc == value.Large {
		return ks.copyExclusive(tx, []Key{k})
	}
	tx.view.copies = append(tx.view.copies, keyCopy{Key: k, entry: e, exists: ok})
	return nil
}

// copyExclusive adds copies of the keys under the exclusive lock. It loads cold keys, and opens a node view for each
// large collection.
func (ks *Keyspace) copyExclusive(tx *Tx, keys []Key) error {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	var read Tx
	read.Begin(ks, Riding, tx.db, tx.beginTime(), 0)
	read.fieldsNow, read.fieldsLogClock, read.seesImporting = tx.fieldsNow, tx.fieldsLogClock, tx.seesImporting
	for _, k := range keys {
		e, ok := read.Peek(k.DB, k.Key)
		e.Value = bytes.Clone(e.Value)
		c := keyCopy{Key: k, entry: e, exists: ok}
		if e.Enc == value.Large {
			var err error
			at := ks.mu.placements.lookup(ks.mu.dbs[k.DB], Slot(k.Key), k.Key)
			c.nodeSlot = at.slot
			if c.nodes, err = ks.newCollectionViewLocked(at.nodes, collection.Number(e.Value)); err != nil {
				return err
			}
			c.nodes.diskTimer = tx.view.diskTimer
		}
		tx.view.copies = append(tx.view.copies, c)
	}
	tx.due = tx.due || read.due
	return read.err
}

// nodeView is a snapshot of the nodes of one database's large collections. Writers preserve the old versions of the
// nodes that they change, and cold nodes come from a pinned snapshot of the store. It is not safe for concurrent use.
type nodeView struct {
	ks             *Keyspace
	space          *front.Space
	walk           *front.Walk
	store          *store.View
	cache          [16]cachedNode // the last element is reserved for nodes above maxSmallNode
	nextCacheIndex int
	spare          []byte // of a recycled node
	copies         int    // nodes that were in no cache
	fillsLeft      int    // cold nodes that may still be loaded into the front
	nodesLeft      *int   // if not nil, the nodes that the read may still visit
	ahead          nodesAhead
	revisited      revisitedNodes
	pieces         pieceLists
	diskTimer      diskTimer
	hasMissed      bool // a node has been read from the store

	shared bool // walk and store belong to another view, which closes them
}

// cachedNode is a node in a nodeView's cache. It includes the slot, because an imported collection may share its number
// with a collection of another slot.
type cachedNode struct {
	slot   uint16
	hash   uint64
	node   []byte
	used   bool // since the cache last considered replacing it, as the pages of a walk always are
	isCopy bool // of the front's node, so it shares no memory with others
}

// revisitedNodes keeps the nodes to which a read returns after they have left the nodeView's cache, as one does that looks up
// many members. An iteration leaves only its hashes here.
type revisitedNodes struct {
	byHash *[revisitedSlots]cachedNode // nil until it is needed
	bytes  int
}

const (
	revisitedSlots    = 256
	maxRevisitedBytes = 512 << 10
)

func (r *revisitedNodes) slotOf(hash uint64) *cachedNode {
	return &r.byHash[hash%revisitedSlots] // distinct for consecutive IDs; see front.NodeHash
}

func (r *revisitedNodes) find(slot uint16, hash uint64) []byte {
	if r.byHash == nil {
		return nil
	}
	if c := r.slotOf(hash); c.hash == hash && c.slot == slot {
		return c.node
	}
	return nil
}

// add records that a node was copied. If that has happened before, it keeps the copy if it has room, and reports whether it did.
func (r *revisitedNodes) add(slot uint16, hash uint64, node []byte) bool {
	if r.byHash == nil {
		r.byHash = new([revisitedSlots]cachedNode)
	}
	c := r.slotOf(hash)
	if c.hash != hash || c.slot != slot {
		r.bytes -= len(c.node)
		*c = cachedNode{slot: slot, hash: hash}
		return false
	}
	if r.bytes+len(node) > maxRevisitedBytes {
		return false
	}
	c.node, r.bytes = node, r.bytes+len(node)
	return true
}

// maxViewFills limits the nodes that one detached read loads into the front. Without it, iterating over a cold
// collection would evict hot data.
const maxViewFills = 64

// A leaf is at least as large as its largest element. A view caches only one node above maxSmallNode, and loads no node
// above maxFilledNode into the front. Both are in bytes.
const (
	maxSmallNode  = 8 << 10
	maxFilledNode = 64 << 10
)

// newNodeViewLocked returns a snapshot of all nodes in the node namespace sp.
func (ks *Keyspace) newNodeViewLocked(sp *front.Space) (*nodeView, error) {
	sv, err := ks.store.ViewWithoutMeta()
	if err != nil {
		return nil, err
	}
	return &nodeView{ks: ks, space: sp, walk: ks.front.BeginSparseView([]*front.Space{sp}, 0), store: sv, fillsLeft: maxViewFills}, nil
}

// newCollectionViewLocked returns a snapshot of the nodes of one collection.
func (ks *Keyspace) newCollectionViewLocked(sp *front.Space, number uint64) (*nodeView, error) {
	sv, err := ks.store.ViewWithoutMeta()
	if err != nil {
		return nil, err
	}
	return &nodeView{ks: ks, space: sp, walk: ks.front.BeginCollectionView(sp, number), store: sv, fillsLeft: maxViewFills}, nil
}

// node returns an immutable copy of a node as of the snapshot, or errNodeMissing.
func (v *nodeView) node(slot uint16, hash uint64) ([]byte, error) {
	if v.nodesLeft != nil {
		if *v.nodesLeft == 0 {
			return nil, ErrLongRead
		}
		*v.nodesLeft--
	}
	if node := v.revisited.find(slot, hash); node != nil {
		return node, nil
	}
	for i := range v.cache {
		if c := &v.cache[i]; c.hash == hash && c.slot == slot && c.node != nil {
			c.used = true
			return c.node, nil
		}
	}
	v.copies++
	ks, key := v.ks, front.AppendNodeKey(nil, slot, hash)
	ks.mu.RLock()
	it, known := v.walk.Lookup(v.space, slot, hash, key)
	node := v.clone(it.Value)
	err := v.walk.Err()
	ks.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	if it.Tombstone {
		return nil, errNodeMissing
	}
	position := store.Position{Namespace: v.space.Number, Slot: slot, Hash: hash}
	if known {
		v.ahead.take(position) // the node may have been filled since it was read ahead
	} else if node, err = v.readStored(position, key); err != nil {
		return nil, err
	}
	if v.copies > len(v.cache) && len(node) <= maxSmallNode && v.revisited.add(slot, hash, node) {
		return node, nil
	}
	index := len(v.cache) - 1
	if len(node) <= maxSmallNode {
		for ; v.cache[v.nextCacheIndex].used; v.nextCacheIndex = (v.nextCacheIndex + 1) % index {
			v.cache[v.nextCacheIndex].used = false
		}
		index, v.nextCacheIndex = v.nextCacheIndex, (v.nextCacheIndex+1)%index
	}
	v.cache[index] = cachedNode{slot: slot, hash: hash, node: node, isCopy: known}
	return node, nil
}

// clone returns a copy of a node, in the memory of a recycled one if possible.
func (v *nodeView) clone(node []byte) []byte {
	if len(node) == 0 || len(node) > cap(v.spare) {
		return bytes.Clone(node)
	}
	node, v.spare = append(v.spare[:0], node...), nil
	return node
}

// recycle lets the next node overwrite one that is no longer in use.
func (v *nodeView) recycle(slot uint16, hash uint64) {
	for i := range v.cache {
		if c := &v.cache[i]; c.isCopy && c.slot == slot && c.hash == hash {
			v.spare, *c = c.node, cachedNode{}
			return
		}
	}
}

// readStored reads a node from the store snapshot. Within the view's limits, it also starts a fill of the node.
func (v *nodeView) readStored(position store.Position, key []byte) ([]byte, error) {
	if v.pieces.excludes(position) {
		return nil, errNodeMissing
	}
	record, announced := v.ahead.take(position)
	found := announced
	if v.hasMissed = true; !announced {
		var err error
		began := v.ks.fills.now()
		record, found, err = v.store.Get(position, key, nil)
		if v.diskTimer.observe(began); err != nil {
			return nil, err
		}
	}
	if !found {
		v.noteHole(position)
		return nil, errNodeMissing
	}
	it, err := decodeRecord(record)
	if err == nil {
		err = collection.CheckNode(it.Value)
	}
	if err != nil {
		return nil, err
	}
	if !announced && v.mayFill(len(it.Value)) {
		v.ks.prefetchMisses([]miss{{space: v.space, key: key}})
	}
	return it.Value, nil
}

// close ends the walk and releases the store snapshot, unless they belong to another view.
func (v *nodeView) close() error {
	if v.shared {
		return nil
	}
	v.ks.mu.Lock()
	v.walk.End()
	v.ks.mu.Unlock()
	return v.store.Close()
}

// beginSingleKey makes tx a detached transaction over one key that was read from a view. nodes and slot locate the nodes
// of a large collection.
func (tx *Tx) beginSingleKey(ks *Keyspace, k Key, e Entry, nodes *nodeView, slot uint16) {
	copies := tx.view.copies[:0]
	*tx = Tx{}
	tx.Begin(ks, Detached, k.DB, 0, 0) // at time 0 nothing has expired
	tx.view.copies = append(copies, keyCopy{Key: k, entry: e, exists: true, nodes: nodes, nodeSlot: slot})
}
