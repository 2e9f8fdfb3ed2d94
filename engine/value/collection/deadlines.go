package collection

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Deadlines of hash fields.
//
// A field's deadline is stored in its element, between the field and the value, as 6 bytes of little-endian Unix
// milliseconds. Its presence is signaled by the uvarint of the field's length, which then has a redundant last byte of
// zero. So a field without a deadline needs no extra byte, and the first deadline in a hash of ten million fields does
// not rewrite the hash.
//
// A small hash with deadlines has the encoding Timed, and stores the earliest deadline before its chunk. A large one
// stores it in its root, and has a second tree, which orders the fields with deadlines like the members of a sorted
// set. Both revert to their plain form once no field has a deadline.
//
// An expired field is stored until Expire removes it, but is invisible: all other methods check deadlines against the
// home's clock. The deadline tree gives the number of expired fields, so Len does not have to visit them.

const (
	deadlineSize = 6
	// LastDeadline is the greatest deadline that a client may set, in Unix milliseconds. It is Redis's limit. The
	// format has room for four times as much.
	LastDeadline = 1<<46 - 1

	deadlineTree = 1

	// If more than one field in expiredScanRatio has expired, iterating over all fields is cheaper than searching for
	// each expired one.
	expiredScanRatio = 64
)

// appendTimedPair is like appendPair with a deadline, or 0 for none.
func appendTimedPair(b, key, val []byte, at int64) []byte {
	if at == 0 {
		return appendPair(b, key, val)
	}
	b = binary.AppendUvarint(b, uint64(len(key)))
	b[len(b)-1] |= 0x80
	b = append(append(b, 0), key...)
	b = binary.LittleEndian.AppendUint32(b, uint32(at))
	b = binary.LittleEndian.AppendUint16(b, uint16(at>>32))
	return append(b, val...)
}

// openPair decodes a pair. at is 0 if the pair has no deadline.
func openPair(e []byte) (key, val []byte, at int64) {
	n, k := binary.Uvarint(e)
	if k <= 0 || n > uint64(len(e)-k) {
		return nil, nil, 0 // unreachable unless the element is damaged
	}
	key, val = e[k:k+int(n):k+int(n)], e[k+int(n):]
	if k == 1 || e[k-1] != 0 || len(val) < deadlineSize {
		return key, val, 0
	}
	at = int64(binary.LittleEndian.Uint32(val)) | int64(binary.LittleEndian.Uint16(val[4:]))<<32
	return key, val[deadlineSize:], at
}

// deadlineOf returns the deadline of a pair, or 0 if it has none.
func deadlineOf(e []byte) int64 {
	if len(e) > 0 && e[0] < 0x80 {
		return 0
	}
	_, _, at := openPair(e)
	return at
}

// checkTimed is CheckRoot for a small hash or set with deadlines.
func checkTimed(b []byte, kind value.Kind) error {
	if kind != value.Hash && kind != value.Set || len(b) < value.DeadlineSize {
		return fmt.Errorf("%w: invalid %s entry with deadlines (%d bytes)", errChunk, kind, len(b))
	}
	return chunk(b[value.DeadlineSize:]).check()
}

// timed reports whether any field may have a deadline. The entry must be loaded.
func (h *Hash) timed(large bool) bool { return h.enc == value.Timed || large && h.root.due != 0 }

// anyExpired reports whether any stored field has expired. The entry must be loaded.
func (h *Hash) anyExpired(large bool) bool { return h.timed(large) && h.home.Now() > h.root.due }

// expired reports whether e is an expired field.
func (h *Hash) expired(e []byte) bool {
	return len(e) > 0 && e[0] >= 0x80 && h.home.Over(h.homeTime(deadlineOf(e)))
}

// countExpired returns the number of expired fields, given the results of load.
func (h *Hash) countExpired(small chunk, large bool) (n int) {
	if !h.anyExpired(large) {
		return 0
	}
	if !large {
		for i := range small.count() {
			if h.expired(small.elem(i)) {
				n++
			}
		}
		return n
	}
	t := h.deadlines()
	pos, _ := t.seek(&searchKey{uint64(h.storedTime(h.home.Now())), nil})
	if !pos.ok {
		return 0
	}
	if n = t.rank(&pos); n > 0 {
		last := t.seekIndex(n - 1)
		if e := last.elem(); e != nil {
			h.home.Over(h.scheduledAt(e))
		}
	}
	return n
}

