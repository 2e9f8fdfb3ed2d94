package keyspace

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// Before 0.15.0, a migration could bring back a key that was deleted while it ran. A large collection then arrived as a root without
// any node. Such a key is hollow. Deleting it subtracts nodes from its slot's counter that were never added, and a counter of 0 hides
// the nodes of other collections.
//
// Mend removes hollow keys, and corrects the counter. It runs in the log, for the keys that FindHollow lists, and in place of a command
// that meets a missing node (engine/hollow.go). The counter tells a hollow key from damage: it includes nodes that were lost, but not
// those that never arrived.

// MendLevel is the feature level from which a leader may log calls of Mend.
const MendLevel = 15

// MissingNodeError reports a missing node in a shard that has imported slots, so that its key may be hollow.
type MissingNodeError struct {
	Key Key
	// IsLogged is set if a logged command has met it, as it does on every replica.
	IsLogged bool
}

// Error implements error.
func (e *MissingNodeError) Error() string {
	return fmt.Sprintf("%v: the key %.200q of database %d is damaged, or was deleted during a move by a release before 0.15.0; delete it",
		errNodeMissing, e.Key.Key, e.Key.DB)
}

// Unwrap returns errNodeMissing.
func (e *MissingNodeError) Unwrap() error { return errNodeMissing }

// MayBeHollow reports whether err is a MissingNodeError. In a read, it affects only that read.
func MayBeHollow(err error) bool {
	_, ok := errors.AsType[*MissingNodeError](err)
	return ok
}

// missingNodeError returns errNodeMissing with the collection's key, which can still be deleted.
func (h *collectionHome) missingNodeError() error {
	ks := h.tx.ks
	if !ks.HasImported() {
		return fmt.Errorf("%w: delete the key %.200q of database %d", errNodeMissing, h.key, h.db)
	}
	key := Key{h.db, bytes.Clone(h.key)}
	ks.suspect.Store(&key)
	return &MissingNodeError{Key: key, IsLogged: h.tx.mode == Writing}
}

// locateExisting is locate for a node that may exist already. Whether a counter of 0 hides it depends on a replica's checkpoints and
// restarts. So the commands of an entry consult the store before they take a node for absent, and have the same results everywhere.
func (h *collectionHome) locateExisting(id uint32) *front.Loc {
	l := h.locate(id)
	if l.Known() || !l.Final() || h.tx.source != fromBlocking || !h.tx.ks.HasImported() {
		return l
	}
	h.tx.ks.front.SetIncomplete(h.placement.nodes, h.placement.slot)
	return h.locate(id)
}

// HasImported reports whether the shard has ever been the target of a migration. It needs no lock.
func (ks *Keyspace) HasImported() bool { return ks.hasImported.Load() }

// TakeSuspect returns the key of the latest MissingNodeError since the previous call, or nil. It needs no lock.
func (ks *Keyspace) TakeSuspect() *Key { return ks.suspect.Swap(nil) }

// nodeCounter returns a slot's counter of nodes, which may be negative.
func nodeCounter(nodes *front.Space, slot uint16) int64 { return int64(int32(nodes.SlotLen(slot))) }

// isHollow reports whether a collection that has none of its nodes is hollow, given the counter and the true number of its slot's nodes.
func isHollow(nodes, counter, count int64) bool { return counter-count < nodes }

// Mend removes those of a slot's keys that are hollow, and raises the slot's counter of nodes if that is too low. It returns the number
// of such corrections. Its time is proportional to the nodes of the slot.
func (tx *Tx) Mend(db int, slot uint16, keys [][]byte) (corrections int) {
	tx.beforeWrite()
	ks, sp := tx.ks, tx.ks.mu.dbs[db]
	if !ks.HasImported() || ks.SlotsOf(db).State(slot) != Owned {
		return 0
	}
	counter := nodeCounter(sp.Nodes, slot)
	count, hasNodes := tx.countNodes(db, slot)
	if tx.err != nil {
		return 0
	}
	if count > counter {
		ks.front.Recount(sp.Nodes, slot, uint32(count))
		sp.NoteGuess() // the deletions have also subtracted the size of the nodes
		corrections++
	}
	for _, key := range keys {
		l := ks.front.Find(sp, Slot(key), ks.hash(key), key)
		if tx.ensureLoaded(&l); tx.err != nil || !l.Known() || l.Slot != slot {
			continue
		}
		it := ks.front.Item(&l)
		if it.Tombstone || it.Enc != value.Large {
			continue
		}
		number, nodes, _ := collection.Nodes(it.Value)
		if nodes > 0 && !hasNodes[number] && isHollow(int64(nodes), counter, count) {
			tx.removeHollow(db, key, &l)
			corrections++
		}
	}
	ks.mu.nodeChanges += uint64(corrections)
	return corrections
}

