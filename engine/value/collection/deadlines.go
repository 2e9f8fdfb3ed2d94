package collection

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/value"
)

// Deadlines of a hash's fields.
//
// A field's deadline stands in its element, between field and value: 6 bytes, little-endian Unix milliseconds. The field's length says
// that it is there, by one byte more than it needs (the last one is zero then). So a field without a deadline has no byte for it, and a
// hash of ten million fields need not be written anew for the first one.
//
// A small hash with a deadline is Timed, and has the earliest one before its chunk. A large one has a second run, in which the fields
// that have deadlines stand in their order as those of a sorted set do, and the earliest one in its root. Both are as if they had never
// been once no field has a deadline any more.
//
// A field that has ended is there until Expire removes it, and nobody sees it: every method but Expire goes by the home's clock. The second
// run tells how many there are, so that Len need not look at them.

const (
	deadlineSize = 6
	// LastDeadline is the greatest that a client may give to a field, Unix milliseconds: Redis's own bound. There is room for four times that.
	LastDeadline = 1<<46 - 1

	runDeadlines = 1

	// manyEnded: where one field in so many has ended, all fields are looked at in order, rather than each of the ended ones by itself.
	manyEnded = 64
)

// appendTimedPair is appendPair with a deadline.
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

// openPair takes a pair apart; a pair without a deadline has 0 for it.
func openPair(e []byte) (key, val []byte, at int64) {
	n, k := binary.Uvarint(e)
	if k <= 0 || n > uint64(len(e)-k) {
		return nil, nil, 0 // not reached with bytes that this package wrote
	}
	key, val = e[k:k+int(n):k+int(n)], e[k+int(n):]
	if k == 1 || e[k-1] != 0 || len(val) < deadlineSize {
		return key, val, 0
	}
	at = int64(binary.LittleEndian.Uint32(val)) | int64(binary.LittleEndian.Uint16(val[4:]))<<32
	return key, val[deadlineSize:], at
}

func deadlineOf(e []byte) int64 {
	if len(e) > 0 && e[0] < 0x80 {
		return 0
	}
	_, _, at := openPair(e)
	return at
}

// checkTimed says whether b is what the entry of a small hash with deadlines may hold.
func checkTimed(b []byte, kind value.Kind) error {
	if kind != value.Hash && kind != value.Set || len(b) < value.DeadlineSize {
		return fmt.Errorf("%w: %d bytes with deadlines, of a %s", errChunk, len(b), kind)
	}
	return chunk(b[value.DeadlineSize:]).check()
}

// timed says, after a look, whether a field may have a deadline.
func (h *Hash) timed(large bool) bool { return h.enc == value.Timed || large && h.root.due != 0 }

// someEnded says, after a look, whether there are fields that have ended.
func (h *Hash) someEnded(large bool) bool { return h.timed(large) && h.home.Now() > h.root.due }

// ended says whether an element is a field that has ended.
func (h *Hash) ended(e []byte) bool {
	return len(e) > 0 && e[0] >= 0x80 && h.home.Over(deadlineOf(e))
}

// countEnded is, after a look, how many fields have ended.
func (h *Hash) countEnded(small chunk, large bool) (n int) {
	if !h.someEnded(large) {
		return 0
	}
	if !large {
		for i := range small.count() {
			if h.ended(small.elem(i)) {
				n++
			}
		}
		return n
	}
	t := h.deadlines()
	pl, _ := t.seek(&probe{uint64(h.home.Now()), nil})
	if !pl.ok {
		return 0
	}
	if n = t.rank(&pl); n > 0 {
		last := t.seekPlace(n - 1)
		if e := last.elem(); e != nil {
			h.home.Over(int64(scoreOf(e)))
		}
	}
	return n
}

// endedPlaces are the places in order of the fields that have ended.
func (h *Hash) endedPlaces() (places []int) {
	small, large := h.look()
	if !h.someEnded(large) {
		return nil
	}
	if !large || h.countEnded(small, large) > h.root.count/manyEnded {
		i := 0
		h.each(func(e []byte) bool {
			if h.ended(e) {
				places = append(places, i)
			}
			i++
			return true
		})
		return places
	}
	t, d := h.tree(), h.deadlines()
	d.walk(d.seekPlace(0), 1, func(e []byte) bool {
		if !h.home.Over(int64(scoreOf(e))) {
			return false
		}
		q := h.hashProbe(scored.keyOf(e))
		pl, found := t.seek(&q)
		if found {
			places = append(places, t.rank(&pl))
		}
		return pl.ok
	})
	slices.Sort(places)
	return places
}

// FirstDeadline is when a field ends next, Unix milliseconds; 0: none will.
func (h *Hash) FirstDeadline() (first int64) {
	small, large := h.look()
	switch {
	case !h.timed(large):
		return 0
	case !h.someEnded(large):
		return h.root.due
	case large:
		t := h.deadlines()
		pl := t.seekPlace(h.countEnded(small, large))
		if e := pl.elem(); e != nil {
			first = int64(scoreOf(e))
		}
		return first
	}
	return earliest(small, h.home.Now())
}

