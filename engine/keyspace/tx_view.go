package keyspace

import (
	"bytes"
	"errors"
)

// txView is the state of a transaction whose source is fromView. It is zero in all others.
//
// A lookup by name finds a copy of its key. The declared keys of a small read are copied in advance. Any other key is copied when it is
// first used: from full if there is one, and otherwise from the current state.
type txView struct {
	copies   []keyCopy      // the declared keys, followed by others that were accessed
	declared int            // number of copies that belong to declared keys
	indexes  map[string]int // into copies; see copyIndex

	// At most one snapshot is set.
	full *fullView // for lookups by name
	scan *scanView // for scans

	pace      func() // see DetachOptions.Pace
	visits    int    // of copies that existed already
	diskTimer diskTimer
}

// keyCopy is a detached transaction's copy of a key. For a large collection, it includes a view of the nodes from the
// same point in time.
type keyCopy struct {
	Key
	entry    Entry
	exists   bool
	nodes    *nodeView
	nodeSlot uint16 // the slot in which the nodes are stored
}

// isLarge reports whether the copy may hold much memory, in its value or in the caches of its view.
func (c *keyCopy) isLarge() bool { return c.nodes != nil || len(c.entry.Value) >= maxBypassNode }

// detachedEntry looks up a key in a detached transaction, and counts the hit or miss.
func (tx *Tx) detachedEntry(db int, key []byte) (Entry, bool) {
	c := tx.findCopy(db, key)
	if tx.lookups.count(tx.ks.hash(key), c.exists) {
		tx.notifyMiss(db, key)
	}
	return c.entry, c.exists
}

// findCopy returns the transaction's copy of a key, and creates it if there is none yet. On an error it fails the
// transaction and returns an absent key. Each new copy is a step of a long read.
func (tx *Tx) findCopy(db int, key []byte) *keyCopy {
	if i, ok := tx.view.copyIndex(db, key); ok {
		tx.revisit()
		return &tx.view.copies[i]
	}
	tx.endStep()
	if tx.view.full != nil {
		c, err := tx.view.full.copyKey(tx, db, key)
		if err != nil {
			tx.fail(err)
			return &keyCopy{}
		}
		return c
	}
	if err := tx.ks.copyUndeclared(tx, Key{db, bytes.Clone(key)}); err != nil {
		tx.fail(err)
		return &keyCopy{}
	}
	return &tx.view.copies[len(tx.view.copies)-1]
}

// maxLinearCopies is the number of copies that are searched linearly. Further copies are indexed in a map.
const maxLinearCopies = 8

// copyIndex returns the index of a key in v.copies, and whether it was found.
func (v *txView) copyIndex(db int, key []byte) (int, bool) {
	for i := range v.copies[:min(len(v.copies), maxLinearCopies)] {
		if c := &v.copies[i]; c.DB == db && bytes.Equal(c.Key.Key, key) {
			return i, true
		}
	}
	if len(v.copies) <= maxLinearCopies {
		return 0, false
	}
	if v.indexes == nil {
		v.indexes = map[string]int{}
	}
	for i := maxLinearCopies + len(v.indexes); i < len(v.copies); i++ {
		v.indexes[dbKeyString(v.copies[i].DB, v.copies[i].Key.Key)] = i
	}
	i, ok := v.indexes[dbKeyString(db, key)]
	return i, ok
}

// dbKeyString encodes a database and key as a map key: one byte for the database, followed by the key.
func dbKeyString(db int, key []byte) string { return string(append([]byte{byte(db)}, key...)) }

// dropUndeclaredCopies releases a detached transaction's copies of undeclared keys, once there are many or the latest
// one is large.
func (tx *Tx) dropUndeclaredCopies() {
	undeclared := tx.view.copies[min(tx.view.declared, len(tx.view.copies)):]
	if len(undeclared) == 0 || len(undeclared) < maxUndeclaredCopies && !undeclared[len(undeclared)-1].isLarge() {
		return
	}
	for i := range undeclared {
		if v := undeclared[i].nodes; v != nil {
			if err := v.close(); err != nil {
				tx.fail(err)
			}
		}
	}
	clear(undeclared)
	tx.view.copies, tx.view.indexes = tx.view.copies[:len(tx.view.copies)-len(undeclared)], nil
}

// closeViews releases the views, key copies and scratch files of a detached transaction.
func (tx *Tx) closeViews() (err error) {
	tx.EndCommand()
	if tx.view.scan != nil {
		err = tx.view.scan.close()
	}
	for i := range tx.view.copies {
		if v := tx.view.copies[i].nodes; v != nil {
			err = errors.Join(err, v.close())
		}
	}
	if tx.view.full != nil {
		err = errors.Join(err, tx.view.full.close())
	}
	tx.view.copies, tx.view.indexes = nil, nil
	return err
}

// setPace implements DetachOptions.Pace. It is called after tx.stop has been set, which scripts poll.
func (tx *Tx) setPace(pace func()) {
	tx.view.pace = pace
	if stop := tx.stop; stop != nil && pace != nil {
		tx.stop = func() error {
			pace()
			return stop()
		}
	}
}

// visitsPerStep is the number of visits of copied keys and nodes that make one step of a long read.
const visitsPerStep = 32

// revisit counts such a visit.
func (tx *Tx) revisit() {
	tx.view.visits++
	if tx.view.visits%visitsPerStep == 0 {
		tx.endStep()
	}
}

// endStep calls DetachOptions.Pace.
func (tx *Tx) endStep() {
	if tx.view.pace != nil {
		tx.view.pace()
	}
}