// countNodes reads the nodes of a slot, and returns their number and the collections that have any.
func (tx *Tx) countNodes(db int, slot uint16) (count int64, hasNodes map[uint64]bool) {
	ks, nodes := tx.ks, tx.ks.mu.dbs[db].Nodes
	wasComplete := nodes.Complete(slot)
	ks.front.SetIncomplete(nodes, slot) // a wrong counter may have made it complete
	hasNodes = map[uint64]bool{}
	ok := tx.succeeded(tx.readSlot(2*db+1, slot, false, func(list []scannedEntry) error {
		for i := range list {
			if at := list[i].position; !ks.isDeadNodeLocked(at.Namespace, at.Slot, at.Hash) {
				count++
				hasNodes[at.Hash>>value.NodeBits] = true
			}
		}
		return nil
	}))
	if ok && wasComplete && count == 0 {
		ks.front.SetComplete(nodes, slot)
	}
	return count, hasNodes
}

// removeHollow removes the root at l, and its note. It captures no old value for a feed, because there is none.
func (tx *Tx) removeHollow(db int, key []byte, l *front.Loc) {
	l.Space.NoteGuess() // its size may or may not include the nodes
	tx.removeEntry(l)
	tx.deleteNoteOf(db, l)
	tx.end(db, key, removed)
}

// Suspects are the arguments of a call of Mend.
type Suspects struct {
	DB   int
	Slot uint16
	Keys [][]byte
}

// maxSuspectKeys limits the keys of one Suspects.
const maxSuspectKeys = 1024

// FindHollow reads the keys of all owned slots, and calls found for those without nodes, and for the slots whose counters are too low.
// Concurrent writes may add others. It calls proceed between bounded steps, and stops at the first error of either.
func (ks *Keyspace) FindHollow(proceed func() error, found func(Suspects) error) error {
	tx := &Tx{}
	tx.Begin(ks, Detached, 0, 0, 0)
	for db := range Databases {
		for _, slot := range ks.usedSlots(db) {
			if err := errors.Join(tx.inspectSlot(db, slot, proceed, found), proceed()); err != nil {
				return err
			}
		}
	}
	return nil
}

// usedSlots returns the owned slots of a database that have keys, or count nodes.
func (ks *Keyspace) usedSlots(db int) (slots []uint16) {
	ks.applyWholeBacklog()
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	sp, table := ks.mu.dbs[db], ks.SlotsOf(db)
	if ks.mu.lastCollection == 0 || sp.Len() == 0 && sp.Nodes.Len() == 0 {
		return nil
	}
	for slot := range uint16(front.Slots) {
		if table.State(slot) == Owned && (sp.SlotLen(slot) > 0 || sp.Nodes.SlotLen(slot) > 0) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// inspectSlot is FindHollow for one slot.
func (tx *Tx) inspectSlot(db int, slot uint16, proceed func() error, found func(Suspects) error) error {
	ks, s := tx.ks, Suspects{DB: db, Slot: slot}
	counter := func() int64 {
		ks.mu.RLock()
		defer ks.mu.RUnlock()
		return nodeCounter(ks.mu.dbs[db].Nodes, slot)
	}
	before, expected := counter(), int64(0)
	err := tx.readSlot(2*db, slot, false, func(list []scannedEntry) error {
		for _, r := range slices.DeleteFunc(list, func(r scannedEntry) bool { return r.entry.Enc != value.Large }) {
			nodes, lacksAll, err := ks.InspectNodes(Key{db, r.key})
			if err = errors.Join(err, proceed()); err != nil {
				return err
			}
			if lacksAll {
				s.Keys = append(s.Keys, r.key)
			} else {
				expected += nodes
			}
		}
		if len(s.Keys) < maxSuspectKeys {
			return proceed()
		}
		full := s
		s.Keys = nil
		return found(full)
	})
	if err != nil || len(s.Keys) == 0 && expected <= max(before, counter()) {
		return err
	}
	return found(s)
}

// InspectNodes returns the number of nodes that the root at a key counts, and whether there seems to be none of them. It ignores TTLs.
func (ks *Keyspace) InspectNodes(k Key) (nodes int64, lacksAll bool, err error) {
	tx := &Tx{}
	tx.Begin(ks, Detached, k.DB, 0, 0)
	tx.noTouch = true
	if _, err = ks.copyKeys(tx, []Key{k}, true); err != nil {
		return 0, false, errors.Join(err, tx.closeViews())
	}
	root := tx.view.copies[0]
	if err := tx.closeViews(); err != nil || !root.exists || root.entry.Enc != value.Large {
		return 0, false, err
	}
	number, count, _ := collection.Nodes(root.entry.Value)
	if count == 0 {
		return 0, false, nil
	}
	has, err := tx.hasAnyNode(k.DB, Slot(k.Key), number)
	return int64(count), !has, err
}

// hasAnyNode reports whether a collection that is not displaced has a node.
func (tx *Tx) hasAnyNode(db int, slot uint16, number uint64) (bool, error) {
	namespace := func() *front.Space { return tx.ks.mu.dbs[db].Nodes }
	isOwn := func(s uint16, hash uint64) bool { return s == slot && hash>>value.NodeBits == number }
	for hash := number << value.NodeBits; ; {
		list, to, err := tx.readRange(namespace, slot, hash, 1, 1, false)
		has := slices.ContainsFunc(list, func(r scannedEntry) bool { return !r.absent && isOwn(r.position.Slot, r.position.Hash) })
		if has || err != nil || !isOwn(to.Slot, to.Hash) {
			return has, err
		}
		hash = to.Hash
	}
}
