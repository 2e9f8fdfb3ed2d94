package command

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// zsetMoveCommands move members from one sorted set to another.
var zsetMoveCommands = []Command{
	{
		Name: "BZMOVE", Arity: -5, Flags: Write | DenyOOM | Blocking, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Update), Do: popWithoutBlocking, record: byHandler,
		blockSpec: &blockingSpec{popCommand: "ZMOVE", kind: value.ZSet, mayBlock: hasDistinctKeys, parse: parseBZMove},
		Group:     "sorted-set", Since: "8.12.0", Summary: "Moves the lowest- or highest-scoring members to another sorted set. Blocks while the source is empty.",
		Syntax: "source destination where{MIN|MAX} timeout [COUNT count]", Complexity: "O(K*(log(N)+log(M)))",
	},
	{
		Name: "ZMOVE", Arity: -4, Flags: Write | DenyOOM, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Update), Do: zMove, record: byHandler,
		Group: "sorted-set", Since: "8.12.0", Summary: "Moves the lowest- or highest-scoring members, or those in a score range, to another sorted set.",
		Syntax: "source destination selection{MIN|MAX|BYSCORE score-range(score-min:double score-max:double)} [COUNT count]", Complexity: "O(log(N)+K*(log(N)+log(M)))",
	},
	{
		Name: "ZMOVEMEMBER", Arity: -6, Flags: Write | DenyOOM, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Update), Do: zMoveMember, record: byHandler,
		Group: "sorted-set", Since: "8.12.0", Summary: "Moves the given members to another sorted set, optionally only those that it has or lacks.",
		Syntax: "source destination [condition{NX|XX}] MEMBERS members(num-members:integer member...)", Complexity: "O(K*(log(N)+log(M)))",
	},
}

// hasDistinctKeys reports whether the source and destination of BZMOVE differ. Otherwise the command can never move
// anything, and does not block.
func hasDistinctKeys(args [][]byte) bool { return !bytes.Equal(args[1], args[2]) }

// parseBZMove implements blockingSpec.parse for BZMOVE.
func parseBZMove(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	if !isWord(args[3], "MIN") && !isWord(args[3], "MAX") {
		w.Error(reply.Syntax)
		return 0, false
	}
	x.Keys, x.popArgs = args[1:2], slices.Concat(args[2:4], args[5:])
	x.Most, ok = countOptionArg(w, args[5:])
	return 4, ok
}

// openZMoveSets opens the source and destination of a move. If a key has the wrong type, it writes the error. If the
// source is empty or equals the destination, it writes a null array. In both cases ok is false.
func openZMoveSets(tx *keyspace.Tx, args [][]byte, w reply.Writer) (from, to *collection.ZSet, ok bool) {
	if from, ok = openZSet(tx, args[1], w); !ok {
		return nil, nil, false
	}
	if from.Len() == 0 || bytes.Equal(args[1], args[2]) {
		w.NullArray()
		return nil, nil, false
	}
	to, ok = openZSet(tx, args[2], w)
	return from, to, ok
}

// replyMoved replies with the moved members and their scores, or with a null array if there are none.
func replyMoved(moved scoredList, w reply.Writer) {
	if moved.Len() == 0 {
		w.NullArray()
		return
	}
	w.Array(moved.Len())
	for m, score := range moved.all() {
		w.Array(2)
		w.Bulk(m)
		w.Double(score)
	}
}

func zMove(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	highest, ranged := isWord(args[3], "MAX"), isWord(args[3], "BYSCORE")
	rest := args[4:]
	var (
		span  zSpan
		count = int64(1)
		ok    bool
	)
	switch {
	case ranged && len(rest) > 1:
		if span, ok = zSpanArgs(w, byScore, rest[0], rest[1]); !ok {
			return
		}
		count, rest = int64(1)<<62, rest[2:]
	case ranged || !highest && !isWord(args[3], "MIN"):
		w.Error(reply.Syntax)
		return
	}
	if len(rest) > 0 {
		if count, ok = countOptionArg(w, rest); !ok {
			return
		}
	}
	source, destination, ok := openZMoveSets(tx, args, w)
	if !ok {
		return
	}
	first, last := 0, int(min(count, int64(source.Len())))
	event := eventZPopMin
	if highest {
		first, last = source.Len()-last, source.Len()
		event = eventZPopMax
	}
	if ranged {
		first, last = span.ranks(source, false)
		last = first + int(min(count, int64(max(last-first, 0))))
		event = eventZRem
	}
	moved := newListInOrder(tx)
	if first < last {
		for m, score := range source.From(first) {
			moved.add(m, score)
			if moved.Len() == last-first {
				break
			}
		}
		source.RemoveRange(first, last)
		tx.NoteTakenJob()
		tx.TellChange(args[1], event)
		for m, score := range moved.all() {
			destination.Set(m, score)
		}
		tx.TellChange(args[2], eventZAdd)
		recordMovedMembers(tx, args[1], args[2], moved)
	}
	if highest {
		moved.List = reversed(tx, moved.List)
	}
	replyMoved(moved, w)
}

// zMoveMemberArgs holds the parsed arguments of ZMOVEMEMBER.
type zMoveMemberArgs struct {
	members [][]byte
	nx, xx  bool // NX and XX: move only members that the destination lacks, or has
}

// parseZMoveMember parses the arguments after the keys. On failure it writes the error and returns false.
func parseZMoveMember(args [][]byte, w reply.Writer) (x zMoveMemberArgs, ok bool) {
	for len(args) > 0 {
		switch {
		case !x.nx && isWord(args[0], "NX"):
			x.nx, args = true, args[1:]
		case !x.xx && isWord(args[0], "XX"):
			x.xx, args = true, args[1:]
		case x.members == nil && len(args) > 1 && isWord(args[0], "MEMBERS"):
			n, ok := atLeastArg(w, args[1], 1, "ERR Number of members must be a positive integer")
			if !ok {
				return x, false
			}
			if n > int64(len(args)-2) {
				w.Error("ERR The `num-members` parameter must match the number of arguments")
				return x, false
			}
			x.members, args = args[2:2+n], args[2+n:]
		default:
			w.Error(reply.Syntax)
			return x, false
		}
	}
	switch {
	case x.members == nil:
		w.Error(reply.Syntax)
		return x, false
	case x.nx && x.xx:
		w.Error("ERR XX and NX options at the same time are not compatible")
		return x, false
	}
	return x, true
}

func zMoveMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	x, ok := parseZMoveMember(args[3:], w)
	if !ok {
		return
	}
	source, destination, ok := openZMoveSets(tx, args, w)
	if !ok {
		return
	}
	moved := newListInOrder(tx)
	taken := map[string]bool{}
	for _, m := range x.members {
		score, exists := source.Score(m)
		if !exists || taken[string(m)] {
			continue
		}
		if x.nx || x.xx {
			if _, has := destination.Score(m); has != x.xx {
				continue
			}
		}
		taken[string(m)] = true
		moved.add(m, score)
	}
	for m := range moved.all() {
		source.Remove(m)
	}
	tx.TellChange(args[1], eventZRem)
	for m, score := range moved.all() {
		destination.Set(m, score)
	}
	tx.TellChange(args[2], eventZAdd)
	recordMovedMembers(tx, args[1], args[2], moved)
	replyMoved(moved, w)
}