// expiredIndexes returns the indexes of the expired fields, in ascending order.
func (h *Hash) expiredIndexes() (indexes []int) {
	small, large := h.load()
	if !h.anyExpired(large) {
		return nil
	}
	if !large || h.countExpired(small, large) > h.root.count/expiredScanRatio {
		i := 0
		h.each(func(e []byte) bool {
			if h.expired(e) {
				indexes = append(indexes, i)
			}
			i++
			return true
		})
		return indexes
	}
	t, d := h.tree(), h.deadlines()
	d.walk(d.seekIndex(0), 1, func(e []byte) bool {
		if !h.home.Over(h.scheduledAt(e)) {
			return false
		}
		q := h.hashKey(scored.keyOf(e))
		pos, found := t.seek(&q)
		if found {
			indexes = append(indexes, t.rank(&pos))
		}
		return pos.ok
	})
	slices.Sort(indexes)
	return indexes
}

// FirstDeadline returns the earliest deadline of an unexpired field in Unix milliseconds, or 0 if there is none.
func (h *Hash) FirstDeadline() (first int64) {
	small, large := h.load()
	switch {
	case !h.timed(large):
		return 0
	case !h.anyExpired(large):
		return h.root.due
	case large:
		t := h.deadlines()
		pos := t.seekIndex(h.countExpired(small, large))
		if e := pos.elem(); e != nil {
			first = h.scheduledAt(e)
		}
		return first
	}
	return earliest(small, h.home.Now())
}

// earliest returns the earliest deadline in a small hash that is not before from, or 0 if there is none.
func earliest(small chunk, from int64) (first int64) {
	for i := range small.count() {
		if at := deadlineOf(small.elem(i)); at >= from && at != 0 && (first == 0 || at < first) {
			first = at
		}
	}
	return first
}

// Fields is like All, but includes the deadlines.
func (h *Hash) Fields() iter.Seq[value.Field] {
	return func(yield func(f value.Field) bool) {
		h.each(func(e []byte) bool {
			name, val, at := openPair(e)
			at = h.homeTime(at)
			return h.home.Over(at) || yield(value.Field{Name: name, Value: val, Deadline: at})
		})
	}
}

// Deadline returns a field's deadline in Unix milliseconds, or 0 if it has none. ok is false if the field does not
// exist.
func (h *Hash) Deadline(field []byte) (at int64, ok bool) {
	e, ok := h.get(field)
	if !ok || h.expired(e) {
		return 0, false
	}
	return h.homeTime(deadlineOf(e)), true
}

// SetDeadline sets the deadline of an existing field to at, from 1 to LastDeadline, or removes it if at is 0.
func (h *Hash) SetDeadline(field []byte, at int64) {
	e, ok := h.get(field)
	if !ok || h.expired(e) {
		return
	}
	at = h.storedTime(at)
	if _, val, old := openPair(e); old != at {
		h.elem = appendTimedPair(h.elem[:0], field, val, at)
		h.putTimed(field, old, at, max(len(field), len(val)))
	}
}

// Update is like Set, but keeps the field's deadline.
func (h *Hash) Update(field, val []byte) (added bool) {
	if _, large := h.load(); h.timed(large) {
		at, _ := h.Deadline(field)
		return h.SetUntil(field, val, at)
	}
	return h.Set(field, val)
}

// SetUntil is like Set, and gives the field a deadline like SetDeadline.
func (h *Hash) SetUntil(field, val []byte, at int64) (added bool) {
	e, _ := h.get(field)
	old, expired := deadlineOf(e), h.expired(e)
	at = h.storedTime(at)
	h.elem = appendTimedPair(h.elem[:0], field, val, at)
	return h.putTimed(field, old, at, max(len(field), len(val))) || expired
}

// putTimed stores the element in h.elem, and reports whether it is new. old and at are the field's previous and new
// deadlines; either may be 0.
func (h *Hash) putTimed(field []byte, old, at int64, longest int) (added bool) {
	added = h.put(field, h.elem, longest)
	h.reschedule(field, old, at)
	return added
}

