package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// hRandField answers with one field, with a number of distinct ones, or, where the number is negative, with as many that
// may repeat.
func hRandField(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) == 2 {
		h, ok := openHash(tx, args[1], w)
		switch {
		case !ok:
		case h.Len() == 0:
			w.Null()
		default:
			d := newFieldDraw(tx, h)
			field, _ := d.next()
			w.Bulk(field)
		}
		return
	}
	count, ok := drawsArg(w, args[2])
	if !ok {
		return
	}
	withValues := len(args) == 4 && isWord(args[3], "WITHVALUES")
	if len(args) > 3 && !withValues {
		w.Error(reply.Syntax)
		return
	}
	if withValues && (count < -math.MaxInt64/2 || count > math.MaxInt64/2) {
		w.Error(drawsOutOfRange)
		return
	}
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	if count < -mostRepeats && h.Len() > 0 {
		w.Error(drawsOutOfRange)
		return
	}
	replyDrawnFields(tx, h, int(count), withValues, w)
}

// replyDrawnFields answers with count fields, or -count that may repeat.
func replyDrawnFields(tx *keyspace.Tx, h *collection.Hash, count int, withValues bool, w reply.Writer) {
	n := min(max(count, -count), h.Len())
	if count < 0 && n > 0 {
		n = -count
	}
	if withValues {
		w.Pairs(n)
	} else {
		w.Array(n)
	}
	each := func(field, val []byte) {
		if withValues {
			w.Pair()
		}
		w.Bulk(field)
		if withValues {
			w.Bulk(val)
		}
	}
	d := newFieldDraw(tx, h)
	switch {
	case n == 0:
	case count < 0:
		for ; n > 0; n-- {
			each(d.next())
		}
	case n == d.live:
		for field, val := range h.All() {
			each(field, val)
		}
	case d.live < d.span && n <= d.live/4:
		d.distinct(n, each)
	default:
		at := h.Places()
		sample(tx, n, d.live, func(place int) { each(at(place)) })
	}
}

// fieldDraw draws fields of a hash. Where some have ended, and were not removed yet, it does not look for all of them: it draws from all
// places, and once more if the field there has ended. With few fields left, that may be in vain again and again. Then it does look.
type fieldDraw struct {
	tx         *keyspace.Tx
	h          *collection.Hash
	live, span int                             // how many fields there are, and with those that have ended
	at         func(i int) (field, val []byte) // the fields alone by their places; nil: not looked for
}

// mostVain is how often a place is drawn in vain for one field.
const mostVain = 32

func newFieldDraw(tx *keyspace.Tx, h *collection.Hash) fieldDraw {
	return fieldDraw{tx: tx, h: h, live: h.Len(), span: h.Span()}
}

// next draws a field, which may have come before.
func (d *fieldDraw) next() (field, val []byte) {
	for i := 0; d.at == nil && i < mostVain; i++ {
		if field, val, ok := d.h.At(draw(d.tx, d.span)); ok {
			return field, val
		}
	}
	if d.at == nil {
		d.at = d.h.Places()
	}
	return d.at(draw(d.tx, d.live))
}

// distinct draws n fields, none twice: at most a quarter of them, so that few come again. There is an end to it since a trial may find one and
// the same place, what is cold.
func (d *fieldDraw) distinct(n int, take func(field, val []byte)) {
	taken := d.tx.Scratch().Set(n)
	for i, left := 0, n; left > 0 && i < mostVain*n; i++ {
		if field, val := d.next(); taken.Add(field) {
			take(field, val)
			left--
		}
	}
}

// drawsArg reads how many elements are to be drawn; where it is no number that can be negated, it answers the error and
// returns false.
func drawsArg(w reply.Writer, arg []byte) (count int64, ok bool) {
	if count, ok = intArg(w, arg); ok && count == math.MinInt64 {
		w.Error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
		return 0, false
	}
	return count, ok
}

const drawsOutOfRange = "ERR value is out of range"
