package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A long string, which is stored in pieces, is streamed to a client piece by piece. A script needs the whole string in
// one buffer, and is charged for that.

// canStream reports whether w accepts a long string piece by piece.
func canStream(w reply.Writer) bool {
	_, ok := w.(reply.Spooler)
	return ok || w == reply.Discard
}

// lookupForReply is like lookupString, for a command that only passes the value to replyValue. It does not load a long
// string that can be streamed to w.
func lookupForReply(tx *keyspace.Tx, key []byte, w reply.Writer) (e keyspace.Entry, found, ok bool) {
	if !canStream(w) {
		return lookupString(tx, key, w)
	}
	if e, found = tx.Get(tx.DB(), key); found && e.Kind != value.String {
		w.Error(reply.WrongType)
		return keyspace.Entry{}, false, false
	}
	return e, found, true
}

// replyValue writes the string in an entry that lookupForReply returned.
func replyValue(tx *keyspace.Tx, key []byte, e keyspace.Entry, w reply.Writer) {
	if e.Long() && canStream(w) {
		replyEntryString(tx, key, e, w)
		return
	}
	w.Bulk(e.Value)
}

// replyEntryString writes the string in an entry that tx.Get returned.
func replyEntryString(tx *keyspace.Tx, key []byte, e keyspace.Entry, w reply.Writer) {
	switch {
	case !e.Long():
		w.Bulk(e.Value)
	case canStream(w):
		s := tx.LongString(tx.DB(), key)
		replyPieces(tx, s, 0, s.Len(), w)
	default:
		w.Bulk(tx.Whole(tx.DB(), key, e))
	}
}

// replyPieces streams the byte range [from, to) of a long string. An event loop serves a range that might as well be
// in one piece. With a longer range, and in a trial run, it gives up, so that a worker runs the command.
func replyPieces(tx *keyspace.Tx, s *collection.String, from, to int, w reply.Writer) {
	switch mode := tx.Mode(); {
	case mode == keyspace.Trying, mode == keyspace.Reading && to-from > collection.LargeString:
		tx.GiveUp()
	case mode == keyspace.Reading && w == reply.Discard: // the read only looks for cold pieces
		for range s.Range(from, to) {
		}
	default:
		reply.BulkParts(w, to-from, s.Range(from, to))
	}
}
