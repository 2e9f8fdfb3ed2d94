package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// zsetRangeCommands operate on ranges of sorted sets. The ranges are parsed in zsets_bounds.go.
var zsetRangeCommands = []Command{
	{
		Name: "ZCOUNT", Arity: 4, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: zCount,
		Group: "sorted-set", Since: "2.0.0", Summary: "Counts the members of a sorted set in a score range.",
		Syntax: "key min:double max:double", Complexity: "O(log(N))",
	},
	{
		Name: "ZLEXCOUNT", Arity: 4, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: zLexCount,
		Group: "sorted-set", Since: "2.8.9", Summary: "Counts the members of a sorted set in a lexicographical range.",
		Syntax: "key min max", Complexity: "O(log(N))",
	},
	{
		Name: "ZRANGE", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRange, Traits: copiesElements,
		Group: "sorted-set", Since: "1.2.0", Summary: "Returns the members of a sorted set in a rank, score or lexicographical range.",
		Syntax: "key start:string stop:string [sortby{BYSCORE|BYLEX}@6.2.0] [REV@6.2.0] [LIMIT offset_count(offset count)@6.2.0] [WITHSCORES]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZRANGEBYLEX", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRangeByLex, Traits: copiesElements,
		Group: "sorted-set", Since: "2.8.9", Summary: "Returns the members of a sorted set in a lexicographical range.",
		Syntax: "key min max [LIMIT offset_count(offset count)]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZRANGEBYSCORE", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRangeByScore, Traits: copiesElements,
		Group: "sorted-set", Since: "1.0.5", Summary: "Returns the members of a sorted set in a score range.",
		Syntax: "key min:double max:double [WITHSCORES@2.0.0] [LIMIT offset_count(offset count)]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZRANGESTORE", Arity: -5, Flags: Write | DenyOOM, Grows: GrowsByKeys, Keys: twoKeys(OW|Update, RO|Access), Do: zRangeStore,
		Group: "sorted-set", Since: "6.2.0", Summary: "Stores the members in a range of a sorted set at another key.",
		Syntax: "dst src min max [sortby{BYSCORE|BYLEX}] [REV] [LIMIT offset_count(offset count)]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZREMRANGEBYLEX", Arity: 4, Flags: Write, Keys: oneKey(RW | Delete), Do: zRemRangeByLex, Event: "zremrangebylex",
		Traits: FreesSpace, record: verbatim,
		Group: "sorted-set", Since: "2.8.9", Summary: "Removes the members of a sorted set in a lexicographical range.",
		Syntax: "key min max", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZREMRANGEBYRANK", Arity: 4, Flags: Write, Keys: oneKey(RW | Delete), Do: zRemRangeByRank, probe: probeZRemRangeByRank, Event: "zremrangebyrank",
		Traits: DeferrableIfSmall | FreesSpace, record: verbatim,
		Group: "sorted-set", Since: "2.0.0", Summary: "Removes the members of a sorted set in a rank range.",
		Syntax: "key start stop", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZREMRANGEBYSCORE", Arity: 4, Flags: Write, Keys: oneKey(RW | Delete), Do: zRemRangeByScore, Event: "zremrangebyscore",
		Traits: DeferrableIfSmall | FreesSpace, record: verbatim,
		Group: "sorted-set", Since: "1.2.0", Summary: "Removes the members of a sorted set in a score range.",
		Syntax: "key min:double max:double", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZREVRANGE", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRevRange, Traits: copiesElements,
		Group: "sorted-set", Since: "1.2.0", Summary: "Returns the members of a sorted set in a rank range, highest score first.",
		Syntax: "key start stop [WITHSCORES]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZREVRANGEBYLEX", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRevRangeByLex, Traits: copiesElements,
		Group: "sorted-set", Since: "2.8.9", Summary: "Returns the members of a sorted set in a lexicographical range, in reverse order.",
		Syntax: "key max min [LIMIT offset_count(offset count)]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "ZREVRANGEBYSCORE", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRevRangeByScore, Traits: copiesElements,
		Group: "sorted-set", Since: "2.2.0", Summary: "Returns the members of a sorted set in a score range, highest score first.",
		Syntax: "key max:double min:double [WITHSCORES] [LIMIT offset_count(offset count)]", Complexity: "O(log(N)+M)",
	},
}

func zCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) { countSpan(tx, args, byScore, w) }

func zLexCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) { countSpan(tx, args, byLex, w) }

// countSpan implements ZCOUNT and ZLEXCOUNT.
func countSpan(tx *keyspace.Tx, args [][]byte, order zOrder, w reply.Writer) {
	span, ok := zSpanArgs(w, order, args[2], args[3])
	if !ok {
		return
	}
	if z, ok := openZSet(tx, args[1], w); ok {
		from, to := span.ranks(z, false)
		w.Int(int64(to - from))
	}
}

func zRemRangeByRank(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	removeSpan(tx, args, byRank, w)
}

func zRemRangeByScore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	removeSpan(tx, args, byScore, w)
}

func zRemRangeByLex(tx *keyspace.Tx, args [][]byte, w reply.Writer) { removeSpan(tx, args, byLex, w) }