// reschedule updates the earliest deadline and the deadline tree after a field's deadline has changed from old to at.
func (h *Hash) reschedule(field []byte, old, at int64) {
	small, large := h.load()
	if !large {
		first := at
		switch {
		case h.enc != value.Timed:
		case old == h.root.due:
			first = earliest(small, 0)
		case at == 0 || h.root.due < at:
			first = h.root.due
		}
		h.saveSmallDeadline(small, first)
		return
	}
	if old == at {
		return
	}
	if old != 0 {
		if pos, found := h.seekDeadline(old, field); found {
			h.removeDeadlines(&pos, 1)
		}
	}
	if at != 0 {
		h.addDeadline(field, at)
	}
	h.saveLargeDeadline()
}

// saveSmallDeadline stores the earliest deadline of a small hash. If first is 0, it removes the space for the deadline.
func (h *Hash) saveSmallDeadline(small chunk, first int64) {
	n, timed := len(small), h.enc == value.Timed
	if first == 0 && !timed {
		return
	}
	b := h.home.ResizeRoot(value.DeadlineSize+n, value.Timed)
	switch {
	case first == 0:
		move(b, 0, value.DeadlineSize, n)
		h.home.ResizeRoot(n, value.Natural)
		return
	case !timed:
		move(b, value.DeadlineSize, 0, n)
	}
	binary.LittleEndian.PutUint64(b, uint64(first))
	h.home.Due(first)
}

// saveLargeDeadline recomputes the earliest deadline of a large hash, and saves the root.
func (h *Hash) saveLargeDeadline() {
	h.root.due = 0
	if h.root.heights[deadlineTree] > 0 {
		t := h.deadlines()
		pos := t.seekIndex(0)
		h.root.due = h.scheduledAt(pos.elem())
	}
	h.saveRoot()
}

// deadlines returns the deadline tree of a large hash. Its elements have the shape scored, with the deadline as the
// score.
func (h *Hash) deadlines() tree { return tree{core: &h.core, treeID: deadlineTree, shape: scored} }

// appendDeadlineElem appends an element of the deadline tree to b.
func appendDeadlineElem(b []byte, at int64, field []byte) []byte {
	return append(binary.BigEndian.AppendUint64(b, uint64(at)), field...)
}

// seekDeadline returns a field's position in the deadline tree, and whether it is present.
func (h *Hash) seekDeadline(at int64, field []byte) (pos position, found bool) {
	if h.root.heights[deadlineTree] == 0 {
		return pos, false
	}
	t := h.deadlines()
	return t.seek(&searchKey{uint64(at), field})
}

// addDeadline adds a field to the deadline tree, and creates the tree if necessary.
func (h *Hash) addDeadline(field []byte, at int64) {
	t := h.deadlines()
	h.elem = appendDeadlineElem(h.elem[:0], at, field)
	if h.root.heights[deadlineTree] == 0 {
		b := builder{t: t}
		b.add(h.elem)
		b.finish()
		return
	}
	if pos, found := h.seekDeadline(at, field); pos.ok && !found {
		t.insert(&pos, h.elem)
	}
}

// removeDeadlines removes n elements of one leaf from the deadline tree, starting at pos. Removing the last element
// removes the tree.
func (h *Hash) removeDeadlines(pos *position, n int) {
	t := h.deadlines()
	if pos.depth == 0 && n >= pos.chunk.count() {
		h.removeNode(pos.leaf, 1+len(pos.chunk))
		h.root.heights[deadlineTree], h.root.roots[deadlineTree] = 0, 0
		return
	}
	t.remove(pos, n)
}

// timedFields returns the number of fields of a large hash that have deadlines.
func (h *Hash) timedFields() int {
	if h.root.heights[deadlineTree] == 0 {
		return 0
	}
	t, id := h.deadlines(), h.root.roots[deadlineTree]
	if h.root.heights[deadlineTree] == 1 {
		return t.leafOf(id).count()
	}
	if p := t.pageOf(id); p != nil {
		return p.before(p.children())
	}
	return 0
}

// Over reports whether all fields have expired, in which case the key no longer exists.
func (h *Hash) Over() bool {
	small, large := h.load()
	if !h.anyExpired(large) {
		return false
	}
	if large {
		n := h.timedFields()
		if n == 0 || n != h.root.count {
			return false
		}
		t := h.deadlines()
		pos := t.seekIndex(n - 1)
		e := pos.elem()
		return e != nil && h.home.Over(h.scheduledAt(e))
	}
	last := int64(0)
	for i := range small.count() {
		at := deadlineOf(small.elem(i))
		if last = max(last, at); at == 0 || h.home.Now() <= at {
			return false
		}
	}
	return h.home.Over(last)
}

