package command

import (
	"iter"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// mustLoadWhole reports whether a long string must be loaded whole, although the command needs only parts of it. That
// applies to scripts in entries below levelBoundedValues: they were charged for the whole string, and the charge
// determines where they stop.
func mustLoadWhole(tx *keyspace.Tx) bool { return tx.Level() < levelBoundedValues && tx.Called() }

// viewOfEntry returns a view of the string in e, for a command that scans a range of it. If e has another type, it
// writes the error and returns false.
func viewOfEntry(tx *keyspace.Tx, key []byte, e keyspace.Entry, found bool, w reply.Writer) (t stringView, ok bool) {
	t = stringView{tx: tx, kind: value.String, key: key, found: found}
	switch {
	case found && e.Kind != value.String:
		w.Error(reply.WrongType)
		return t, false
	case e.Long() && !mustLoadWhole(tx):
		t.long = tx.LongString(tx.DB(), key)
	default:
		t.whole = tx.Whole(tx.DB(), key, e)
	}
	return t, true
}

// lookupForScan looks up key and calls viewOfEntry.
func lookupForScan(tx *keyspace.Tx, key []byte, w reply.Writer) (t stringView, ok bool) {
	e, found := tx.Get(tx.DB(), key)
	return viewOfEntry(tx, key, e, found, w)
}

// maxShortString exceeds the length of any valid number, rate limiter or HyperLogLog.
const maxShortString = 64 << 10

// lookupShortString is like lookupString, for a command whose valid values are short. For a long string it returns only
// a prefix, which is long enough to be rejected as invalid.
func lookupShortString(tx *keyspace.Tx, key []byte, w reply.Writer) (e keyspace.Entry, found, ok bool) {
	e, found = tx.Get(tx.DB(), key)
	if e.Long() && e.Kind == value.String && tx.Level() >= levelBoundedValues {
		s := tx.LongString(tx.DB(), key)
		e.Value = s.AppendTo(nil, 0, min(s.Len(), maxShortString))
		return e, true, true
	}
	return loadWholeString(tx, key, e, found, w)
}

// bitPart is a contiguous part of a string, with the range of bits in it that a command examines.
type bitPart struct {
	bytes       []byte
	first, last uint64 // inclusive bit offsets within bytes
	offset      uint64 // bit offset of bytes in the string
}

// bitParts iterates over the parts that contain the bits from first to last, inclusive. It stops at a cold piece.
func (t *stringView) bitParts(first, last uint64) iter.Seq[bitPart] {
	tx, whole, long := t.tx, t.whole, t.long // copied so that t does not escape to the heap
	return func(yield func(bitPart) bool) {
		if long == nil {
			yield(bitPart{whole, first, last, 0})
			return
		}
		offset := first &^ 7
		for part := range long.Range(int(first>>3), int(last>>3)+1) {
			end := offset + uint64(len(part))*8
			if tx.Cold() || !yield(bitPart{part, max(first, offset) - offset, min(last, end-1) - offset, offset}) {
				return
			}
			offset = end
		}
	}
}

// countBits returns the number of set bits from first to last, inclusive.
func (t *stringView) countBits(first, last uint64) int64 {
	if t.long == nil {
		return value.CountBits(t.whole, first, last)
	}
	if t.tx.Mode() == keyspace.Detached {
		return countBitsInPlace(t.long, first, last)
	}
	t.tx.WillVisit(int(last-first) / 8 / collection.PieceSize)
	n := int64(0)
	for p := range t.bitParts(first, last) {
		n += value.CountBits(p.bytes, p.first, p.last)
	}
	return n
}

// countBitsInPlace is countBits for a view, out of which bitParts would copy each piece.
func countBitsInPlace(s *collection.String, first, last uint64) (n int64) {
	s.Inspect(int(first>>3), int(last>>3)+1, func(offset int, part []byte) {
		start := uint64(offset) * 8
		n += value.CountBits(part, max(first, start)-start, min(last-start, uint64(len(part))*8-1))
	})
	return n
}

// findBit returns the offset of the first bit from first to last that is set (if on) or clear, or -1.
func (t *stringView) findBit(on bool, first, last uint64) int64 {
	if t.long == nil {
		return value.FindBit(t.whole, on, first, last)
	}
	for p := range t.bitParts(first, last) {
		if at := value.FindBit(p.bytes, on, p.first, p.last); at >= 0 {
			return int64(p.offset) + at
		}
	}
	return -1
}

// piece returns the piece at offset at, which must be a multiple of collection.PieceSize. Trailing zeros may be
// omitted. The caller must have called size.
func (t *stringView) piece(at int) []byte {
	if t.long == nil {
		return t.whole[min(at, len(t.whole)):min(at+collection.PieceSize, len(t.whole))]
	}
	_, piece := t.long.Piece(at)
	return piece
}