// earliest is the first deadline from a time on in a small hash; 0: there is none.
func earliest(small chunk, from int64) (first int64) {
	for i := range small.count() {
		if at := deadlineOf(small.elem(i)); at >= from && at != 0 && (first == 0 || at < first) {
			first = at
		}
	}
	return first
}

// Fields are All with their deadlines.
func (h *Hash) Fields() iter.Seq[value.Field] {
	return func(yield func(f value.Field) bool) {
		h.each(func(e []byte) bool {
			name, val, at := openPair(e)
			return h.home.Over(at) || yield(value.Field{Name: name, Value: val, Deadline: at})
		})
	}
}

// Deadline is when a field ends, Unix milliseconds; 0: never. ok is false if there is no such field.
func (h *Hash) Deadline(field []byte) (at int64, ok bool) {
	e, ok := h.get(field)
	if !ok || h.ended(e) {
		return 0, false
	}
	return deadlineOf(e), true
}

// SetDeadline says when a field that is there is to end, from 1 to LastDeadline; 0: never.
func (h *Hash) SetDeadline(field []byte, at int64) {
	e, ok := h.get(field)
	if !ok || h.ended(e) {
		return
	}
	if _, val, old := openPair(e); old != at {
		h.elem = appendTimedPair(h.elem[:0], field, val, at)
		h.putTimed(field, old, at, max(len(field), len(val)))
	}
}

// Update is Set for a field that keeps its deadline.
func (h *Hash) Update(field, val []byte) (added bool) {
	if _, large := h.look(); h.timed(large) {
		at, _ := h.Deadline(field)
		return h.SetUntil(field, val, at)
	}
	return h.Set(field, val)
}

// SetUntil is Set with a deadline, as SetDeadline takes it.
func (h *Hash) SetUntil(field, val []byte, at int64) (added bool) {
	e, _ := h.get(field)
	old, ended := deadlineOf(e), h.ended(e)
	h.elem = appendTimedPair(h.elem[:0], field, val, at)
	return h.putTimed(field, old, at, max(len(field), len(val))) || ended
}

// putTimed stores the element in h.elem, whose deadline is at, where the field had another one or none, or will.
func (h *Hash) putTimed(field []byte, old, at int64, long int) (added bool) {
	added = h.put(field, h.elem, long)
	h.reschedule(field, old, at)
	return added
}

// reschedule brings what is known of deadlines beside the elements up to date, after a field's has become at instead of old.
func (h *Hash) reschedule(field []byte, old, at int64) {
	small, large := h.look()
	if !large {
		first := at
		switch {
		case h.enc != value.Timed:
		case old == h.root.due:
			first = earliest(small, 0)
		case at == 0 || h.root.due < at:
			first = h.root.due
		}
		h.settleSmall(small, first)
		return
	}
	if old == at {
		return
	}
	if old != 0 {
		if pl, found := h.planned(old, field); found {
			h.unplan(&pl, 1)
		}
	}
	if at != 0 {
		h.plan(field, at)
	}
	h.settleLarge()
}

