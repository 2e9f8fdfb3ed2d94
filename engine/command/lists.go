package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// listCommands are the non-blocking commands on lists. This file has the handlers that push, pop and count. The others
// are in lists_range.go, lists_pos.go and lists_move.go.
var listCommands = []Command{
	{
		Name: "LINDEX", Arity: 3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: lIndex,
		Group: "list", Since: "1.0.0", Summary: "Returns the element at an index of a list.",
		Syntax: "key index", Complexity: "O(log(N))",
	},
	{
		Name: "LINSERT", Arity: 5, Flags: Write | DenyOOM, Keys: oneKey(RW | Insert), Do: lInsert, Event: "linsert", record: verbatim,
		Group: "list", Since: "2.2.0", Summary: "Inserts an element before or after the first occurrence of a pivot in a list.",
		Syntax: "key where{BEFORE|AFTER} pivot element", Complexity: "O(N)",
	},
	{
		Name: "LLEN", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: lLen,
		Group: "list", Since: "1.0.0", Summary: "Returns the number of elements in a list.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "LMOVE", Arity: 5, Flags: Write | DenyOOM, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: lMove, record: verbatim,
		Group: "list", Since: "6.2.0", Summary: "Pops an element from one list and pushes it to another.",
		Syntax: "source destination wherefrom{LEFT|RIGHT} whereto{LEFT|RIGHT}", Complexity: "O(log(N))",
	},
	{
		Name: "LMPOP", Arity: -4, Flags: Write | MovableKeys, Do: lMPop, record: verbatim,
		Keys:  []KeySpec{{Numkeys: 1, Step: 1, Use: RW | Access | Delete}},
		Group: "list", Since: "7.0.0", Summary: "Pops elements from the head or tail of the first non-empty list.",
		Syntax: "numkeys key... where{LEFT|RIGHT} [COUNT count]", Complexity: "O(K+M*log(N))",
	},
	{
		Name: "LPOP", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: lPop, probe: leftEnd.probePop, Event: "lpop",
		Traits: FreesSpace, record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Removes and returns elements from the head of a list.",
		Syntax: "key [count@6.2.0]", Complexity: "O(M*log(N))",
	},
	{
		Name: "LPOS", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: lPos,
		Group: "list", Since: "6.0.6", Summary: "Returns the indexes at which an element occurs in a list.",
		Syntax: "key element [RANK rank] [COUNT num-matches] [MAXLEN len]", Complexity: "O(N)",
	},
	{
		Name: "LPUSH", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: lPush, probe: leftEnd.probePush, Event: "lpush",
		Traits: DeferrableIfSmall | onlyAdds, record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Pushes elements to the head of a list, creating the list if needed.",
		Syntax: "key element...", Complexity: "O(M*log(N))",
	},
	{
		Name: "LPUSHX", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: lPushX, probe: leftEnd.probePush, Event: "lpush", record: verbatim,
		Group: "list", Since: "2.2.0", Summary: "Pushes elements to the head of a list, only if the list exists.",
		Syntax: "key element...", Complexity: "O(M*log(N))",
	},
	{
		Name: "LRANGE", Arity: 4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: lRange, Traits: copiesElements,
		Group: "list", Since: "1.0.0", Summary: "Returns the elements in an index range of a list.",
		Syntax: "key start stop", Complexity: "O(log(N)+M)",
	},
	{
		Name: "LREM", Arity: 4, Flags: Write, Keys: oneKey(RW | Delete), Do: lRem, Event: "lrem", record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Removes occurrences of an element from a list.",
		Syntax: "key count element", Complexity: "O(N)",
	},
	{
		Name: "LSET", Arity: 4, Flags: Write | DenyOOM, Keys: oneKey(RW | Update), Do: lSet, Event: "lset", record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Replaces the element at an index of a list.",
		Syntax: "key index element", Complexity: "O(log(N))",
	},
	{
		Name: "LTRIM", Arity: 4, Flags: Write, Keys: oneKey(RW | Delete), Do: lTrim, probe: probeLTrim, Event: "ltrim",
		Traits: DeferrableIfSmall | FreesSpace, record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Trims a list to an index range.",
		Syntax: "key start stop", Complexity: "O(N)",
	},
	{
		Name: "RPOP", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: rPop, probe: rightEnd.probePop, Event: "rpop",
		Traits: FreesSpace, record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Removes and returns elements from the tail of a list.",
		Syntax: "key [count@6.2.0]", Complexity: "O(M*log(N))",
	},
	{
		Name: "RPOPLPUSH", Arity: 3, Flags: Write | DenyOOM, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: rPopLPush, record: verbatim,
		Group: "list", Since: "1.2.0", Summary: "Moves the tail element of one list to the head of another.",
		Syntax: "source destination", Complexity: "O(log(N))",
	},
	{
		Name: "RPUSH", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: rPush, probe: rightEnd.probePush, Event: "rpush",
		Traits: DeferrableIfSmall | onlyAdds, record: verbatim,
		Group: "list", Since: "1.0.0", Summary: "Pushes elements to the tail of a list, creating the list if needed.",
		Syntax: "key element...", Complexity: "O(M*log(N))",
	},
	{
		Name: "RPUSHX", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Insert), Do: rPushX, probe: rightEnd.probePush, Event: "rpush", record: verbatim,
		Group: "list", Since: "2.2.0", Summary: "Pushes elements to the tail of a list, only if the list exists.",
		Syntax: "key element...", Complexity: "O(M*log(N))",
	},
}

