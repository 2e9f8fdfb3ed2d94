package keyspace

import (
	"bytes"
	"errors"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Detach runs a read on the caller's goroutine without holding the lock while it runs: over copies of its declared
// keys, all as of one moment, or, with all set, over a view of database db. due: one of the keys, or a field of a hash, has to be
// deleted first, and what run has found is not to be used.
func (ks *Keyspace) Detach(keys []Key, all bool, db int, now int64, seed uint64, run func(tx *Tx)) (due bool, err error) {
	return ks.detach(keys, all, db, now, seed, false, run)
}

// DetachPast is Detach where nobody can delete a key whose time has come: such keys count as absent.
func (ks *Keyspace) DetachPast(keys []Key, all bool, db int, now int64, seed uint64, run func(tx *Tx)) (err error) {
	_, err = ks.detach(keys, all, db, now, seed, true, run)
	return err
}

func (ks *Keyspace) detach(keys []Key, all bool, db int, now int64, seed uint64, past bool, run func(tx *Tx)) (due bool, err error) {
	tx := &Tx{}
	tx.Begin(ks, Detached, db, now, seed)
	defer func() { err = errors.Join(err, tx.letGo()) }()
	small := false
	if all {
		tx.view, err = ks.newKeyView(db)
	} else if small, err = ks.warmSmall(keys); small {
		due, err = ks.copyKeys(tx, keys, past)
	} else if err == nil {
		tx.whole, err = ks.pinWhole(true)
	}
	if err != nil || due && !past {
		return due, err
	}
	tx.declared = len(tx.copies)
	run(tx)
	return tx.due && !past, tx.err
}

// ErrViewLimit reports that a read over a view has failed, because writers have changed too many keys while it ran.
var ErrViewLimit = front.ErrViewLimit

// Writers keep a record of about 100 bytes in the heap for each key that they change during a view of all keys. The number of records is
// limited in proportion to the budget.
const (
	minViewChanges      = 1 << 18
	budgetPerViewChange = 512 // bytes
)

// maxViewChanges returns the number of keys that may change during a view; 0 means any number.
func (ks *Keyspace) maxViewChanges() int {
	budget := ks.budget.Load()
	if budget == 0 {
		return 0
	}
	return int(max(budget/budgetPerViewChange, minViewChanges))
}

// newKeyView pins the keys of a database, without their values.
func (ks *Keyspace) newKeyView(db int) (*view, error) {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	sv, err := ks.store.View()
	if err != nil {
		return nil, err
	}
	walk := ks.front.BeginSparseView([]*front.Space{ks.mu.dbs[db]}, ks.maxViewChanges())
	return &view{ks: ks, walk: walk, store: sv, slots: ks.Slots()}, nil
}

const (
	// maxCopiedBytes bounds the values that a detached read copies in advance. Beyond it, the read takes them from a view one by one.
	maxCopiedBytes = 4 << 20
	// maxKeyViews is the number of keys up to which each large value gets a view of its own.
	maxKeyViews = 16
)

// warmSmall fetches the cold keys as long as the values are small enough to be copied in advance, and reports whether they are.
func (ks *Keyspace) warmSmall(keys []Key) (small bool, err error) {
	if len(keys) <= 1 {
		return true, nil
	}
	size := 0
	for rest := keys; len(rest) > 0; {
		step := rest[:min(len(rest), ks.FetchWindow())]
		rest = rest[len(step):]
		if err := ks.Warm(step); err != nil {
			return false, err
		}
		if size += ks.Bytes(step); size > maxCopiedBytes || len(keys) > maxKeyViews && ks.AnyLarge(step) {
			return false, nil
		}
	}
	return true, nil
}

// letGo closes the views of a detached transaction.
func (tx *Tx) letGo() (err error) {
	tx.EndCommand()
	if tx.view != nil {
		err = tx.view.close()
	}
	for i := range tx.copies {
		if v := tx.copies[i].nodes; v != nil {
			err = errors.Join(err, v.close())
		}
	}
	if tx.whole != nil {
		err = errors.Join(err, tx.whole.close())
	}
	tx.copies, tx.copyAt = nil, nil
	return err
}

// copyKeys takes copies of all keys at one moment. due: one of them has to be deleted first. With past that is no reason to
// stop: another of them may be cold.
func (ks *Keyspace) copyKeys(tx *Tx, keys []Key, past bool) (due bool, err error) {
	for range attempts {
		if err := ks.Warm(keys); err != nil {
			return false, err
		}
		read := Tx{}
		ks.mu.RWMutex.RLock()
		read.Begin(ks, Reading, tx.db, tx.moment(), tx.chance)
		large := tx.copyAll(&read, keys)
		ks.mu.RUnlock()
		if large { // nodes have to be pinned at the same moment
			break
		}
		if read.err != nil || read.due && !past || !read.cold {
			return read.due, read.err
		}
	}
	// Large collections, or memory is so short that what was fetched is gone again: nobody else may come between.
	tx.copies = nil
	return tx.dueAmong(keys), ks.copyNow(tx, keys)
}

// dueAmong says whether one of the keys has to be deleted first.
func (tx *Tx) dueAmong(keys []Key) bool {
	ks := tx.ks
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	read := Tx{}
	read.Begin(ks, Reading, tx.db, tx.moment(), 0)
	for _, k := range keys {
		read.Peek(k.DB, k.Key)
	}
	return read.due
}

// copyAll replaces the transaction's copies by those that read finds. It says whether a large collection is among them.
func (tx *Tx) copyAll(read *Tx, keys []Key) (large bool) {
	tx.copies = tx.copies[:0]
	for _, k := range keys {
		e, ok := read.Get(k.DB, k.Key)
		large = large || e.Enc == value.Large
		e.Value = bytes.Clone(e.Value)
		tx.copies = append(tx.copies, copied{Key: k, entry: e, ok: ok})
	}
	return large
}

// copyUndeclared adds a copy of a key that a command meets: under the shared lock, if nothing has to be loaded or pinned.
func (ks *Keyspace) copyUndeclared(tx *Tx, k Key) error {
	if err := ks.settle([]Key{k}); err != nil {
		return err
	}
	read := Tx{}
	ks.mu.RWMutex.RLock()
	read.Begin(ks, Reading, tx.db, tx.moment(), 0)
	e, ok := read.Peek(k.DB, k.Key)
	e.Value = bytes.Clone(e.Value)
	ks.mu.RUnlock()
	if read.err != nil || read.cold || e.Enc == value.Large {
		return ks.copyNow(tx, []Key{k})
	}
	tx.copies = append(tx.copies, copied{Key: k, entry: e, ok: ok})
	return nil
}

// copyNow adds copies of keys, all as of one moment, with views of the nodes of large collections.
func (ks *Keyspace) copyNow(tx *Tx, keys []Key) error {
	ks.mu.RWMutex.Lock()
	defer ks.mu.Unlock()
	var read Tx
	read.Begin(ks, Riding, tx.db, tx.moment(), 0)
	read.fieldsNow, read.fieldsSure = tx.fieldsNow, tx.fieldsSure
	for _, k := range keys {
		e, ok := read.Peek(k.DB, k.Key)
		e.Value = bytes.Clone(e.Value)
		c := copied{Key: k, entry: e, ok: ok}
		if e.Enc == value.Large {
			var err error
			at := ks.mu.placements.of(ks.mu.dbs[k.DB], Slot(k.Key), k.Key)
			c.slot = at.slot
			if c.nodes, err = ks.newCollectionViewLocked(at.nodes, collection.Number(e.Value)); err != nil {
				return err
			}
		}
		tx.copies = append(tx.copies, c)
	}
	tx.due = tx.due || read.due
	return read.err
}

// nodeView is the nodes of a database's large collections as they were at one moment. Writers put aside what they change;
// the store's part is a pinned snapshot. It belongs to one goroutine.
type nodeView struct {
	ks    *Keyspace
	space *front.Space
	walk  *front.Walk
	store *store.View
	cache [16]cachedNode // the last one is for nodes beyond maxSmallNode
	next  int
	fills int // how many more cold nodes are brought into the front

	shared bool // walk and store belong to another view, which closes them
}

// cachedNode has its slot: of collections in two slots, one imported, the numbers may be the same.
type cachedNode struct {
	slot uint16
	hash uint64
	node []byte
}

// viewFills bounds what one detached read brings into the front: a walk over a whole cold collection would push out what
// is hot.
const viewFills = 64

// A leaf is as large as its largest element. A view caches one node beyond maxSmallNode, and brings none beyond maxFilledNode into the
// front. Both are in bytes.
const (
	maxSmallNode  = 8 << 10
	maxFilledNode = 64 << 10
)

// newNodeViewLocked pins all nodes of a database.
func (ks *Keyspace) newNodeViewLocked(sp *front.Space) (*nodeView, error) {
	sv, err := ks.store.View()
	if err != nil {
		return nil, err
	}
	return &nodeView{ks: ks, space: sp, walk: ks.front.BeginSparseView([]*front.Space{sp}, 0), store: sv, fills: viewFills}, nil
}

// newCollectionViewLocked pins the nodes of one collection.
func (ks *Keyspace) newCollectionViewLocked(sp *front.Space, number uint64) (*nodeView, error) {
	sv, err := ks.store.View()
	if err != nil {
		return nil, err
	}
	return &nodeView{ks: ks, space: sp, walk: ks.front.BeginCollectionView(sp, number), store: sv, fills: viewFills}, nil
}

// node is a copy of a node; it stays as it is.
func (v *nodeView) node(slot uint16, hash uint64, key []byte) ([]byte, error) {
	for i := range v.cache {
		if c := &v.cache[i]; c.node != nil && c.slot == slot && c.hash == hash {
			return c.node, nil
		}
	}
	ks := v.ks
	ks.mu.RWMutex.RLock()
	it, known := v.walk.Lookup(v.space, slot, hash, key)
	node := bytes.Clone(it.Value)
	err := v.walk.Err()
	ks.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	if it.Tombstone {
		return nil, errNodeGone
	}
	if !known {
		if node, err = v.stored(slot, hash, key); err != nil {
			return nil, err
		}
	}
	index := len(v.cache) - 1
	if len(node) <= maxSmallNode {
		index, v.next = v.next, (v.next+1)%index
	}
	v.cache[index] = cachedNode{slot, hash, node}
	return node, nil
}

// stored reads a node from the store as it was, and has it brought into the front.
func (v *nodeView) stored(slot uint16, hash uint64, key []byte) ([]byte, error) {
	record, found, err := v.store.Get(store.Position{Namespace: v.space.Number, Slot: slot, Hash: hash}, key, nil)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, errNodeGone
	}
	it, err := decodeRecord(record)
	if err == nil {
		err = collection.CheckNode(it.Value)
	}
	if err != nil {
		return nil, err
	}
	if v.fills > 0 && len(it.Value) <= maxFilledNode {
		v.fills--
		v.ks.prefetchNode(v.space, key)
	}
	return it.Value, nil
}

func (v *nodeView) close() error {
	if v.shared {
		return nil
	}
	v.ks.mu.RWMutex.Lock()
	v.walk.End()
	v.ks.mu.Unlock()
	return v.store.Close()
}

// prefetchNode starts the fill of a node and does not wait for it.
func (ks *Keyspace) prefetchNode(sp *front.Space, key []byte) {
	var set ColdSet
	ks.mu.RWMutex.RLock()
	ks.addIfColdLocked(&set, sp, key)
	ks.mu.RUnlock()
	ks.StartFetch(&set, nil)
}

// detachedOver is a detached transaction over one key as a view has it.
func (ks *Keyspace) detachedOver(db int, k Key, e Entry, nodes *nodeView, slot uint16) *Tx {
	tx := &Tx{}
	tx.Begin(ks, Detached, db, 0, 0) // with the clock at 0 nothing is due
	tx.copies = []copied{{Key: k, entry: e, ok: true, nodes: nodes, slot: slot}}
	return tx
}
