package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
)

// If all keys of a database are in memory, a scan outside the log takes their names straight from the front's tables. It merges
// nothing, and copies only the keys that have its prefix, if it has to release the lock.

// residentScanStep limits the entries that a scan on a worker passes under the lock at a time.
const residentScanStep = 512

// keyCopies holds the keys of one step.
type keyCopies struct {
	bytes []byte
	keys  []copiedKey
}

type copiedKey struct {
	end    int // in keyCopies.bytes
	kind   value.Kind
	expire int64
}

func (c *keyCopies) add(key []byte, kind value.Kind, expire int64) {
	c.bytes = append(c.bytes, key...)
	c.keys = append(c.keys, copiedKey{len(c.bytes), kind, expire})
}

// drain visits and forgets the keys.
func (c *keyCopies) drain(tx *Tx, visit func(key []byte, e Entry)) {
	start := 0
	for _, k := range c.keys {
		visit(c.bytes[start:k.end:k.end], Entry{Kind: k.kind, Expire: k.expire})
		start = k.end
	}
	c.bytes, c.keys = c.bytes[:0], c.keys[:0]
	if !tx.reusesBuffers || cap(c.bytes) > maxReusedBlock {
		c.bytes = nil
	}
}

// keyQuery returns the query for the visible keys with a prefix. slots may be nil.
func (tx *Tx) keyQuery(slots *SlotTable, prefix []byte) front.KeyQuery {
	q := front.KeyQuery{Prefix: prefix, Now: tx.expiryClock}
	if slots != nil {
		q.Hidden = slots.hidden
	}
	return q
}

// scanResident takes one step of a scan over the current keys, and returns the number of entries that it has passed. ok is false if
// some keys may be cold.
func (tx *Tx) scanResident(db int, from front.Position, count int, prefix []byte, visit func(key []byte, e Entry)) (to front.Position, n int, ok bool) {
	if tx.source == fromBlocking || tx.listing() != nil || tx.seesImporting {
		return to, 0, false
	}
	tx.traceListing(db)
	ks, copies := tx.ks, &tx.scanLists.resident
	defer copies.drain(tx, visit)
	tx.lockCurrentState()
	defer tx.unlockCurrentState()
	if !ks.mu.dbs[db].AllComplete() {
		return to, 0, false
	}
	q := tx.keyQuery(ks.SlotsOf(db), prefix)
	q.Visit = func(key []byte, kind value.Kind, expire int64) { visit(key, Entry{Kind: kind, Expire: expire}) }
	if tx.source == fromView {
		q.Visit, count = copies.add, min(count, residentScanStep)
	}
	to, n = ks.front.VisitKeys(ks.mu.dbs[db], from, front.Slots, count, &q)
	return to, n, true
}

// stepResident is next for a range of the view in which nothing has changed, with all keys in memory. It visits the keys, and
// returns the number of entries that it has passed. ok is false if the view is not at such a range.
func (v *scanView) stepResident(tx *Tx, prefix []byte, visit func(key []byte, e Entry)) (n int, ok bool, err error) {
	if v.midRange || v.done {
		return 0, false, nil
	}
	q, more := tx.keyQuery(v.keySlots, prefix), false
	lists := scanListPool.Get().(*scanLists)
	defer scanListPool.Put(lists)
	q.Visit = lists.resident.add
	v.ks.mu.RLock()
	if v.ks.Ownership() == v.ownership { // only a slot that the shard has given up loses its keys without the walk's notice
		n, more, ok = v.walk.StepKeys(residentScanStep, &q)
	}
	v.ks.mu.RUnlock()
	if !ok {
		return 0, false, nil
	}
	lists.resident.drain(tx, visit)
	v.done = !more
	return n, true, v.closeIter() // the iterator is behind the walk now
}