// Expire removes up to about limit expired fields, earliest deadline first, and returns the number removed. It calls
// onRemove, which may be nil, for each. If all fields have expired, it deletes the key without calling onRemove.
func (h *Hash) Expire(limit int, onRemove func(field []byte)) (n int) {
	return h.ExpireWithValues(limit, withoutValue(onRemove))
}

// withoutValue adapts a callback of Expire, which may be nil, to ExpireWithValues.
func withoutValue(onRemove func(field []byte)) func(field, val []byte) {
	if onRemove == nil {
		return nil
	}
	return func(field, _ []byte) { onRemove(field) }
}

// ExpireWithValues is like Expire, but also passes the value of each removed field to onRemove.
func (h *Hash) ExpireWithValues(limit int, onRemove func(field, val []byte)) (n int) {
	small, large := h.load()
	switch {
	case !h.anyExpired(large):
		return 0
	case h.Over():
		n = h.core.Len()
		h.home.Drop()
		return n
	case !large:
		return h.expireSmall(small, onRemove)
	}
	for n < limit {
		fields := h.popExpired(limit - n)
		if len(fields) == 0 {
			break
		}
		for _, field := range fields {
			q := h.hashKey(field)
			t := h.tree()
			if pos, found := t.seek(&q); found {
				if onRemove != nil {
					onRemove(field, valueOf(pos.elem()))
				}
				t.remove(&pos, 1)
				h.root.count--
			}
		}
		n += len(fields)
	}
	h.saveLargeDeadline()
	return n
}

// expireSmall implements Expire for a small hash that has unexpired fields too.
func (h *Hash) expireSmall(small chunk, onRemove func(field, val []byte)) int {
	left := slices.DeleteFunc(small.cloneElements(), func(e []byte) bool {
		expired := h.expired(e)
		if expired && onRemove != nil {
			onRemove(pairs.keyOf(e), valueOf(e))
		}
		return expired
	})
	n := small.count() - len(left)
	small = h.resizeSmall(packedSize(left), h.enc)
	pack(small, left)
	h.saveSmallDeadline(small, earliest(small, 0))
	return n
}

// popExpired removes up to limit expired fields from the first leaf of the deadline tree, and returns them.
func (h *Hash) popExpired(limit int) (fields [][]byte) {
	if h.root.heights[deadlineTree] == 0 {
		return nil
	}
	t := h.deadlines()
	pos := t.seekIndex(0)
	for i := range min(pos.chunk.count(), limit) {
		e := pos.chunk.elem(i)
		if !h.home.Over(h.scheduledAt(e)) {
			break
		}
		fields = append(fields, bytes.Clone(scored.keyOf(e)))
	}
	if len(fields) > 0 {
		h.removeDeadlines(&pos, len(fields))
	}
	return fields
}

// Approach reads the nodes that Expire needs for up to limit expired fields, and returns the number of those fields. It
// modifies nothing.
func (h *Hash) Approach(limit int) (n int) {
	small, large := h.load()
	if !large || limit <= 0 {
		return 0
	}
	if limit = min(limit, h.countExpired(small, large)); limit == 0 {
		return 0
	}
	t, d := h.tree(), h.deadlines()
	for i := 0; i < limit; i += 16 { // lets a trial find all cold leaves at once, instead of one at a time
		d.seekIndex(i)
	}
	d.walk(d.seekIndex(0), 1, func(e []byte) bool {
		q := h.hashKey(scored.keyOf(e))
		t.seek(&q)
		n++
		return n < limit
	})
	return n
}

// buildDeadlines builds the deadline tree of a hash that has just been built from the sorter's elements.
func (g *hashSorter) buildDeadlines() {
	byDeadline := g.h.home.Scratch().Sorted(bytes.Compare)
	for _, e := range g.list.All() {
		if at := deadlineOf(e); at != 0 {
			byDeadline.Add(uint64(at), pairs.keyOf(e))
		}
	}
	if byDeadline.Len() == 0 {
		return
	}
	b := builder{t: tree{core: &g.h.core, treeID: deadlineTree, shape: scored}}
	var e []byte
	first := int64(0)
	for at, field := range byDeadline.All() {
		if b.count == 0 {
			first = int64(at)
		}
		e = appendDeadlineElem(e[:0], int64(at), field)
		b.add(e)
	}
	b.finish()
	g.h.root.due = first
}
