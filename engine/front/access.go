package front

import (
	"sync/atomic"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/invariants"
)

// Loc is the location of a key's entry, or of its insertion point. It is valid until the front is next modified.
type Loc struct {
	Space *Space
	Slot  uint16
	head  bool // the entry is a head; declared here, where it takes no space
	Hash  uint64
	Key   []byte

	slot *slot
	seg  int32
	cell int32 // -1: no entry
	ref  Ref
}

// Find returns the location of a key.
func (f *Front) Find(sp *Space, slotNo uint16, hash uint64, key []byte) Loc {
	sp.countLookup()
	l := Loc{Space: sp, Slot: slotNo, Hash: hash, Key: key, seg: -1, cell: -1}
	s := sp.slot(slotNo)
	if s == nil {
		return l
	}
	l.slot = s
	l.seg = f.segmentOf(sp, s, hash)
	if l.seg < 0 {
		return l
	}
	seg := &f.segments[l.seg]
	if seg.table == 0 {
		return l
	}
	if i := f.find(seg, hash, key); i >= 0 {
		l.cell = int32(i)
		l.ref = cellRef(f.cells(seg)[i])
		l.head = isHead(f.arena.meta(l.ref))
	}
	return l
}

// countLookup records the search for a key, if a test counts them.
func (sp *Space) countLookup() {
	if LookupCounter != nil && !sp.nodes {
		LookupCounter.Add(1)
	}
}

// Known reports whether the front has an entry for the key, live or tombstone. A head does not count.
func (l *Loc) Known() bool { return l.cell >= 0 && !l.head }

// Final reports whether the key, if it has no entry, is known to be absent from the store too.
func (l *Loc) Final() bool {
	return !l.head && (l.slot == nil || l.slot.complete || l.Space.filterExcludes(l.Slot, l.Hash))
}

// Item returns the contents of the entry at l.
func (f *Front) Item(l *Loc) Item { return f.arena.item(l.ref) }

// Value returns the value of the entry at l. live is false for a tombstone.
func (f *Front) Value(l *Loc) (v []byte, live bool) {
	m := f.arena.meta(l.ref)
	at, k, n := f.arena.layout(l.ref, m)
	return f.arena.at(l.ref, at+k, n), blockType(m) != blockTombstone
}

// Plain returns the kind, encoding and value of the entry at l. ok reports whether the entry is live and has no TTL.
func (f *Front) Plain(l *Loc) (kind value.Kind, enc value.Encoding, v []byte, ok bool) {
	m := f.arena.meta(l.ref)
	at, k, n := f.arena.layout(l.ref, m)
	return kindOf(m), encOf(m), f.arena.at(l.ref, at+k, n), blockType(m) == blockEntry && m&expireBit == 0
}

// Unexpired reports whether the entry at l is live, and has no expiry time before now.
func (f *Front) Unexpired(l *Loc, now int64) bool {
	m := f.arena.meta(l.ref)
	return blockType(m) == blockEntry && (m&expireBit == 0 || now <= f.arena.expire(l.ref, m))
}

// StringOf returns the value, encoding and expiry time of the entry at l. ok reports whether the entry is a live string,
// and has the given key.
func (f *Front) StringOf(l *Loc, key []byte) (v []byte, enc value.Encoding, expire int64, ok bool) {
	a := f.arena
	m := a.meta(l.ref)
	if blockType(m) != blockEntry || kindOf(m) != value.String {
		return nil, 0, 0, false
	}
	at, k, n := a.layout(l.ref, m)
	return a.at(l.ref, at+k, n), encOf(m), a.expire(l.ref, m), string(a.at(l.ref, at, k)) == string(key)
}

// Key returns the key of the entry at l. The result aliases the arena.
func (f *Front) Key(l *Loc) []byte { return f.arena.key(l.ref) }

// Dirty reports whether the entry at l has changed since it was last checkpointed.
func (f *Front) Dirty(l *Loc) bool { return tagOf(f.arena.meta(l.ref)) != Clean }

// Touch sets the entry's recency word to clock. Throughout this package, a parameter named clock is a recency word.
// The shared lock is sufficient.
func (f *Front) Touch(l *Loc, clock uint32) {
	if r := f.arena.recency(l.ref); atomic.LoadUint32(r) != clock {
		atomic.StoreUint32(r, clock)
	}
}

// Recency returns the recency word of the entry at l.
func (f *Front) Recency(l *Loc) uint32 { return atomic.LoadUint32(f.arena.recency(l.ref)) }

// Put sets the key's contents and marks the entry dirty. it.Value may alias the entry's own bytes. If the key has no
// entry, the caller must have verified that it is absent from the store.
func (f *Front) Put(l *Loc, it Item, clock uint32) error {
	delta := Unstored
	if l.cell >= 0 {
		delta = f.deltaAfterChange(f.arena.meta(l.ref))
	}
	return f.put(l, it, delta, clock)
}

