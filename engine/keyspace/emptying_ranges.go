package keyspace

import (
	"bytes"
	"errors"
	"slices"
	"sort"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// From rangeDropLevel, slots are emptied by ranges of positions. The heads of the cold keys are read once, for the counts,
// and no key gets a tombstone. The next checkpoint removes the ranges from the store.
//
// Until then the store has obsolete records, and the slots may already be imported again. An emptied slot is complete, so
// lookups that consult the front's counts do not reach the store. All other readers of the store skip the dropped ranges.

const (
	rangeDropLevel = 8
	// rangeDropFactor is how many keys a range removes at the cost of removing one key individually.
	rangeDropFactor = 8
)

// positionRange is the positions from from to to, exclusive, within one namespace of keys.
type positionRange struct{ from, to store.Position }

// droppedRanges is an immutable list of disjoint ranges, in order.
type droppedRanges []positionRange

// firstAfter returns the index of the first range that ends after p.
func (d droppedRanges) firstAfter(p store.Position) int {
	return sort.Search(len(d), func(i int) bool { return d[i].to.Compare(p) > 0 })
}

// skip returns the end of the range that contains p, or p if there is none.
func (d droppedRanges) skip(p store.Position) store.Position {
	if len(d) == 0 {
		return p
	}
	if i := d.firstAfter(p); i < len(d) && d[i].from.Compare(p) <= 0 {
		return d[i].to
	}
	return p
}

func (d droppedRanges) contains(p store.Position) bool { return d.skip(p) != p }

// union returns the positions that are in either list.
func (d droppedRanges) union(other droppedRanges) (all droppedRanges) {
	list := slices.Concat(d, other)
	slices.SortFunc(list, func(a, b positionRange) int { return a.from.Compare(b.from) })
	for _, r := range list {
		switch n := len(all); {
		case n == 0 || all[n-1].to.Compare(r.from) < 0:
			all = append(all, r)
		case all[n-1].to.Compare(r.to) < 0:
			all[n-1].to = r.to
		}
	}
	return all
}

// rangeDrops has the ranges whose records are obsolete, but still in the store.
type rangeDrops struct {
	all     droppedRanges
	pending droppedRanges // those of all that no running checkpoint removes
	keys    int64         // removed with pending
}

// DroppedKeys returns the number of keys of emptied slots that only a new checkpoint would remove from the store.
func (ks *Keyspace) DroppedKeys() int64 {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.mu.drops.keys
}

// endRangeDropsLocked applies the outcome of a checkpoint to the ranges that it has taken over. Fills in flight may have
// read their records, and must retry.
func (ks *Keyspace) endRangeDropsLocked(taken rangeDrops, durable bool) {
	d := &ks.mu.drops
	if !durable {
		d.pending, d.keys = d.pending.union(taken.pending), d.keys+taken.keys
		return
	}
	d.all = d.pending
	for _, r := range taken.pending {
		if sp := ks.spaceLocked(r.from.Namespace); sp != nil {
			for slot := r.from.Slot; slot <= min(r.to.Slot, front.Slots-1); slot++ {
				sp.Outdate(slot)
			}
		}
	}
}

// dropKeyRanges removes about limit keys from the slots, and returns their number.
func (tx *Tx) dropKeyRanges(spaces []usedSpace, ranges []SlotRange, limit int) (n int) {
	var dropped droppedRanges
	defer func() {
		d := &tx.ks.mu.drops
		d.all, d.pending, d.keys = d.all.union(dropped), d.pending.union(dropped), d.keys+int64(n)
	}()
	for _, sp := range spaces {
		for _, slots := range ranges {
			if n >= limit || tx.err != nil {
				return n
			}
			if r, ok := tx.nextKeyRange(sp.Space, slots, limit-n); ok {
				before := sp.Len()
				tx.dropKeyRange(sp, r)
				dropped, n = append(dropped, r), n+int(before-sp.Len())
			}
		}
	}
	return n
}

// nextKeyRange returns the first range of the slots that has about limit keys, and at least one. It depends only on the
// replicated state. ok is false if the slots have no keys.
func (tx *Tx) nextKeyRange(sp *front.Space, slots SlotRange, limit int) (r positionRange, ok bool) {
	slot, last := slots.From, min(slots.To, front.Slots-1)
	for slot <= last && sp.SlotLen(slot) == 0 {
		slot++
	}
	if slot > last {
		return r, false
	}
	r.from = store.Position{Namespace: sp.Number, Slot: slot}
	r.to = r.from
	if count := uint64(sp.SlotLen(slot)); count > uint64(limit) { // hashes are spread evenly
		first := tx.firstHash(sp, slot)
		if r.to.Hash = first + 1 + (1<<cursorHashBits-first)/count*uint64(limit); r.to.Hash >= 1<<cursorHashBits {
			r.to.Slot, r.to.Hash = slot+1, 0
		}
		return r, tx.err == nil
	}
	for ; r.to.Slot <= last && int(sp.SlotLen(r.to.Slot)) <= limit; r.to.Slot++ {
		limit -= int(sp.SlotLen(r.to.Slot))
	}
	return r, true
}

// firstHash returns the lowest hash of the keys in a slot that is not empty.
func (tx *Tx) firstHash(sp *front.Space, slot uint16) uint64 {
	for at := (front.Position{Slot: slot}); at.Slot == slot; {
		list, to, err := tx.readRange(func() *front.Space { return sp }, slot, at.Hash, 1, 1, false)
		if err != nil {
			tx.fail(err)
			break
		}
		if i := slices.IndexFunc(list, func(s scannedEntry) bool { return !s.absent }); i >= 0 && list[i].position.Slot == slot {
			return list[i].position.Hash
		}
		at = to
	}
	return 0
}

// dropKeyRange removes the keys of a range from the front and from the counts. The large collections of foreign slots are
// abandoned with their keys.
func (tx *Tx) dropKeyRange(used usedSpace, r positionRange) {
	ks, sp, slots := tx.ks, used.Space, used.slots
	if !ks.completeBetween(sp, front.Position{Slot: r.from.Slot}, front.Position{Slot: r.to.Slot, Hash: r.to.Hash}) {
		if err := tx.forgetColdKeys(sp, r); err != nil {
			tx.fail(err)
			return
		}
	}
	abandon := func(l *front.Loc) {
		if slots.State(l.Slot) == Foreign {
			ks.abandonNodesLocked(l)
		}
	}
	tx.removeEntries(sp, r, abandon)
}

// forgetColdKeys subtracts the cold keys of a range from the counts. It loads the roots of large collections instead.
func (tx *Tx) forgetColdKeys(sp *front.Space, r positionRange) (err error) {
	ks := tx.ks
	view, err := ks.store.View()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	var roots []front.Loc
	visit := func(p store.Position, key []byte, head store.Head) error {
		l := ks.front.Find(sp, p.Slot, p.Hash, key)
		if l.Known() {
			return nil
		}
		it, size, err := decodeHead(head)
		switch {
		case err != nil:
		case it.Enc == value.Large:
			roots = append(roots, front.Loc{Slot: p.Slot, Hash: p.Hash, Key: bytes.Clone(key)})
		default:
			tx.removeColdKey(&l, it, size)
		}
		return err
	}
	dropped := ks.mu.drops.all
	for from := dropped.skip(r.from); from.Compare(r.to) < 0; {
		to := r.to
		if i := dropped.firstAfter(from); i < len(dropped) && dropped[i].from.Compare(to) < 0 {
			to = dropped[i].from
		}
		if err := view.SweepHeads(store.Between(from, to), visit); err != nil {
			return err
		}
		from = dropped.skip(to)
	}
	for _, root := range roots {
		l := ks.front.Find(sp, root.Slot, root.Hash, root.Key)
		if err := (&Tx{ks: ks}).load(&l); err != nil {
			return err
		}
	}
	return nil
}
