package keyspace

import (
	"bytes"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// A fullView reads cold keys from its snapshot of the store, and does not load them into the front, where they would displace the keys
// of shorter reads. In other respects it treats them as a fill would: it consults the filters, reads declared keys in batches, counts
// its reads, and records the use of the keys for eviction. Scripts do load their keys, because they tend to use them again (speculation.go).

// coldKeys is the state of a fullView for those reads.
type coldKeys struct {
	declared []Key             // those that follow the last one that was read from the store
	ahead    map[string][]byte // records of the last batch, by dbKeyString; nil for a key that does not exist
	used     []coldUse         // not yet recorded
	reads    int

	aheadBytes int     // of the records in ahead
	fetched    *Trials // accounts for the keys that scripts have loaded into the front; may be nil
}

func (c *coldKeys) forgetAhead() { c.ahead, c.aheadBytes = nil, 0 }

type coldUse struct {
	db       int
	position store.Position
}

// ReportsDue reports whether the result of a detached transaction is discarded once it is Due.
func (tx *Tx) ReportsDue() bool { return tx.view.full != nil && tx.view.full.reportsDue }

// lookupLocked returns a key's entry in the front as of the snapshot, or a tombstone if the key is known to be absent. If isCold is
// set, the store has to be read, and the item is empty or a head. The caller holds the shared lock.
func (w *fullView) lookupLocked(db int, key []byte) (it front.Item, at store.Position, isCold bool) {
	sp := w.dbs[db]
	if sp == nil || w.slots.Of(db).hidden(Slot(key)) {
		return front.Item{Tombstone: true}, at, false
	}
	at = w.ks.position(sp, key)
	it, known := w.walk.Lookup(sp, at.Slot, at.Hash, key)
	if known && it.ColdSize == 0 {
		return it, at, false
	}
	// Only a slot that the shard has given up loses its keys without the walk's notice.
	isAbsent := !known && w.ks.Ownership() == w.slots && w.walk.ProvesAbsent(sp, at.Slot, at.Hash, key)
	if isAbsent || w.dropped.contains(at) {
		return front.Item{Tombstone: true}, at, false
	}
	return it, at, true
}

// readStored returns the record of a cold key, or nil if the key does not exist.
func (w *fullView) readStored(k Key, at store.Position, timer diskTimer) ([]byte, error) {
	name := dbKeyString(k.DB, k.Key)
	if _, ok := w.cold.ahead[name]; !ok {
		w.readAhead(k, timer)
	}
	if record, ok := w.cold.ahead[name]; ok {
		delete(w.cold.ahead, name)
		w.cold.aheadBytes -= len(record)
		return record, nil
	}
	began := w.ks.fills.now()
	record, found, err := w.store.Get(at, k.Key, nil)
	if w.noteReads(k.DB, 1, began, timer); !found {
		return nil, err
	}
	return record, err
}

// readAhead reads a declared key and the cold ones that follow it as one batch. It stops doing so once a command reads its keys in
// another order. Errors are left to the read of the single key.
func (w *fullView) readAhead(first Key, timer diskTimer) {
	c := &w.cold
	i := slices.IndexFunc(c.declared, func(k Key) bool { return k.DB == first.DB && bytes.Equal(k.Key, first.Key) })
	if i < 0 {
		c.declared = nil
		return
	}
	window := c.declared[i:min(i+w.ks.FetchWindow(), len(c.declared))]
	c.declared = c.declared[i+1:]
	c.forgetAhead()
	w.readBatch(window, timer)
}

// readBatch adds the records of the cold keys among keys to those that have been read ahead.
func (w *fullView) readBatch(keys []Key, timer diskTimer) {
	c := &w.cold
	var lookups []store.Lookup
	var names []string
	w.ks.mu.RLock()
	for _, k := range keys {
		if _, at, isCold := w.lookupLocked(k.DB, k.Key); isCold {
			lookups, names = append(lookups, store.Lookup{Position: at, Key: k.Key}), append(names, dbKeyString(k.DB, k.Key))
		}
	}
	w.ks.mu.RUnlock()
	if len(lookups) < 2 {
		return
	}
	if c.ahead == nil {
		c.ahead = make(map[string][]byte, len(lookups))
	}
	began, size, before := w.ks.fills.now(), 0, len(c.ahead)
	err := w.store.GetBatch(lookups, func(i int, record []byte) error {
		c.ahead[names[i]] = bytes.Clone(record)
		if size += len(record); size > maxCopiedBytes {
			return errBatchFull
		}
		return nil
	})
	for _, name := range names {
		if _, found := c.ahead[name]; !found && err == nil {
			c.ahead[name] = nil
		}
	}
	c.aheadBytes += size
	if n := len(c.ahead) - before; n > 0 {
		w.ks.fills.observeSize(n, size)
		w.noteReads(keys[0].DB, n, began, timer)
	}
	if err != nil && err != errBatchFull {
		c.declared = nil
	}
}

// noteReads counts n reads that began together.
func (w *fullView) noteReads(db, n int, began time.Duration, timer diskTimer) {
	w.cold.reads += n
	w.ks.fills.recordLoads(w.dbs[db], n, began)
	timer.observe(began)
}

// touchViewed is touch for a key that a detached transaction has found in its fullView.
func (tx *Tx) touchViewed(db int, key []byte) {
	ks, w := tx.ks, tx.view.full
	if position, cold := tx.touchIfResident(db, key); cold {
		w.cold.used, tx.countedHash = append(w.cold.used, coldUse{db, position}), position.Hash
	}
	if len(w.cold.used) >= hotStep {
		ks.mu.Lock()
		w.recordUsesLocked()
		ks.mu.Unlock()
	}
}

// recordUsesLocked records the uses of cold keys. The caller holds the exclusive lock.
func (w *fullView) recordUsesLocked() {
	if len(w.cold.used) == 0 {
		return
	}
	tx := Tx{ks: w.ks, lfuRandState: uint64(w.ks.fills.now())}
	for _, u := range w.cold.used {
		tx.countUses(u.db, u.position, 1)
	}
	w.cold.used = w.cold.used[:0]
}
