package front

import (
	"math/bits"

	"github.com/larder-db/larder/engine/value"
)

// GroupBits is the number of low bits of the hashes that VisitKeys never separates.
const GroupBits = 22

// KeyQuery selects the keys that VisitKeys reports.
type KeyQuery struct {
	Prefix []byte
	Now    int64                  // keys that have expired before this time are skipped
	Hidden func(slot uint16) bool // may be nil
	// Visit gets a key that is valid until the lock is released. It must not change the front.
	Visit func(key []byte, kind value.Kind, expire int64)
}

// keyBatch is the number of entries whose cache misses VisitKeys overlaps.
const keyBatch = 64

// VisitKeys passes over about maxCount entries of a key namespace, or fewer long keys, from a position up to endSlot at most. It returns their number, and
// the position at which to continue. Unlike Range, it neither hashes nor sorts: tables are in the order of hashes, except within one
// fingerprint. It knows nothing of the store, so the namespace must be AllComplete.
func (f *Front) VisitKeys(sp *Space, from Position, endSlot uint16, maxCount int, q *KeyQuery) (to Position, count int) {
	var refs [keyBatch + maxHomes + maxHomes/16]Ref
	n, bytes := 0, 0
	for to = from; count < maxCount || to.Hash%(1<<GroupBits) != 0; {
		if slot := min(sp.nextUsedSlot(to.Slot), endSlot); slot != to.Slot {
			to.Slot, to.Hash = slot, 0
		}
		if to.Slot == endSlot {
			break
		}
		si := f.segmentOf(sp, sp.slot(to.Slot), to.Hash)
		if si < 0 || q.Hidden != nil && q.Hidden(to.Slot) {
			to.Slot, to.Hash = to.Slot+1, 0
			continue
		}
		seg, before := &f.segments[si], n
		end := seg.lo + 1<<seg.bits
		switch {
		case seg.table == 0:
		case to.Hash == seg.lo && int(seg.n) <= maxCount-count:
			for _, c := range f.cells(seg) { // without a branch on the cell
				refs[n] = cellRef(c)
				n += int((c | -c) >> 63)
			}
		default:
			var part []Ref
			part, end = f.appendPart(refs[:n], sp, seg, to.Hash, maxCount-count)
			n = len(part)
		}
		count += n - before
		if to.Hash = end; end == 1<<keyHashBits {
			to.Slot, to.Hash = to.Slot+1, 0
		}
		if n >= keyBatch {
			if bytes += f.visitRefs(refs[:n], q); bytes >= stepBytes {
				maxCount = 0
			}
			n = 0
		}
	}
	f.visitRefs(refs[:n], q)
	return to, count
}

// appendPart appends the entries of a segment from a hash on. After maxCount of them, it stops at the next boundary between groups.
// It returns the hash at which it has stopped.
func (f *Front) appendPart(refs []Ref, sp *Space, seg *segment, from uint64, maxCount int) (_ []Ref, end uint64) {
	firstFP, last := seg.fingerprint(from), from
	for _, c := range f.cells(seg) {
		fp := cellFP(c)
		if c == 0 || fp < firstFP || fp == firstFP && f.hash(sp, f.arena.key(cellRef(c))) < from {
			continue
		}
		if seg.bits > fpBits {
			lowest := seg.lo + uint64(fp)<<(seg.bits-fpBits)
			if group := lowest >> GroupBits << GroupBits; maxCount <= 0 && group > last {
				return refs, group
			}
			last = max(lowest, from)
		}
		refs = append(refs, cellRef(c))
		maxCount--
	}
	return refs, seg.lo + 1<<seg.bits
}

// visitRefs returns the size of the keys that it has visited.
func (f *Front) visitRefs(refs []Ref, q *KeyQuery) (bytes int) {
	a := f.arena
	var metas [keyBatch + maxHomes + maxHomes/16]uint32
	for i, r := range refs {
		metas[i] = a.meta(r)
	}
	for i, r := range refs {
		m := metas[i]
		at, k, _ := a.layout(r, m)
		if k < len(q.Prefix) || blockType(m) == blockTombstone {
			continue
		}
		key := a.at(r, at, k)
		if len(q.Prefix) > 0 && (key[0] != q.Prefix[0] || string(key[:len(q.Prefix)]) != string(q.Prefix)) {
			continue
		}
		if expire := a.expire(r, m); expire == 0 || q.Now <= expire {
			q.Visit(key, kindOf(m), expire)
			bytes += k
		}
	}
	return bytes
}

// nextUsedSlot returns the first slot at or after n that may have entries, or Slots.
func (sp *Space) nextUsedSlot(n uint16) uint16 {
	for ; n < Slots; n = n/64*64 + 64 {
		if rest := sp.used[n/64] >> (n % 64); rest != 0 {
			return n + uint16(bits.TrailingZeros64(rest))
		}
	}
	return Slots
}

// StepKeys is Step with VisitKeys, for the view of one key namespace. It is possible only where the front has all keys, and none has
// changed since the view began; otherwise ok is false. The view does not notice DropEntries, which the caller must rule out.
func (w *Walk) StepKeys(maxCount int, q *KeyQuery) (count int, more, ok bool) {
	if w.done || w.failed != nil || w.at > 0 || len(w.spaces) != 1 {
		return 0, false, false
	}
	sp, endSlot := w.spaces[0], uint16(Slots)
	if tree := w.versions.tree; tree != nil {
		tree.ascend(versionAt(address{sp.index, w.cursor.Slot, w.cursor.Hash}, 0), func(v version) bool {
			if v.space == sp.index {
				endSlot = v.slot
			}
			return false
		})
	}
	if sp.dead || !sp.AllComplete() || endSlot == w.cursor.Slot {
		return 0, false, false
	}
	if w.cursor, count = w.f.VisitKeys(sp, w.cursor, endSlot, maxCount, q); w.cursor.Slot == Slots {
		w.at++
	}
	return count, w.at == 0, true
}