// deltaAfterChange returns the Delta of an entry with meta word m, after its value has been changed or deleted.
func (f *Front) deltaAfterChange(m uint32) Delta {
	knownAbsent := tagOf(m) == Clean && blockType(m) == blockTombstone
	if knownAbsent || tagOf(m) == f.cur && deltaOf(m) == Unstored {
		return Unstored
	}
	return AnyDelta
}

// SetExpire changes the expiry time of the live entry at l. If onlyTTL is set and the store has the value, the entry gets the
// Delta OnlyTTL.
func (f *Front) SetExpire(l *Loc, at int64, onlyTTL bool) error {
	m := f.arena.meta(l.ref)
	delta := f.deltaAfterChange(m)
	if onlyTTL && (tagOf(m) == Clean || deltaOf(m) == OnlyTTL) {
		delta = OnlyTTL
	}
	it := f.arena.item(l.ref)
	it.Expire = at
	return f.put(l, it, delta, f.Recency(l))
}

// put is Put with a given Delta.
func (f *Front) put(l *Loc, it Item, delta Delta, clock uint32) error {
	f.noteChange(l)
	if l.slot == nil {
		l.slot = l.Space.slotFor(l.Slot)
	}
	if l.cell < 0 {
		return f.add(l, it, f.cur, delta, clock)
	}
	old, due := f.arena.meta(l.ref), it.Due()
	l.countLive(blockType(old) == blockEntry, old&expireBit != 0, -1)
	l.countLive(!it.Tombstone, it.Expire != 0, 1)
	l.countFields(f.arena.timedFields(l.ref, old), it.timedFields())
	n, long := blockBytes(len(l.Key), len(it.Value), it.Expire)
	size := f.arena.blockLen(l.ref)
	f.countTombstone(blockType(old) == blockTombstone, size, -1)
	f.countTombstone(it.Tombstone, n, 1)
	f.grow(l.Space, l.Space.liveBytes(it.Tombstone, n, long)-l.Space.liveBytes(blockType(old) == blockTombstone, size, old&longBit != 0))
	f.supersede(l, old, due)
	if !f.neededByWalk(l, old) && blockSize(size) == blockSize(n) && long == (old&longBit != 0) && (it.Expire != 0) == (old&expireBit != 0) {
		f.setTag(l.ref, old, size, Clean)
		f.arena.write(l.ref, l.Key, it, len(it.Value), f.cur, delta, clock)
		f.count(n, f.cur, 1)
		f.markDirty(l.seg, l.Hash)
		f.noteDeadline(l.seg, due)
		return nil
	}
	r, err := f.arena.alloc(n)
	if err != nil {
		return err
	}
	f.arena.write(r, l.Key, it, len(it.Value), f.cur, delta, clock)
	f.swap(l, old, size, r, n)
	f.noteDeadline(l.seg, due)
	return nil
}

// swap replaces the entry at l, which has meta word old and length size, with the dirty block r of n bytes. The old
// block is released, or saved for a walk.
func (f *Front) swap(l *Loc, old uint32, size int, r Ref, n int) {
	f.count(size, tagOf(old), -1)
	f.count(n, f.cur, 1)
	f.releaseOrSave(l, old, true)
	f.setCell(l, r)
	f.markDirty(l.seg, l.Hash)
}

func (f *Front) setCell(l *Loc, r Ref) {
	f.pins.checkUnprotected(l.Slot)
	f.moves++
	cells := f.cells(&f.segments[l.seg])
	cells[l.cell] = makeCell(cellFP(cells[l.cell]), r)
	l.ref = r
}

// add inserts an entry for a key that has none.
func (f *Front) add(l *Loc, it Item, tag Tag, delta Delta, clock uint32) error {
	f.pins.checkUnprotected(l.Slot)
	f.saveAbsence(l, tag)
	n, long := blockBytes(len(l.Key), len(it.Value), it.Expire)
	r, err := f.arena.alloc(n)
	if err != nil {
		return err
	}
	f.arena.write(r, l.Key, it, len(it.Value), tag, delta, clock)
	if l.seg < 0 {
		l.seg = f.firstSegment(l.Space, l.Slot, l.Hash)
	}
	if err := f.insert(l.seg, l.Hash, r); err != nil {
		f.arena.release(r)
		return err
	}
	f.entries++
	f.count(n, tag, 1)
	f.countTombstone(it.Tombstone, n, 1)
	si := f.segmentOf(l.Space, l.slot, l.Hash)
	if tag == Clean {
		seg := &f.segments[si]
		seg.allDirty &^= partOf(seg.fingerprint(l.Hash))
		return nil
	}
	f.markDirty(si, l.Hash)
	f.noteDeadline(si, it.Due())
	l.countLive(!it.Tombstone, it.Expire != 0, 1)
	l.countFields(false, it.timedFields())
	f.grow(l.Space, l.Space.liveBytes(it.Tombstone, n, long))
	return nil
}

