package command

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The commands that move members from sorted set to sorted set.
var zsetMoveCommands = []Command{
	{
		Name: "BZMOVE", Arity: -5, Flags: Write | DenyOOM | Blocking, Keys: twoKeys(RW|Access|Delete, RW|Update), Do: popAtOnce,
		blocks: &blocking{pop: "ZMOVE", kind: value.ZSet, asks: isBetweenSets, read: readZMove},
		Group:  "sorted-set", Since: "8.12.0", Summary: "Moves the members with the lowest or highest scores to another sorted set; waits for one if there is none.",
		Syntax: "source destination where{MIN|MAX} timeout [COUNT count]", Complexity: "O(K*(log(N)+log(M)))",
	},
	{
		Name: "ZMOVE", Arity: -4, Flags: Write | DenyOOM, Keys: twoKeys(RW|Access|Delete, RW|Update), Do: zMove,
		Group: "sorted-set", Since: "8.12.0", Summary: "Moves the members with the lowest or highest scores, or those in a range of scores, to another sorted set.",
		Syntax: "source destination selection{MIN|MAX|BYSCORE score-range(score-min:double score-max:double)} [COUNT count]", Complexity: "O(log(N)+K*(log(N)+log(M)))",
	},
	{
		Name: "ZMOVEMEMBER", Arity: -6, Flags: Write | DenyOOM, Keys: twoKeys(RW|Access|Delete, RW|Update), Do: zMoveMember,
		Group: "sorted-set", Since: "8.12.0", Summary: "Moves members to another sorted set, if it has them, if it lacks them, or in any case.",
		Syntax: "source destination [condition{NX|XX}] MEMBERS members(num-members:integer member...)", Complexity: "O(K*(log(N)+log(M)))",
	},
}

// isBetweenSets says whether BZMOVE may find something: it never moves within a sorted set.
func isBetweenSets(args [][]byte) bool { return !bytes.Equal(args[1], args[2]) }

// readZMove reads BZMOVE.
func readZMove(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	if !isWord(args[3], "MIN") && !isWord(args[3], "MAX") {
		w.Error(reply.Syntax)
		return 0, false
	}
	x.Keys, x.options = args[1:2], slices.Concat(args[2:4], args[5:])
	x.Most, ok = countArgs(w, args[5:])
	return 4, ok
}

// openMove opens both sets of a move. ok is false where nothing can be moved: then that, or the error, has been answered.
func openMove(tx *keyspace.Tx, args [][]byte, w reply.Writer) (from, to *collection.ZSet, ok bool) {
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

// replyMoved answers with the members that were moved.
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
		if span, ok = spanArgs(w, byScore, rest[0], rest[1]); !ok {
			return
		}
		count, rest = int64(1)<<62, rest[2:]
	case ranged || !highest && !isWord(args[3], "MIN"):
		w.Error(reply.Syntax)
		return
	}
	if len(rest) > 0 {
		if count, ok = countArgs(w, rest); !ok {
			return
		}
	}
	source, destination, ok := openMove(tx, args, w)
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
		tx.TellChange(args[1], event)
		for m, score := range moved.all() {
			destination.Set(m, score)
		}
		tx.TellChange(args[2], eventZAdd)
		tellMovedMembers(tx, args[1], args[2], moved)
	}
	if highest {
		moved.List = reversed(tx, moved.List)
	}
	replyMoved(moved, w)
}

// memberMove is what ZMOVEMEMBER moves.
type memberMove struct {
	members         [][]byte
	absent, present bool // only those that the destination lacks, or has
}

// parseMemberMove reads what follows ZMOVEMEMBER's keys; where that is wrong, it answers the error and returns false.
func parseMemberMove(args [][]byte, w reply.Writer) (x memberMove, ok bool) {
	for len(args) > 0 {
		switch {
		case !x.absent && isWord(args[0], "NX"):
			x.absent, args = true, args[1:]
		case !x.present && isWord(args[0], "XX"):
			x.present, args = true, args[1:]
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
	case x.absent && x.present:
		w.Error("ERR XX and NX options at the same time are not compatible")
		return x, false
	}
	return x, true
}

func zMoveMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	x, ok := parseMemberMove(args[3:], w)
	if !ok {
		return
	}
	source, destination, ok := openMove(tx, args, w)
	if !ok {
		return
	}
	moved := newListInOrder(tx)
	taken := map[string]bool{}
	for _, m := range x.members {
		score, there := source.Score(m)
		if !there || taken[string(m)] {
			continue
		}
		if x.absent || x.present {
			if _, has := destination.Score(m); has != x.present {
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
	tellMovedMembers(tx, args[1], args[2], moved)
	replyMoved(moved, w)
}
