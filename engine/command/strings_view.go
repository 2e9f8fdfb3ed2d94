package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// stringView gives access to parts of the string at a key, or of another value that is stored as bytes. It does not
// load the whole of a value that is stored in pieces.
type stringView struct {
	tx    *keyspace.Tx
	kind  value.Kind
	key   []byte
	whole []byte             // the value, if it is stored in one piece
	long  *collection.String // the value, if it is stored in pieces
	found bool
}

// lookupStringView returns a view of the string at key, which is empty if the key does not exist. If the key holds
// another type, it writes the error and returns false.
func lookupStringView(tx *keyspace.Tx, key []byte, w reply.Writer) (t stringView, ok bool) {
	return lookupView(tx, key, value.String, w)
}

// lookupView is like lookupStringView, for any type that is stored as bytes.
func lookupView(tx *keyspace.Tx, key []byte, kind value.Kind, w reply.Writer) (t stringView, ok bool) {
	e, found := tx.GetPart(tx.DB(), key)
	switch {
	case found && e.Kind != kind:
		w.Error(reply.WrongType)
		return t, false
	case e.Long():
		return stringView{tx: tx, kind: kind, key: key, long: tx.LongString(tx.DB(), key), found: true}, true
	}
	return stringView{tx: tx, kind: kind, key: key, whole: e.Value, found: found}, true
}

// size returns the length of the value in bytes.
func (t *stringView) size() int {
	if t.long != nil {
		return t.long.Len()
	}
	return len(t.whole)
}

// part returns the byte range [from, to), truncated to the value's length. The result is valid until the next call on
// the transaction.
func (t *stringView) part(from, to int) []byte {
	size := t.size()
	to = min(to, size)
	if from >= to {
		return nil
	}
	if t.long == nil || size <= collection.LargeString { // longer values are charged by their pieces
		t.tx.StriveMore(to - from)
	}
	if t.long != nil {
		return t.long.Part(from, to)
	}
	return t.whole[from:to]
}

// costPerStringWrite is the minimum script cost of a write to a string, which may have to be reallocated.
const costPerStringWrite = 4 << 10

// write copies part to offset, creating the key or zero-padding the value as needed.
func (t *stringView) write(offset int, part []byte) {
	n := max(offset+len(part), t.size())
	if !t.found && t.kind != value.String {
		t.create()
	}
	if t.long == nil && n > collection.LargeString {
		t.long = t.tx.Lengthen(t.tx.DB(), t.key)
	}
	if t.long != nil {
		t.long.Write(offset, part)
		return
	}
	if !t.found {
		t.create()
	}
	t.tx.StriveMore(costPerStringWrite)
	t.tx.StriveToWrite(len(part) + n - len(t.whole))
	t.whole = t.tx.Grow(t.tx.DB(), t.key, n, value.Raw)
	copy(t.whole[offset:], part)
	t.tx.SplitLater(t.tx.DB(), t.key, n)
}

// create stores an empty value at the key.
func (t *stringView) create() {
	t.tx.Put(t.tx.DB(), t.key, keyspace.Entry{Kind: t.kind, Enc: value.Raw})
	t.found = true
}

// sketchStore adapts a stringView to the Store interfaces of filters and sketches.
type sketchStore struct {
	stringView
	buf [128]byte // buffer for short reads from a long value
}

// lookupSketchStore is like lookupView, but returns a sketchStore.
func lookupSketchStore(tx *keyspace.Tx, key []byte, kind value.Kind, w reply.Writer) (*sketchStore, bool) {
	t, ok := lookupView(tx, key, kind, w)
	return &sketchStore{stringView: t}, ok
}

// Size implements bloom.Store and countmin.Store.
func (b *sketchStore) Size() int { return b.size() }

// Part implements bloom.Store and countmin.Store.
func (b *sketchStore) Part(from, to int) []byte {
	if b.long != nil && to-from <= len(b.buf) {
		return b.long.AppendTo(b.buf[:0], from, min(to, b.long.Len()))
	}
	return b.part(from, to)
}

// Write implements bloom.Store and countmin.Store.
func (b *sketchStore) Write(at int, part []byte) { b.write(at, part) }

// reply writes the byte range [from, to) as a bulk string.
func (b *sketchStore) reply(from, to int, w reply.Writer) {
	switch {
	case from == to:
		w.Bulk(nil)
	case b.long != nil && canStream(w):
		replyPieces(b.tx, b.long, from, to, w)
	default:
		w.Bulk(b.Part(from, to))
	}
}
