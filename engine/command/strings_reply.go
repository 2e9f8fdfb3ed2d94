package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A string that is stored in pieces goes to a client piece by piece. A script needs the string joined, and is charged for that.

// takesPieces reports whether long strings are written to w without being joined.
func takesPieces(w reply.Writer) bool {
	_, ok := w.(reply.Spooler)
	return ok || w == reply.Discard
}

// lookupToReply is lookupString for a command that only passes the value to replyValue.
func lookupToReply(tx *keyspace.Tx, key []byte, w reply.Writer) (e keyspace.Entry, found, ok bool) {
	if !takesPieces(w) {
		return lookupString(tx, key, w)
	}
	if e, found = tx.Get(tx.DB(), key); found && e.Kind != value.String {
		w.Error(reply.WrongType)
		return keyspace.Entry{}, false, false
	}
	return e, found, true
}

// replyValue writes the string that lookupToReply has found.
func replyValue(tx *keyspace.Tx, key []byte, e keyspace.Entry, w reply.Writer) {
	if e.Long() && takesPieces(w) {
		replyEntryString(tx, key, e, w)
		return
	}
	w.Bulk(e.Value)
}

// replyEntryString writes the string that tx.Get has returned.
func replyEntryString(tx *keyspace.Tx, key []byte, e keyspace.Entry, w reply.Writer) {
	switch {
	case !e.Long():
		w.Bulk(e.Value)
	case takesPieces(w):
		s := tx.LongString(tx.DB(), key)
		replyPieces(tx, s, 0, s.Len(), w)
	default:
		w.Bulk(tx.Whole(tx.DB(), key, e))
	}
}

// replyPieces writes the bytes from <= i < to of a long string. An event loop leaves that to a worker.
func replyPieces(tx *keyspace.Tx, s *collection.String, from, to int, w reply.Writer) {
	if mode := tx.Mode(); mode == keyspace.Reading || mode == keyspace.Trying {
		tx.GiveUp()
		return
	}
	reply.BulkParts(w, to-from, s.Range(from, to))
}
