package command

import (
	"iter"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// joinsForScript reports whether a long string has to be joined even though the command needs only parts of it. Scripts in entries below boundedValues
// are charged for that, and the charge decides where they stop.
func joinsForScript(tx *keyspace.Tx) bool { return tx.Level() < boundedValues && tx.Called() }

// textOf returns the string of an entry for a command that goes through a range of it. ok is false where the error has been answered.
func textOf(tx *keyspace.Tx, key []byte, e keyspace.Entry, found bool, w reply.Writer) (t text, ok bool) {
	t = text{tx: tx, kind: value.String, key: key, found: found}
	switch {
	case found && e.Kind != value.String:
		w.Error(reply.WrongType)
		return t, false
	case e.Long() && !joinsForScript(tx):
		t.long = tx.LongString(tx.DB(), key)
	default:
		t.whole = tx.Whole(tx.DB(), key, e)
	}
	return t, true
}

// lookupToScan is lookupString for a command that goes through a range of the string.
func lookupToScan(tx *keyspace.Tx, key []byte, w reply.Writer) (t text, ok bool) {
	e, found := tx.Get(tx.DB(), key)
	return textOf(tx, key, e, found, w)
}

// maxShortString is more than the length of any number, rate limiter or HyperLogLog.
const maxShortString = 64 << 10

// lookupShortString is lookupString for a command whose values are short. Of a long string it returns only the beginning, which is long enough to be invalid.
func lookupShortString(tx *keyspace.Tx, key []byte, w reply.Writer) (e keyspace.Entry, found, ok bool) {
	e, found = tx.Get(tx.DB(), key)
	if e.Long() && e.Kind == value.String && tx.Level() >= boundedValues {
		s := tx.LongString(tx.DB(), key)
		e.Value = s.AppendTo(nil, 0, min(s.Len(), maxShortString))
		return e, true, true
	}
	return wholeString(tx, key, e, found, w)
}

// bitPart is a part of a string, and the range of bits in it that a command looks at.
type bitPart struct {
	bytes       []byte
	first, last uint64 // within bytes
	offset      uint64 // of bytes in the string, in bits
}

// bitParts returns the parts that have the bits from first to last.
func (t *text) bitParts(first, last uint64) iter.Seq[bitPart] {
	tx, whole, long := t.tx, t.whole, t.long // t stays on the stack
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

// countBits returns the number of ones among the bits from first to last.
func (t *text) countBits(first, last uint64) int64 {
	if t.long == nil {
		return value.CountBits(t.whole, first, last)
	}
	n := int64(0)
	for p := range t.bitParts(first, last) {
		n += value.CountBits(p.bytes, p.first, p.last)
	}
	return n
}

// findBit returns the first bit from first to last that is one (on) or zero, or -1.
func (t *text) findBit(on bool, first, last uint64) int64 {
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

// piece returns the bytes from an offset on that is a multiple of collection.PieceSize, as far as one piece goes. Zeros at the end may be missing.
// The caller has called size.
func (t *text) piece(at int) []byte {
	if t.long == nil {
		return t.whole[min(at, len(t.whole)):min(at+collection.PieceSize, len(t.whole))]
	}
	_, piece := t.long.Piece(at)
	return piece
}