// openList opens the list at key. A missing key yields an empty list. If the key holds another type, openList writes
// the error and returns false.
func openList(tx *keyspace.Tx, key []byte, w reply.Writer) (l *collection.List, ok bool) {
	switch tx.Kind(tx.DB(), key) {
	case value.None, value.List:
		return tx.List(tx.DB(), key), true
	}
	w.Error(reply.WrongType)
	return nil, false
}

// listEnd is one of the two ends of a list.
type listEnd bool

const (
	leftEnd  listEnd = false
	rightEnd listEnd = true
)

// listEndArg parses LEFT or RIGHT. On failure it writes the error and returns false.
func listEndArg(w reply.Writer, arg []byte) (e listEnd, ok bool) {
	switch {
	case isWord(arg, "LEFT"):
		return leftEnd, true
	case isWord(arg, "RIGHT"):
		return rightEnd, true
	}
	w.Error(reply.Syntax)
	return leftEnd, false
}

// pushEvent returns the keyspace event for a push at this end.
func (e listEnd) pushEvent() keyspace.Event {
	if e == leftEnd {
		return eventLPush
	}
	return eventRPush
}

// popEvent returns the keyspace event for a pop at this end.
func (e listEnd) popEvent() keyspace.Event {
	if e == leftEnd {
		return eventLPop
	}
	return eventRPop
}

// push adds v at this end and returns the new length. v must not alias the list.
func (e listEnd) push(l *collection.List, v []byte) int {
	if e == leftEnd {
		return l.Prepend(v)
	}
	return l.Append(v)
}

// peek returns the element at this end of a non-empty list.
func (e listEnd) peek(l *collection.List) []byte {
	if e == leftEnd {
		return l.At(0)
	}
	return l.At(l.Len() - 1)
}

// drop removes n elements from this end, where 0 < n <= l.Len().
func (e listEnd) drop(l *collection.List, n int) {
	if e == leftEnd {
		l.RemoveRange(0, n)
	} else {
		l.RemoveRange(l.Len()-n, l.Len())
	}
}

// popAndReply removes up to limit elements from this end and replies with them as an array, outermost first.
func (e listEnd) popAndReply(l *collection.List, limit int64, w reply.Writer) {
	n := int(min(limit, int64(l.Len())))
	w.Array(n)
	if n == 0 {
		return
	}
	elements := l.From(0)
	if e == rightEnd {
		elements = l.Backward(l.Len() - 1)
	}
	l.WillIterate(n)
	rest := n
	for _, v := range elements {
		w.Bulk(v)
		if rest--; rest == 0 {
			break
		}
	}
	e.drop(l, n)
}

func lLen(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if l, ok := openList(tx, args[1], w); ok {
		w.Int(int64(l.Len()))
	}
}

func lPush(tx *keyspace.Tx, args [][]byte, w reply.Writer) { pushElements(tx, args, w, leftEnd, false) }
func rPush(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	pushElements(tx, args, w, rightEnd, false)
}
func lPushX(tx *keyspace.Tx, args [][]byte, w reply.Writer) { pushElements(tx, args, w, leftEnd, true) }
func rPushX(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	pushElements(tx, args, w, rightEnd, true)
}

// pushElements implements LPUSH and RPUSH or, if onlyOld is set, LPUSHX and RPUSHX.
func pushElements(tx *keyspace.Tx, args [][]byte, w reply.Writer, e listEnd, onlyOld bool) {
	l, ok := openList(tx, args[1], w)
	if !ok {
		return
	}
	if onlyOld && l.Len() == 0 {
		w.Int(0)
		return
	}
	n := 0
	for _, v := range args[2:] {
		n = e.push(l, v)
	}
	tx.CountChanges(len(args) - 2)
	w.Int(int64(n))
}

func lPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) { popElements(tx, args, w, leftEnd, "lpop") }
func rPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) { popElements(tx, args, w, rightEnd, "rpop") }

// popElements implements LPOP and RPOP. command is the name in lower case, for errors.
func popElements(tx *keyspace.Tx, args [][]byte, w reply.Writer, e listEnd, command string) {
	if len(args) > 3 {
		w.Error("ERR wrong number of arguments for '" + command + "' command")
		return
	}
	var limit int64
	counted, ok := len(args) == 3, true
	if counted {
		if limit, ok = atLeastArg(w, args[2], 0, "ERR value is out of range, must be positive"); !ok {
			return
		}
	}
	l, ok := openList(tx, args[1], w)
	switch {
	case !ok:
	case counted && l.Len() == 0:
		w.NullArray()
	case counted:
		tx.CountChanges(int(min(limit, int64(l.Len()))))
		e.popAndReply(l, limit, w)
		tx.NoteDequeued()
		if limit > 0 {
			tx.NotePopped()
		}
	case l.Len() == 0:
		w.Null()
	default:
		w.Bulk(e.peek(l))
		e.drop(l, 1)
		tx.NoteDequeued()
		tx.NotePopped()
	}
}

// atLeastArg parses an integer that is at least minimum. On failure it writes msg and returns false.
func atLeastArg(w reply.Writer, arg []byte, minimum int64, msg string) (int64, bool) {
	n, ok := intArgOr(w, arg, msg)
	if ok && n < minimum {
		w.Error(msg)
		return 0, false
	}
	return n, ok
}