// removeSpan implements ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX.
func removeSpan(tx *keyspace.Tx, args [][]byte, order zOrder, w reply.Writer) {
	span, ok := zSpanArgs(w, order, args[2], args[3])
	if !ok {
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	from, to := span.ranks(z, false)
	if from < to {
		z.RemoveRange(from, to)
		tx.CountChanges(to - from)
	}
	w.Int(int64(to - from))
}

// zRangeQuery holds the parsed arguments of ZRANGE or one of its variants.
type zRangeQuery struct {
	span          zSpan
	reverse       bool
	withScores    bool
	offset, limit int64 // a negative limit means no limit
}

// zRangeVariant describes the syntax of one range command.
type zRangeVariant struct {
	order        zOrder
	reverse      bool
	acceptsOrder bool // accepts BYSCORE and BYLEX
	acceptsRev   bool // accepts REV
	noWithScores bool // rejects WITHSCORES
	firstBound   int  // position of the first range argument
}

func zRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySpan(tx, args, zRangeVariant{acceptsOrder: true, acceptsRev: true, firstBound: 2}, w)
}

func zRangeByScore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySpan(tx, args, zRangeVariant{order: byScore, firstBound: 2}, w)
}

func zRangeByLex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySpan(tx, args, zRangeVariant{order: byLex, firstBound: 2}, w)
}

func zRevRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySpan(tx, args, zRangeVariant{order: byRank, reverse: true, firstBound: 2}, w)
}

func zRevRangeByScore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySpan(tx, args, zRangeVariant{order: byScore, reverse: true, firstBound: 2}, w)
}

func zRevRangeByLex(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySpan(tx, args, zRangeVariant{order: byLex, reverse: true, firstBound: 2}, w)
}

// parse parses the range and options of a command. On failure it writes the error and returns false.
func (f zRangeVariant) parse(args [][]byte, w reply.Writer) (q zRangeQuery, ok bool) {
	q.limit = -1
	for i := f.firstBound + 2; i < len(args); i++ {
		switch arg := args[i]; {
		case !f.noWithScores && isWord(arg, "WITHSCORES"):
			q.withScores = true
		case isWord(arg, "LIMIT") && i+2 < len(args):
			if q.offset, ok = intArg(w, args[i+1]); !ok {
				return q, false
			}
			if q.limit, ok = intArg(w, args[i+2]); !ok {
				return q, false
			}
			i += 2
		case f.acceptsRev && isWord(arg, "REV"):
			f.reverse, f.acceptsRev = true, false
		case f.acceptsOrder && isWord(arg, "BYLEX"):
			f.order, f.acceptsOrder = byLex, false
		case f.acceptsOrder && isWord(arg, "BYSCORE"):
			f.order, f.acceptsOrder = byScore, false
		default:
			w.Error(reply.Syntax)
			return q, false
		}
	}
	switch {
	case q.limit != -1 && f.order == byRank:
		w.Error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
		return q, false
	case q.withScores && f.order == byLex:
		w.Error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
		return q, false
	case f.order == byRank:
		q.offset = 0 // a LIMIT with a count of -1 is ignored, including its offset
	}
	from, to := args[f.firstBound], args[f.firstBound+1]
	if f.reverse && f.order != byRank {
		from, to = to, from
	}
	q.reverse = f.reverse
	q.span, ok = zSpanArgs(w, f.order, from, to)
	return q, ok
}

// ranks returns the ascending ranks [from, to) of z that the query selects, after applying LIMIT.
func (q *zRangeQuery) ranks(z *collection.ZSet) (from, to int) {
	from, to = q.span.ranks(z, q.reverse)
	size := int64(to - from)
	if q.offset < 0 || q.offset >= size {
		return 0, 0
	}
	size -= q.offset
	if q.limit >= 0 {
		size = min(size, q.limit)
	}
	if q.reverse {
		to -= int(q.offset)
		return to - int(size), to
	}
	from += int(q.offset)
	return from, from + int(size)
}

// replySpan implements ZRANGE and its read-only variants.
func replySpan(tx *keyspace.Tx, args [][]byte, form zRangeVariant, w reply.Writer) {
	q, ok := form.parse(args, w)
	if !ok {
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	from, to := q.ranks(z)
	if q.withScores {
		w.Pairs(to - from)
	} else {
		w.Array(to - from)
	}
	replyRanks(z, from, to, q.reverse, q.withScores, w)
}

// replyRanks writes the members with ranks in [from, to), optionally paired with their scores. The caller has written
// the array header.
func replyRanks(z *collection.ZSet, from, to int, reverse, withScores bool, w reply.Writer) {
	left := to - from
	if left == 0 {
		return
	}
	z.WillIterate(left)
	members := z.From(from)
	if reverse {
		members = z.Backward(to - 1)
	}
	for m, score := range members {
		if withScores {
			w.Pair()
			w.Bulk(m)
			w.Double(score)
		} else {
			w.Bulk(m)
		}
		if left--; left == 0 {
			return
		}
	}
}

func zRangeStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	q, ok := zRangeVariant{acceptsOrder: true, acceptsRev: true, noWithScores: true, firstBound: 3}.parse(args, w)
	if !ok {
		return
	}
	z, ok := openZSet(tx, args[2], w)
	if !ok {
		return
	}
	from, to := q.ranks(z)
	found := newListInOrder(tx)
	if left := to - from; left > 0 {
		z.WillIterate(left)
		for m, score := range z.From(from) {
			found.add(m, score)
			if left--; left == 0 {
				break
			}
		}
	}
	storeZSet(tx, args[1], found, eventZRangeStore)
	w.Int(int64(found.Len()))
}
