package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// text is the string under a key, or another value that is bytes, for commands that need a part of it: one that is stored in pieces is not put together.
type text struct {
	tx    *keyspace.Tx
	kind  value.Kind
	key   []byte
	whole []byte             // its bytes
	long  *collection.String // or, where it is stored in pieces, these
	found bool
}

// lookupText is lookupString for a part. ok is false where the key holds another kind: then the error has been answered.
func lookupText(tx *keyspace.Tx, key []byte, w reply.Writer) (t text, ok bool) {
	return lookupBytes(tx, key, value.String, w)
}

// lookupBytes is lookupText for any kind that is bytes.
func lookupBytes(tx *keyspace.Tx, key []byte, kind value.Kind, w reply.Writer) (t text, ok bool) {
	e, found := tx.GetPart(tx.DB(), key)
	switch {
	case found && e.Kind != kind:
		w.Error(reply.WrongType)
		return t, false
	case e.Long():
		return text{tx: tx, kind: kind, key: key, long: tx.LongString(tx.DB(), key), found: true}, true
	}
	return text{tx: tx, kind: kind, key: key, whole: e.Value, found: found}, true
}

// size is the string's length, bytes.
func (t *text) size() int {
	if t.long != nil {
		return t.long.Len()
	}
	return len(t.whole)
}

// part is the bytes from <= i < to, as far as they exist; good until the next call on the transaction.
func (t *text) part(from, to int) []byte {
	to = min(to, t.size())
	if from >= to {
		return nil
	}
	if t.long != nil {
		return t.long.AppendTo(make([]byte, 0, to-from), from, to)
	}
	t.tx.StriveMore(to - from)
	return t.whole[from:to]
}

// effortOfGrowing is what writing to a string costs at least, in bytes that are read. It may have to move.
const effortOfGrowing = 4 << 10

// write puts part at an offset. Bytes that it adds before the offset are zero.
func (t *text) write(offset int, part []byte) {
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
	t.tx.StriveMore(effortOfGrowing)
	t.tx.StriveToWrite(len(part) + n - len(t.whole))
	t.whole = t.tx.Grow(t.tx.DB(), t.key, n, value.Raw)
	copy(t.whole[offset:], part)
}

// create stores an empty value.
func (t *text) create() {
	t.tx.Put(t.tx.DB(), t.key, keyspace.Entry{Kind: t.kind, Enc: value.Raw})
	t.found = true
}

// valueBytes are the bytes of a filter or sketch, which open it.
type valueBytes struct {
	text
	room [128]byte
}

// lookupValue is lookupBytes for a kind that opens its bytes.
func lookupValue(tx *keyspace.Tx, key []byte, kind value.Kind, w reply.Writer) (*valueBytes, bool) {
	t, ok := lookupBytes(tx, key, kind, w)
	return &valueBytes{text: t}, ok
}

// Size implements bloom.Store and countmin.Store.
func (b *valueBytes) Size() int { return b.size() }

// Part implements bloom.Store and countmin.Store.
func (b *valueBytes) Part(from, to int) []byte {
	if b.long != nil && to-from <= len(b.room) {
		return b.long.AppendTo(b.room[:0], from, min(to, b.long.Len()))
	}
	return b.part(from, to)
}

// Write implements bloom.Store and countmin.Store.
func (b *valueBytes) Write(at int, part []byte) { b.write(at, part) }

// reply answers with the bytes from <= i < to.
func (b *valueBytes) reply(from, to int, w reply.Writer) {
	switch {
	case from == to:
		w.Bulk(nil)
	case b.long != nil && takesPieces(w):
		replyPieces(b.tx, b.long, from, to, w)
	default:
		w.Bulk(b.Part(from, to))
	}
}
