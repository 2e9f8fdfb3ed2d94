package keyspace

import (
	"errors"
	"runtime"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Search indexes read the keys of importing slots, so that they are complete when the shard takes the slots over.
//
// An import has two phases. The source's walk sends all keys before all nodes, and the listener is told only which slots
// have changed. After the walk, the source announces its attempt to the target. From then on a key follows its changed
// nodes, so the listener gets the names of the keys.

// hides reports whether the keys of a slot are invisible to the transaction.
func (tx *Tx) hides(db int, slot uint16) bool {
	state := tx.ks.SlotsOf(db).State(slot)
	return state == Foreign || state == Importing && !tx.seesImporting
}

// SeeImporting makes Scan list the keys of all slots, whatever their state.
func (tx *Tx) SeeImporting() { tx.seesImporting = true }

// ReadImportingKey is ReadKey at time 0, but also finds a key of an importing slot. The nodes of its collection may be
// missing, or stem from different versions. If run fails for that reason, complete is false. Whether or not it fails, the
// listener is notified again when the remaining nodes have arrived.
func (ks *Keyspace) ReadImportingKey(key []byte, run func(tx *Tx)) (complete bool, err error) {
	tx := &Tx{}
	tx.Begin(ks, Detached, IndexedDB, 0, 0)
	tx.noTouch, tx.seesImporting = true, true
	defer func() { err = errors.Join(err, tx.closeViews()) }()
	if _, err := ks.copyKeys(tx, []Key{{IndexedDB, key}}, true); err != nil {
		return false, err
	}
	tx.view.declared = len(tx.view.copies)
	if tx.view.copies[0].entry.Enc == value.Large {
		defer func() { // a node of another version can have another layout; no lock is held
			if p := recover(); p != nil {
				if _, ok := p.(runtime.Error); !ok {
					panic(p)
				}
			}
		}()
	}
	if run(tx); errors.Is(tx.err, errNodeMissing) {
		return false, nil
	}
	return true, tx.err
}

// ImportCatchesUp reports whether the import of a migration is in its second phase. A restart forgets that.
func (ks *Keyspace) ImportCatchesUp(id uint64) bool {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return slices.ContainsFunc(ks.mu.migrations, func(m migration) bool { return m.id == id && m.catchesUp })
}

// notifyImported reports validated records of migration m to the index listener.
func (tx *Tx) notifyImported(m *migration, records []byte) {
	l := tx.ks.indexListenerLocked()
	if l == nil || len(tx.ks.catalog().indexes) == 0 {
		return
	}
	var slots []SlotRange
	for r := (recordReader{records, true}); len(r.b) > 0; {
		switch s, _ := r.next(); {
		case s.kind == recordLibrary || s.kind == recordIndex || s.kind == recordTokenShift || s.kind == recordQueue || s.db != IndexedDB:
		case m.catchesUp:
			if s.kind == recordKey || s.kind == recordDeletedKey {
				l.KeyChanged(tx.index, s.key)
			}
		case len(slots) == 0 || slots[len(slots)-1].From != s.slot:
			slots = append(slots, SlotRange{s.slot, s.slot})
		}
	}
	if len(slots) > 0 {
		l.SlotsChanged(tx.index, slots)
	}
}
