package keyspace

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// whole is all databases as they were at one moment, for scripts, which may ask for any key. Writers put aside what they change; the
// store's part is a pinned snapshot.
type whole struct {
	ks     *Keyspace
	placed placements
	dbs    [spaces]*front.Space // nil: it was empty
	walk   *front.Walk
	store  *store.View
	slots  *SlotTable

	reportsDue bool // an expired key makes the transaction Due, in addition to being absent
}

// DetachWhole runs a read on the caller's goroutine without holding the lock while it runs, over all databases as of one moment.
// Commands that list keys (KEYS, SCAN, DBSIZE, RANDOMKEY) see the present ones. Keys whose time has come count as absent. stop is
// asked now and then whether to go on; nil: it is not.
func (ks *Keyspace) DetachWhole(db int, now int64, seed uint64, stop func() error, run func(tx *Tx)) (err error) {
	tx := &Tx{}
	tx.Begin(ks, Detached, db, now, seed)
	tx.stop = stop
	if tx.whole, err = ks.pinWhole(false); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tx.letGo()) }()
	run(tx)
	return tx.err
}

func (ks *Keyspace) pinWhole(reportsDue bool) (*whole, error) {
	ks.mu.Lock()
	defer ks.mu.Unlock()
	sv, err := ks.store.View()
	if err != nil {
		return nil, err
	}
	w := &whole{ks: ks, store: sv, slots: ks.Slots(), reportsDue: reportsDue}
	w.placed = ks.mu.placements
	var spaces []*front.Space
	for db, sp := range ks.mu.dbs {
		if sp.Len()+sp.Nodes.Len() > 0 {
			w.dbs[db] = sp
			spaces = append(spaces, sp, sp.Nodes)
		}
	}
	slices.SortFunc(spaces, func(a, b *front.Space) int { return cmp.Compare(a.Number, b.Number) })
	w.walk = ks.front.BeginSparseView(spaces, ks.maxViewChanges())
	return w, nil
}

func (w *whole) close() error {
	w.ks.mu.Lock()
	w.walk.End()
	w.ks.mu.Unlock()
	return w.store.Close()
}

// fewWhole is how many copies are kept from command to command: a script may look at any number of keys.
const fewWhole = 2 * fewCopies

// copy is a copy of a key for a transaction, which keeps it for the command under way.
func (w *whole) copy(tx *Tx, db int, key []byte) (*copied, error) {
	e, err := w.entry(db, key)
	if err != nil {
		return nil, err
	}
	c := copied{Key: Key{db, bytes.Clone(key)}, entry: e, ok: e.Kind != value.None && !(e.Expire != 0 && tx.by > e.Expire)}
	if !c.ok {
		c.entry = Entry{}
		tx.due = tx.due || w.reportsDue && e.Kind != value.None
	}
	if c.ok && e.Enc == value.Large {
		at := w.placed.of(w.dbs[db], Slot(key), key)
		c.slot = at.slot
		c.nodes = &nodeView{ks: w.ks, space: at.nodes, walk: w.walk, store: w.store, fills: viewFills, shared: true}
	}
	tx.copies = append(tx.copies, c)
	if last := len(tx.copies) - 1; tx.fieldsDue(c.entry.Kind, c.entry.Enc, c.entry.Value) && tx.hashOver(db, key) {
		tx.copies[last].entry, tx.copies[last].ok = Entry{}, false
	}
	return &tx.copies[len(tx.copies)-1], nil
}

// entry is what was under a key; its kind is value.None if nothing was.
func (w *whole) entry(db int, key []byte) (Entry, error) {
	sp, slot := w.dbs[db], Slot(key)
	if sp == nil || w.slots.hidden(slot) {
		return Entry{}, nil
	}
	ks := w.ks
	hash := ks.hash(key)
	ks.mu.RLock()
	it, known := w.walk.Lookup(sp, slot, hash, key)
	it.Value = bytes.Clone(it.Value)
	err := w.walk.Err()
	ks.mu.RUnlock()
	if err != nil || it.Tombstone {
		return Entry{}, err
	}
	if known {
		return entryOf(it), nil
	}
	record, found, err := w.store.Get(store.Position{Namespace: sp.Number, Slot: slot, Hash: hash}, key, nil)
	if err != nil || !found {
		return Entry{}, err
	}
	if it, err = decodeRecord(record); err != nil {
		return Entry{}, err
	}
	return entryOf(it), nil
}