// firstSegment creates a segment for a hash that no segment covers. It spans the whole slot or, in a node namespace,
// the collection's range.
func (f *Front) firstSegment(sp *Space, slotNo uint16, hash uint64) int32 {
	x := segment{bits: keyHashBits, slot: slotNo, space: sp.index}
	if sp.nodes {
		x.bits, x.lo = value.NodeBits, hash>>value.NodeBits<<value.NodeBits
	}
	si := f.newSegment(x)
	sp.addSegment(f, slotNo, si)
	return si
}

// countLive adds d, which is 1 or -1, to the counts of live keys and, if timed is set, of keys with a TTL. It does
// nothing unless live is set.
func (l *Loc) countLive(live, timed bool, d int32) {
	if !live {
		return
	}
	l.Space.change(l.Slot, l.slot, d)
	if timed {
		l.Space.timed += int64(d)
	}
}

// countFields updates the TimedFields count, given whether the entry had field deadlines before a change and has them
// after it.
func (l *Loc) countFields(was, is bool) {
	switch {
	case was == is:
	case is:
		l.Space.fields++
	default:
		l.Space.fields--
	}
}

// Reserve presizes a nearly empty slot for n entries, so that inserting them does not grow or split its tables
// repeatedly.
func (f *Front) Reserve(sp *Space, slotNo uint16, n int) error {
	f.pins.checkUnprotected(slotNo)
	s := sp.slotFor(slotNo)
	if s.seg < -1 || n == 0 || sp.nodes {
		return nil
	}
	var old segment
	if s.seg >= 0 {
		if old = f.segments[s.seg]; int(old.n) > n/2 {
			return nil
		}
	}
	bits := uint8(keyHashBits) // of a segment's range: hashes are spread evenly
	for ; n > room(maxHomes)*7/8; n = n/2 + n%2 {
		bits--
	}
	homes := homesFor(n + n/8)
	var list []segment
	for lo := uint64(0); lo < 1<<keyHashBits; lo += 1 << bits {
		t, err := f.newTable(0, homes)
		if err != nil { // nothing has been modified yet
			for _, x := range list {
				f.arena.release(x.table)
			}
			return err
		}
		list = append(list, segment{table: t, lo: lo, homes: homes, bits: bits, dirty: old.dirty.spread(), slot: slotNo, space: sp.index, due: old.due})
	}
	refs := f.refs(&old)
	if s.seg >= 0 {
		f.removeSegment(sp, s, s.seg)
	}
	f.releaseTable(old.table)
	for _, x := range list {
		si := f.newSegment(x)
		f.setTableOwner(x.table, si)
		sp.addSegment(f, slotNo, si)
	}
	return f.insertAll(sp, s, refs)
}

// Fill caches the result of a store lookup for a key without an entry: a clean entry, or a clean tombstone if the key
// is absent. The caller must have verified that the result is not stale (see Space.Epoch). If the key has a head, the
// entry gets the head's expiry time, and is dirty.
func (f *Front) Fill(l *Loc, it Item, clock uint32) error {
	if l.head {
		return f.fillHead(l, it)
	}
	if l.slot == nil {
		l.slot = l.Space.slotFor(l.Slot)
	}
	if it.Tombstone {
		f.noteWastedLookup(l)
	}
	return f.add(l, it, Clean, AnyDelta, clock)
}

// Remove deletes a live key. It leaves a dirty tombstone if the store may have the key, and otherwise drops the
// entry.
func (f *Front) Remove(l *Loc, clock uint32) error {
	f.noteChange(l)
	if l.slot.stored == 0 && !f.checkpointing() {
		m := f.arena.meta(l.ref)
		l.countLive(true, m&expireBit != 0, -1)
		l.countFields(f.arena.timedFields(l.ref, m), false)
		f.grow(l.Space, -l.Space.liveBytes(false, f.arena.blockLen(l.ref), m&longBit != 0))
		f.dropEntry(l)
		return nil
	}
	l.Space.filters[l.Slot/pageSlots].changes++
	return f.Put(l, Item{Tombstone: true}, clock)
}

// RemoveStored deletes a live key without a TTL that is in the store but has no entry in the front. The caller
// reports its size with NoteRemoved.
func (f *Front) RemoveStored(l *Loc, clock uint32) error {
	f.noteChange(l)
	if err := f.add(l, Item{Tombstone: true}, f.cur, AnyDelta, clock); err != nil {
		return err
	}
	l.countLive(true, false, -1)
	return nil
}

