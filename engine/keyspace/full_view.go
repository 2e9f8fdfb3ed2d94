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

// fullView is a snapshot of all databases for lookups by name. It serves scripts, which may access any key, and reads
// whose keys are too large to copy in advance. Writers preserve the old versions of the entries that they change, and
// cold keys come from a pinned snapshot of the store.
type fullView struct {
	ks         *Keyspace
	placements placements
	dbs        [totalDatabases]*front.Space // nil for databases that were empty
	walk       *front.Walk
	store      *store.View
	slots      *Ownership
	dropped    droppedRanges
	cold       coldKeys
	listing    *viewListing // nil unless the view is captured for a read that does not name its keys
	nodesLeft  *int         // see nodeView.nodesLeft

	resets     uint64 // Keyspace.Anew at the time of the snapshot
	reportsDue bool   // an expired key makes the transaction Due, in addition to being absent
}

// newFullView returns a snapshot of all databases, which the caller must close. See fullView for reportsDue.
func (ks *Keyspace) newFullView(reportsDue bool) (*fullView, error) {
	ks.applyWholeBacklog()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	return ks.newFullViewLocked(reportsDue)
}

func (ks *Keyspace) newFullViewLocked(reportsDue bool) (*fullView, error) {
	sv, err := ks.store.ViewWithoutMeta()
	if err != nil {
		return nil, err
	}
	w := &fullView{ks: ks, store: sv, slots: ks.Ownership(), dropped: ks.mu.drops.all, resets: ks.Anew(), reportsDue: reportsDue}
	w.placements = ks.mu.placements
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

// close ends the walk and releases the store snapshot. It fails if the state has been replaced in the meantime, because the read may
// then have counted or listed the keys of an older one.
func (w *fullView) close() (err error) {
	w.ks.mu.Lock()
	if w.resets != w.ks.Anew() {
		err = w.walk.Err()
	}
	w.walk.End()
	w.recordUsesLocked()
	w.ks.mu.Unlock()
	return errors.Join(err, w.store.Close())
}

// maxRetainedCopies is the number of key copies that are kept between commands. A script may access any number of keys.
const maxRetainedCopies = 2 * maxLinearCopies

// copyKey appends a copy of a key to tx.view.copies and returns it. The copy is valid for the current command. An expired
// key is copied as absent, and makes tx Due if w.reportsDue is set.
func (w *fullView) copyKey(tx *Tx, db int, key []byte) (*keyCopy, error) {
	e, err := w.readEntry(db, key, tx.called, tx.view.diskTimer)
	if err != nil {
		return nil, err
	}
	c := keyCopy{Key: Key{db, bytes.Clone(key)}, entry: e, exists: e.Kind != value.None && !(e.Expire != 0 && tx.expiryClock > e.Expire)}
	if !c.exists {
		c.entry = Entry{}
		tx.due = tx.due || w.reportsDue && e.Kind != value.None
	}
	if c.exists && e.Enc == value.Large {
		at := w.placements.lookup(w.dbs[db], Slot(key), key)
		c.nodeSlot = at.slot
		c.nodes = &nodeView{ks: w.ks, space: at.nodes, walk: w.walk, store: w.store, fillsLeft: maxViewFills, shared: true, diskTimer: tx.view.diskTimer}
		c.nodes.nodesLeft = w.nodesLeft
	}
	tx.view.copies = append(tx.view.copies, c)
	if last := len(tx.view.copies) - 1; tx.hasExpiredFields(c.entry.Kind, c.entry.Enc, c.entry.Value) && tx.allFieldsHaveExpired(db, key) {
		tx.view.copies[last].entry, tx.view.copies[last].exists = Entry{}, false
	}
	return &tx.view.copies[len(tx.view.copies)-1], nil
}

// readEntry returns a key's entry as of the snapshot, even if it has expired. The kind is value.None if the key did not
// exist. If caches is set, it tries to load a cold key into the front.
func (w *fullView) readEntry(db int, key []byte, caches bool, timer diskTimer) (Entry, error) {
	w.ks.mu.RLock()
	it, at, isCold := w.lookupLocked(db, key)
	it.Value = bytes.Clone(it.Value)
	err := w.walk.Err()
	w.ks.mu.RUnlock()
	if err != nil || it.Tombstone {
		return Entry{}, err
	}
	if !isCold {
		return entryOf(it), nil
	}
	if _, isAhead := w.cold.ahead[dbKeyString(db, key)]; caches && !isAhead {
		began := w.ks.fills.now()
		w.fetch([]miss{{space: w.dbs[db], key: key}}, diskTimer{})
		defer timer.observe(began)
		return w.readEntry(db, key, false, diskTimer{})
	}
	record, err := w.readStored(Key{db, key}, at, timer)
	if err != nil || record == nil {
		return Entry{}, err
	}
	stored, err := decodeRecord(record)
	if err != nil {
		return Entry{}, err
	}
	if isHead := it.ColdSize > 0; isHead {
		stored.Expire = it.Expire
	}
	return entryOf(stored), nil
}
