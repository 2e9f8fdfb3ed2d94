package keyspace

import (
	"bytes"
	"sync"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A value in one piece is loaded and stored whole. So once a command has changed only a part of it, a value of more than a few
// pieces is split, and later changes touch only their pieces. A value that is only ever replaced stays whole for longer,
// because it then takes one read.
//
// Scripts pay no more for a value of up to collection.LargeString bytes if it is split: they pay for the bytes that they use,
// and not for its root or for the pieces that they visit.

const (
	// splitLevel is the feature level from which partial writes split values.
	splitLevel = 10
	// freePiecesLevel is the feature level from which the root and the visits of pieces cost nothing. Before it, only their bytes are free.
	freePiecesLevel = 11
	// maxUnsplit is the length beyond which they do. It exceeds that of any valid HyperLogLog.
	maxUnsplit = 33 << 10
)

// MaxWholeString is the length beyond which a string that a client sets is split at once. It limits what the first partial write
// has to store.
const MaxWholeString = 512 << 10

// MaxUnsplit returns the length beyond which a value that is changed in part is stored in pieces.
func (tx *Tx) MaxUnsplit() int {
	if tx.level < splitLevel {
		return collection.LargeString
	}
	return maxUnsplit
}

// SplitLater has the value at key, of the given length, stored in pieces if that exceeds MaxUnsplit. The split waits for the end of
// the command, because handlers hold slices of the value.
func (tx *Tx) SplitLater(db int, key []byte, length int) {
	if length <= tx.MaxUnsplit() || length > collection.LargeString {
		return
	}
	if n := len(tx.toSplit); n == 0 || tx.toSplit[n-1].DB != db || !bytes.Equal(tx.toSplit[n-1].Key, key) {
		tx.toSplit = append(tx.toSplit, Key{db, bytes.Clone(key)})
	}
}

// splitChanged splits the values that were passed to SplitLater. Subscribers, feeds and scripts notice nothing.
func (tx *Tx) splitChanged() {
	keys, notify, feeds, effort := tx.toSplit, tx.notify, tx.feeds, tx.effort
	tx.toSplit = nil
	tx.SetUnheard()
	for _, k := range keys {
		tx.split(k.DB, k.Key)
	}
	tx.notify, tx.feeds, tx.effort = notify, feeds, effort
}

// splitBuffers has buffers of up to maxSplitBuffer bytes, for the values that split copies out of the front.
var splitBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxSplitBuffer = 2 << 20

// split stores the value at key in pieces, unless it has been replaced or has a note. A stale value must be in one piece.
func (tx *Tx) split(db int, key []byte) {
	if tx.Note(db, key).Kind != NoNote {
		return
	}
	l, it, live := tx.find(db, key)
	if !live || !it.Kind.IsWhole() || it.Enc == value.Large || len(it.Value) <= maxUnsplit {
		return
	}
	e, use := entryOf(it), tx.ks.front.Recency(&l)
	buffer := splitBuffers.Get().(*[]byte)
	tx.Compute(len(e.Value), func() { *buffer = append((*buffer)[:0], e.Value...) })
	e.Value = *buffer
	tx.putLongString(&l, db, key, e)
	if cap(*buffer) <= maxSplitBuffer {
		splitBuffers.Put(buffer)
	}
	if l, _, live = tx.find(db, key); live {
		tx.ks.front.Touch(&l, use)
	}
}

// splitLength returns the length of a value that is in pieces only because it was split, given its root, and otherwise 0.
func splitLength(root []byte) int {
	if n := collection.StringLen(root); n <= collection.LargeString {
		return n
	}
	return 0
}

// effortOfValue returns the effort of looking up the whole value in e.
func (tx *Tx) effortOfValue(e *Entry) int {
	if !e.Long() || tx.level < splitLevel {
		return len(e.Value)
	}
	n := splitLength(e.Value)
	if n > 0 && tx.level >= freePiecesLevel {
		return n
	}
	return len(e.Value) + n
}

// chargeVisit counts the effort of accessing the collection's root or one of its nodes.
func (h *collectionHome) chargeVisit(effort int) {
	if !h.isSplit || h.tx.level < freePiecesLevel {
		h.tx.effort += effort
	}
}

// ChargesVisits implements collection.Home.
func (h *collectionHome) ChargesVisits() bool { return h.tx.called }

// KeepsNodes implements collection.Keeper. Under the shared lock nothing changes, and no effort decides a logged result.
func (h *collectionHome) KeepsNodes() bool { return !h.tx.mayWait() }
