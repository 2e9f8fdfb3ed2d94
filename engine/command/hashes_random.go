package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// hRandField implements HRANDFIELD. It replies with one field, with up to count distinct fields or, if count is
// negative, with -count fields that may repeat.
func hRandField(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) == 2 {
		h, ok := openHash(tx, args[1], w)
		switch {
		case !ok:
		case h.Len() == 0:
			w.Null()
		default:
			d := newFieldSampler(tx, h)
			field, _ := d.next()
			w.Bulk(field)
		}
		return
	}
	count, ok := randomCountArg(w, args[2])
	if !ok {
		return
	}
	withValues := len(args) == 4 && isWord(args[3], "WITHVALUES")
	if len(args) > 3 && !withValues {
		w.Error(reply.Syntax)
		return
	}
	if withValues && (count < -math.MaxInt64/2 || count > math.MaxInt64/2) {
		w.Error(errRandomCountRange)
		return
	}
	h, ok := openHash(tx, args[1], w)
	if !ok {
		return
	}
	if count < -maxRandomCount && h.Len() > 0 {
		w.Error(errRandomCountRange)
		return
	}
	replyRandomFields(tx, h, int(count), withValues, w)
}

// replyRandomFields replies with up to count distinct random fields or, if count is negative, with -count fields that
// may repeat.
func replyRandomFields(tx *keyspace.Tx, h *collection.Hash, count int, withValues bool, w reply.Writer) {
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
	d := newFieldSampler(tx, h)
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
		sample(tx, n, d.live, func(index int) { each(at(index)) })
	}
}

// fieldSampler picks random fields of a hash that may contain expired fields that have not been removed yet. It uses
// rejection sampling over all positions, which avoids a scan for the expired fields. If too many attempts fail, it
// falls back to an index of the live fields.
type fieldSampler struct {
	tx         *keyspace.Tx
	h          *collection.Hash
	live, span int                             // number of live fields, and of all fields including expired ones
	liveAt     func(i int) (field, val []byte) // returns the i-th live field; nil until the fallback is needed
}

// maxSampleAttempts limits the number of random attempts for one field.
const maxSampleAttempts = 32

func newFieldSampler(tx *keyspace.Tx, h *collection.Hash) fieldSampler {
	return fieldSampler{tx: tx, h: h, live: h.Len(), span: h.Span()}
}

// next returns a random field. Calls are independent, so fields may repeat.
func (d *fieldSampler) next() (field, val []byte) {
	for i := 0; d.liveAt == nil && i < maxSampleAttempts; i++ {
		if field, val, ok := d.h.At(randomIndex(d.tx, d.span)); ok {
			return field, val
		}
	}
	if d.liveAt == nil {
		d.liveAt = d.h.Places()
	}
	return d.liveAt(randomIndex(d.tx, d.live))
}

// distinct calls take for n distinct random fields. n must be at most a quarter of the fields, so that collisions are
// rare. The number of attempts is bounded, because a trial run on a cold hash may get the same field every time.
func (d *fieldSampler) distinct(n int, take func(field, val []byte)) {
	taken := d.tx.Scratch().Set(n)
	for i, left := 0, n; left > 0 && i < maxSampleAttempts*n; i++ {
		if field, val := d.next(); taken.Add(field) {
			take(field, val)
			left--
		}
	}
}

// randomCountArg parses the count of HRANDFIELD, SRANDMEMBER or ZRANDMEMBER, which must be an integer that can be
// negated. On failure it writes the error and returns false.
func randomCountArg(w reply.Writer, arg []byte) (count int64, ok bool) {
	if count, ok = intArg(w, arg); ok && count == math.MinInt64 {
		w.Error("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807")
		return 0, false
	}
	return count, ok
}

const errRandomCountRange = "ERR value is out of range"