// dropEntry removes the entry at l from the front.
func (f *Front) dropEntry(l *Loc) {
	f.pins.checkUnprotected(l.Slot)
	old := f.arena.meta(l.ref)
	size := f.arena.blockLen(l.ref)
	f.count(size, tagOf(old), -1)
	f.countTombstone(blockType(old) == blockTombstone, size, -1)
	f.entries--
	f.releaseOrSave(l, old, false)
	f.removeCell(l.seg, int(l.cell))
	l.slot.epoch++
	l.cell, l.ref = -1, 0
}

// Grow resizes the string at l to n bytes, in place where its block allows, and returns its bytes, dirty and
// writable. New bytes are zero.
func (f *Front) Grow(l *Loc, n int, enc value.Encoding, clock uint32) ([]byte, error) {
	f.noteChange(l)
	old := f.arena.meta(l.ref)
	at, k, have := f.arena.layout(l.ref, old)
	f.supersede(l, old, 0) // the caller may change the deadlines of fields
	if encOf(old) == enc && (n == have || fitsBlock(old, at, k, have, n)) && !f.neededByWalk(l, old) {
		f.makeDirty(l, old, clock)
		out := f.arena.at(l.ref, at+k, n)
		if n != have {
			f.grow(l.Space, int64(n-have))
			l.countFields(value.HasDeadlines(kindOf(old), enc, have), value.HasDeadlines(kindOf(old), enc, n))
			f.arena.setValueLen(l.ref, n)
			clear(out[min(have, n):])
		}
		return out, nil
	}
	it := f.arena.item(l.ref)
	need, long := blockBytes(len(l.Key), n, it.Expire)
	size := f.arena.blockLen(l.ref)
	f.grow(l.Space, l.Space.liveBytes(false, need, long)-l.Space.liveBytes(false, size, old&longBit != 0))
	inPlace := !f.neededByWalk(l, old) && long == (old&longBit != 0)
	if inPlace && blockSize(size) != blockSize(need) {
		inPlace = f.arena.resizeLarge(l.ref, need)
	}
	l.countFields(it.timedFields(), value.HasDeadlines(it.Kind, enc, n))
	due := it.Due()
	it.Enc = enc
	v := it.Value
	it.Value = nil
	if inPlace {
		f.setTag(l.ref, old, size, Clean)
		f.arena.write(l.ref, l.Key, it, n, f.cur, f.deltaAfterChange(old), clock)
		f.count(need, f.cur, 1)
		f.markDirty(l.seg, l.Hash)
	} else {
		r, err := f.arena.alloc(need)
		if err != nil {
			return nil, err
		}
		f.arena.write(r, l.Key, it, n, f.cur, f.deltaAfterChange(old), clock)
		copy(f.arena.item(r).Value, v)
		f.swap(l, old, size, r, need)
	}
	f.noteDeadline(l.seg, due)
	out := f.arena.item(l.ref).Value
	if n > have {
		clear(out[have:])
	}
	return out, nil
}

// makeDirty gives the entry at l, whose meta word is m, the current dirty tag, and sets its recency word. No walk may
// need the entry.
func (f *Front) makeDirty(l *Loc, m uint32, clock uint32) {
	if delta := f.deltaAfterChange(m); delta != deltaOf(m) {
		m = withDelta(m, delta)
		f.arena.setMeta(l.ref, m)
	}
	if tagOf(m) != f.cur {
		f.setTag(l.ref, m, f.arena.blockLen(l.ref), f.cur)
		f.markDirty(l.seg, l.Hash)
		f.noteDeadline(l.seg, f.arena.due(l.ref, m))
	}
	f.Touch(l, clock)
}

// count adds (sign 1) or subtracts (sign -1) an entry in the dirty totals of tag t. It does nothing for Clean.
func (f *Front) count(bytes int, t Tag, sign int64) {
	if t != Clean {
		f.dirtyBytes[t] += sign * int64(blockSize(bytes))
		f.dirtyKeys[t] += sign
		if invariants.Enabled {
			invariants.Check(f.dirtyKeys[t] >= 0 && (f.dirtyKeys[t] == 0) == (f.dirtyBytes[t] == 0), "the dirty bytes disagree with the dirty keys")
		}
	}
}

// setTag changes the tag of the entry at r, which has meta word m and length size, and updates the dirty totals.
func (f *Front) setTag(r Ref, m uint32, size int, t Tag) {
	f.count(size, tagOf(m), -1)
	f.count(size, t, 1)
	if t == Clean {
		m = withDelta(m, AnyDelta)
	}
	f.arena.setMeta(r, withTag(m, t))
}

// markDirty records that a segment has an entry with this hash and the current dirty tag.
func (f *Front) markDirty(si int32, hash uint64) {
	seg := &f.segments[si]
	seg.dirty[f.cur-1] |= partOf(seg.fingerprint(hash))
}
