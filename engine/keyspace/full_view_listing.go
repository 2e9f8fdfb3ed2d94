package keyspace

import (
	"bytes"

	"github.com/larder-db/larder/engine/front"
)

// A captured read precedes the later writes of its connection. Its fullView therefore also serves the commands that list or count keys,
// and has the functions. Other detached reads take those from the current state.

// viewListing is the part of such a snapshot that writers do not preserve.
type viewListing struct {
	lens      [Databases]int64
	spaces    [Databases]*front.Space
	lookups   lookupTally // corrects lens
	libraries *Libraries
}

func (ks *Keyspace) newListingLocked() *viewListing {
	x := &viewListing{libraries: ks.Libraries(), lookups: ks.deferred.sealLocked(nil)}
	copy(x.spaces[:], ks.mu.dbs[:])
	for db := range x.lens {
		if ks.mu.dbs[db].Len() > 0 {
			x.lens[db] = ks.visibleLen(db)
		}
	}
	return x
}

// listing returns the viewListing of a captured read, or nil.
func (tx *Tx) listing() *viewListing {
	if tx.view.full == nil {
		return nil
	}
	return tx.view.full.listing
}

// readRange is Tx.readVisibleRange for the snapshot.
func (w *fullView) readRange(db int, slot uint16, hash uint64, frontLimit, mergeLimit int, timer diskTimer) ([]scannedEntry, front.Position, error) {
	sp := w.dbs[db]
	if sp == nil {
		return nil, front.Position{Slot: front.Slots}, nil
	}
	m := merger{dropped: w.dropped}
	w.ks.mu.RLock()
	m.to = w.walk.Range(sp, slot, hash, frontLimit, func(r front.Record) { m.front = append(m.front, scannedOf(r, false, &m.copies)) })
	err := w.walk.Err()
	w.ks.mu.RUnlock()
	if err != nil {
		return nil, m.to, err
	}
	defer timer.observe(w.ks.fills.now())
	list, to, err := m.mergeRange(w.store, front.Position{Space: sp.Number, Slot: slot, Hash: hash}, mergeLimit, false)
	w.slots.Of(db).markHidden(list)
	return list, to, err
}

// firstKeyFrom returns the first unexpired key of db at or after a slot, or else the first one before it.
func (tx *Tx) firstKeyFrom(db, slot int) (key []byte, ok bool) {
	for _, cursor := range []uint64{SlotCursor(slot), 0} {
		for more := true; more && !ok; more = cursor != 0 {
			cursor = tx.Scan(db, cursor, randomWindow, func(k []byte, _ Entry) {
				if !ok {
					key, ok = bytes.Clone(k), true
				}
			})
		}
	}
	return key, ok
}