// settleSmall writes the earliest deadline of a small hash. There is a place for it only while there is one.
func (h *Hash) settleSmall(small chunk, first int64) {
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

// settleLarge writes the earliest deadline of a large hash anew, with the rest of the root.
func (h *Hash) settleLarge() {
	h.root.due = 0
	if h.root.heights[runDeadlines] > 0 {
		t := h.deadlines()
		pl := t.seekPlace(0)
		h.root.due = int64(scoreOf(pl.elem()))
	}
	h.saveRoot()
}

// deadlines is the run of the fields of a large hash that have deadlines, in the order of these. Its elements are those of a sorted set,
// with the deadline for a score.
func (h *Hash) deadlines() tree { return tree{core: &h.core, run: runDeadlines, shape: scored} }

func appendPlanned(b []byte, at int64, field []byte) []byte {
	return append(binary.BigEndian.AppendUint64(b, uint64(at)), field...)
}

// planned finds a field's place in the run of deadlines.
func (h *Hash) planned(at int64, field []byte) (pl place, found bool) {
	if h.root.heights[runDeadlines] == 0 {
		return pl, false
	}
	t := h.deadlines()
	return t.seek(&probe{uint64(at), field})
}

// plan enters a field into the run of deadlines, which it may begin.
func (h *Hash) plan(field []byte, at int64) {
	t := h.deadlines()
	h.elem = appendPlanned(h.elem[:0], at, field)
	if h.root.heights[runDeadlines] == 0 {
		b := builder{t: t}
		b.add(h.elem)
		b.finish()
		return
	}
	if pl, found := h.planned(at, field); pl.ok && !found {
		t.insert(&pl, h.elem)
	}
}

// unplan takes n elements of a leaf out of the run of deadlines. The run ends with its last one.
func (h *Hash) unplan(pl *place, n int) {
	t := h.deadlines()
	if pl.depth == 0 && n >= pl.chunk.count() {
		h.removeNode(pl.leaf, 1+len(pl.chunk))
		h.root.heights[runDeadlines], h.root.roots[runDeadlines] = 0, 0
		return
	}
	t.remove(pl, n)
}

// timedFields is how many fields of a large hash have deadlines.
func (h *Hash) timedFields() int {
	if h.root.heights[runDeadlines] == 0 {
		return 0
	}
	t, id := h.deadlines(), h.root.roots[runDeadlines]
	if h.root.heights[runDeadlines] == 1 {
		return t.leafOf(id).count()
	}
	if p := t.pageOf(id); p != nil {
		return p.before(p.children())
	}
	return 0
}

// Over says whether all fields have ended: the key is there no more then.
func (h *Hash) Over() bool {
	small, large := h.look()
	if !h.someEnded(large) {
		return false
	}
	if large {
		n := h.timedFields()
		if n == 0 || n != h.root.count {
			return false
		}
		t := h.deadlines()
		pl := t.seekPlace(n - 1)
		e := pl.elem()
		return e != nil && h.home.Over(int64(scoreOf(e)))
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

// Expire removes fields that have ended, those of the earliest deadlines first and about most of them, and returns how many. With the last
// field the key goes.
func (h *Hash) Expire(most int, gone func(field []byte)) (n int) {
	return h.ExpireWithValues(most, withoutValue(gone))
}

// withoutValue adapts a callback of Expire, which may be nil, to ExpireWithValues.
func withoutValue(gone func(field []byte)) func(field, val []byte) {
	if gone == nil {
		return nil
	}
	return func(field, _ []byte) { gone(field) }
}

// ExpireWithValues is like Expire, but also passes the value of each removed field to gone.
func (h *Hash) ExpireWithValues(most int, gone func(field, val []byte)) (n int) {
	small, large := h.look()
	switch {
	case !h.someEnded(large):
		return 0
	case h.Over():
		n = h.core.Len()
		h.home.Drop()
		return n
	case !large:
		return h.expireSmall(small, gone)
	}
	for n < most {
		fields := h.takeEnded(most - n)
		if len(fields) == 0 {
			break
		}
		for _, field := range fields {
			q := h.hashProbe(field)
			t := h.tree()
			if pl, found := t.seek(&q); found {
				if gone != nil {
					gone(field, valueOf(pl.elem()))
				}
				t.remove(&pl, 1)
				h.root.count--
			}
		}
		n += len(fields)
	}
	h.settleLarge()
	return n
}

// expireSmall is Expire for a small hash, some of whose fields stay.
func (h *Hash) expireSmall(small chunk, gone func(field, val []byte)) int {
	left := slices.DeleteFunc(small.copies(), func(e []byte) bool {
		ended := h.ended(e)
		if ended && gone != nil {
			gone(pairs.keyOf(e), valueOf(e))
		}
		return ended
	})
	n := small.count() - len(left)
	small = h.resizeSmall(packedSize(left), h.enc)
	pack(small, left)
	h.settleSmall(small, earliest(small, 0))
	return n
}

// takeEnded takes up to most fields that have ended out of the first leaf of the run of deadlines.
func (h *Hash) takeEnded(most int) (fields [][]byte) {
	if h.root.heights[runDeadlines] == 0 {
		return nil
	}
	t := h.deadlines()
	pl := t.seekPlace(0)
	for i := range min(pl.chunk.count(), most) {
		e := pl.chunk.elem(i)
		if !h.home.Over(int64(scoreOf(e))) {
			break
		}
		fields = append(fields, bytes.Clone(scored.keyOf(e)))
	}
	if len(fields) > 0 {
		h.unplan(&pl, len(fields))
	}
	return fields
}

// Approach looks at the nodes that Expire needs for up to most fields that have ended, and returns for how many. It changes nothing.
func (h *Hash) Approach(most int) (n int) {
	small, large := h.look()
	if !large || most <= 0 {
		return 0
	}
	if most = min(most, h.countEnded(small, large)); most == 0 {
		return 0
	}
	t, d := h.tree(), h.deadlines()
	for i := 0; i < most; i += 16 { // or a trial would miss one leaf at a time
		d.seekPlace(i)
	}
	d.walk(d.seekPlace(0), 1, func(e []byte) bool {
		q := h.hashProbe(scored.keyOf(e))
		t.seek(&q)
		n++
		return n < most
	})
	return n
}

// buildDeadlines makes the run of deadlines for the elements of a hash that has just been built.
func (g *gathered) buildDeadlines() {
	planned := g.h.scratch().Sorted(bytes.Compare)
	for _, e := range g.list.All() {
		if at := deadlineOf(e); at != 0 {
			planned.Add(uint64(at), pairs.keyOf(e))
		}
	}
	if planned.Len() == 0 {
		return
	}
	b := builder{t: tree{core: &g.h.core, run: runDeadlines, shape: scored}}
	var e []byte
	first := int64(0)
	for at, field := range planned.All() {
		if b.count == 0 {
			first = int64(at)
		}
		e = appendPlanned(e[:0], int64(at), field)
		b.add(e)
	}
	b.finish()
	g.h.root.due = first
}
