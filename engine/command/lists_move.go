package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

func lMove(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	from, ok := listEndArg(w, args[3])
	if !ok {
		return
	}
	to, ok := listEndArg(w, args[4])
	if !ok {
		return
	}
	moveElement(tx, args[1], args[2], from, to, w)
}

func rPopLPush(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	moveElement(tx, args[1], args[2], rightEnd, leftEnd, w)
}

// moveElement implements LMOVE and RPOPLPUSH. It pops an element from one end of source, pushes it to one end of
// destination, and replies with it. The two keys may be the same.
func moveElement(tx *keyspace.Tx, source, destination []byte, from, to listEnd, w reply.Writer) {
	s, ok := openList(tx, source, w)
	if !ok {
		return
	}
	if s.Len() == 0 {
		w.Null()
		return
	}
	if bytes.Equal(source, destination) {
		v := from.peek(s)
		w.Bulk(v)
		if from != to && s.Len() > 1 { // popping the only element would delete the key and lose its TTL
			v = bytes.Clone(v)
			from.drop(s, 1)
			to.push(s, v)
		} else {
			tx.Touched(tx.DB(), source)
		}
		emitMoveEvents(tx, source, destination, from, to, false)
		return
	}
	d, ok := openList(tx, destination, w)
	if !ok {
		return
	}
	v := bytes.Clone(from.peek(s))
	left := s.Len() - 1
	from.drop(s, 1)
	to.push(d, v)
	tx.NoteDequeued()
	tx.NoteQueue()
	emitMoveEvents(tx, source, destination, from, to, left == 0)
	w.Bulk(v)
}

// emitMoveEvents emits the push and pop events of a move between lists, and del if the move emptied the source.
func emitMoveEvents(tx *keyspace.Tx, source, destination []byte, from, to listEnd, emptied bool) {
	tx.Tell(tx.DB(), destination, to.pushEvent())
	tx.Tell(tx.DB(), source, from.popEvent())
	if emptied {
		tx.Tell(tx.DB(), source, keyspace.Deleted)
	}
}

func lMPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	keys, rest, ok := numKeysArgs(w, args[1:])
	if !ok {
		return
	}
	e, ok := listEndArg(w, rest[0])
	if !ok {
		return
	}
	limit, ok := countOptionArg(w, rest[1:])
	if !ok {
		return
	}
	for _, key := range keys {
		if tx.Kind(tx.DB(), key) == value.None {
			continue
		}
		if l, ok := openList(tx, key, w); ok {
			w.Array(2)
			w.Bulk(key)
			tx.CountChanges(int(min(limit, int64(l.Len()))))
			e.popAndReply(l, limit, w)
			tx.NoteDequeued()
			tx.NotePopped()
			tx.TellChange(key, e.popEvent())
		}
		return
	}
	w.NullArray()
}

// numKeysArgs parses "numkeys key..." and returns the keys and the remaining arguments, of which there must be at least
// one. On failure it writes the error and returns false.
func numKeysArgs(w reply.Writer, args [][]byte) (keys, rest [][]byte, ok bool) {
	n, ok := atLeastArg(w, args[0], 1, "ERR numkeys should be greater than 0")
	if !ok {
		return nil, nil, false
	}
	if args = args[1:]; n >= int64(len(args)) {
		w.Error(reply.Syntax)
		return nil, nil, false
	}
	return args[:n], args[n:], true
}

// countOptionArg parses args, which must be empty or "COUNT count", and returns the count, by default 1. On failure it
// writes the error and returns false.
func countOptionArg(w reply.Writer, args [][]byte) (n int64, ok bool) {
	if len(args) == 0 {
		return 1, true
	}
	if len(args) < 2 || !isWord(args[0], "COUNT") {
		w.Error(reply.Syntax)
		return 0, false
	}
	n, ok = atLeastArg(w, args[1], 1, "ERR count should be greater than 0")
	if ok && len(args) > 2 {
		w.Error(reply.Syntax)
		return 0, false
	}
	return n, ok
}
