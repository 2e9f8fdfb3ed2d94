package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A trial sees the state before its log entry. A trim that follows an insertion in the same entry therefore finds nothing to remove,
// and misses no node. Its probe also locates the elements that the insertions push beyond the cut.

// AddedElements returns an estimate of the elements that the command adds to the list, sorted set or stream at args[1].
func (c *Command) AddedElements(args [][]byte) int {
	switch {
	case c.Flags&DenyOOM == 0:
		return 0
	case c.ProbesListEnd(args):
		return len(args) - 2
	case c.Name == "ZADD":
		_, pairs := parseZAddOptions(args[2:])
		return len(pairs) / 2
	}
	return 1
}

// expectedGrowth returns the number of elements that a trim expects on top of those in its trial. It is at least 1, because the
// insertions of a script are not counted.
func expectedGrowth(tx *keyspace.Tx) int { return max(tx.PendingElements(), 1) }

func probeLTrim(tx *keyspace.Tx, args [][]byte) {
	first, last, ok := intPairArgs(reply.Discard, args[2:])
	if !ok || tx.Kind(tx.DB(), args[1]) != value.List {
		return
	}
	l := tx.List(tx.DB(), args[1])
	grown := l.Len() + expectedGrowth(tx)
	if from, to := elementRange(first, last, grown); from < to {
		l.LocateEnds(from, grown-to)
	}
	lTrim(tx, args, reply.Discard)
}

func probeZRemRangeByRank(tx *keyspace.Tx, args [][]byte) {
	first, last, ok := intPairArgs(reply.Discard, args[2:])
	if !ok || tx.Kind(tx.DB(), args[1]) != value.ZSet {
		return
	}
	z := tx.ZSet(tx.DB(), args[1])
	grown := z.Len() + expectedGrowth(tx)
	switch from, to := elementRange(first, last, grown); {
	case to-from > collection.MaxNodesAhead: // the handler reads ahead, or removes whole leaves unread
	case from == 0:
		z.LocateEnds(to, 0)
	case to == grown:
		z.LocateEnds(0, to-from)
	}
	zRemRangeByRank(tx, args, reply.Discard)
}

func probeXTrim(tx *keyspace.Tx, args [][]byte) {
	if tx.Kind(tx.DB(), args[1]) == value.Stream {
		tx.Stream(tx.DB(), args[1]).First()
		xTrim(tx, args, reply.Discard)
	}
}
