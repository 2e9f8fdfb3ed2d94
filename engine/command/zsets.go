package command

import (
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// zsetCommands are the basic commands on sorted sets. The commands for ranges, pops, moves and set operations have
// their own files.
var zsetCommands = []Command{
	{
		Name: "ZADD", Arity: -4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: zAdd, probe: probeZAdd,
		Traits: DeferrableIfSmall | onlyAdds, record: verbatim, elements: zAddElements,
		Group: "sorted-set", Since: "1.2.0", Summary: "Adds members to a sorted set or updates their scores, creating the key if needed.",
		Syntax: "key [condition{NX|XX}@3.0.2] [comparison{GT|LT}@6.2.0] [change=CH@3.0.2] [increment=INCR@3.0.2] score_member(score member)...", Complexity: "O(M*log(N))",
	},
	{
		Name: "ZCARD", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: zCard,
		Group: "sorted-set", Since: "1.2.0", Summary: "Counts the members of a sorted set.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "ZINCRBY", Arity: 4, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Access | Update), Do: zIncrBy, probe: probeZIncrBy, Event: "zincr",
		Traits: DeferrableIfSmall | onlyAdds, record: verbatim, elements: elementsFrom(3, 1),
		Group: "sorted-set", Since: "1.2.0", Summary: "Increments the score of a sorted set member. A new member starts at 0.",
		Syntax: "key increment member", Complexity: "O(log(N))",
	},
	{
		Name: "ZMSCORE", Arity: -3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: zMScore,
		Group: "sorted-set", Since: "6.2.0", Summary: "Returns the scores of multiple sorted set members.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "ZRANDMEMBER", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zRandMember,
		Group: "sorted-set", Since: "6.2.0", Summary: "Returns random members of a sorted set, optionally with their scores.",
		Syntax: "key [options(count [WITHSCORES])]", Complexity: "O(M*log(N))",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "ZRANK", Arity: -3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: zRank,
		Group: "sorted-set", Since: "2.0.0", Summary: "Returns the rank of a sorted set member, counting from the lowest score.",
		Syntax: "key member [WITHSCORE@7.2.0]", Complexity: "O(log(N))",
	},
	{
		Name: "ZREM", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: zRem, Event: "zrem",
		Traits: DeferrableIfSmall | FreesSpace, record: verbatim, elements: elementsFrom(2, 1),
		Group: "sorted-set", Since: "1.2.0", Summary: "Removes members from a sorted set and returns the number removed.",
		Syntax: "key member...", Complexity: "O(M*log(N))",
	},
	{
		Name: "ZREVRANK", Arity: -3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: zRevRank,
		Group: "sorted-set", Since: "2.0.0", Summary: "Returns the rank of a sorted set member, counting from the highest score.",
		Syntax: "key member [WITHSCORE@7.2.0]", Complexity: "O(log(N))",
	},
	{
		Name: "ZSCAN", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: zScan,
		Group: "sorted-set", Since: "2.8.0", Summary: "Iterates over the members and scores of a sorted set with a cursor.",
		Syntax: "key cursor [MATCH pattern] [COUNT count] [NOSCORES@8.0.0]", Complexity: "O(N)",
		Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "ZSCORE", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: zScore,
		Group: "sorted-set", Since: "1.2.0", Summary: "Returns the score of a sorted set member.",
		Syntax: "key member", Complexity: "O(log(N))",
	},
}

// openZSet is like openHash, for a sorted set.
func openZSet(tx *keyspace.Tx, key []byte, w reply.Writer) (z *collection.ZSet, ok bool) {
	if !checkType(tx, key, value.ZSet, w) {
		return nil, false
	}
	return tx.ZSet(tx.DB(), key), true
}

func zCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if z, ok := openZSet(tx, args[1], w); ok {
		w.Int(int64(z.Len()))
	}
}

func zScore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if z, ok := openZSet(tx, args[1], w); ok {
		replyScore(z, args[2], w)
	}
}

func zMScore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	w.Array(len(args) - 2)
	for _, m := range args[2:] {
		replyScore(z, m, w)
	}
}

// replyScore replies with the score of a member, or null if it does not exist.
func replyScore(z *collection.ZSet, m []byte, w reply.Writer) {
	if score, ok := z.Score(m); ok {
		w.Double(score)
		return
	}
	w.Null()
}

func zRank(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyRank(tx, args, false, w) }

func zRevRank(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyRank(tx, args, true, w) }

// replyRank implements ZRANK and, if reverse is set, ZREVRANK.
func replyRank(tx *keyspace.Tx, args [][]byte, reverse bool, w reply.Writer) {
	withScore := len(args) == 4
	switch {
	case len(args) > 4:
		w.Error("ERR wrong number of arguments for '" + strings.ToLower(string(args[0])) + "' command")
		return
	case withScore && !isWord(args[3], "WITHSCORE"):
		w.Error(reply.Syntax)
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	rank, ok := z.Rank(args[2])
	if reverse {
		rank = z.Len() - 1 - rank
	}
	switch {
	case !ok && withScore:
		w.NullArray()
	case !ok:
		w.Null()
	case withScore:
		w.Array(2)
		w.Int(int64(rank))
		replyScore(z, args[2], w)
	default:
		w.Int(int64(rank))
	}
}

func zRem(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	var removed int64
	for _, m := range args[2:] {
		if z.Remove(m) {
			removed++
		}
	}
	tx.CountChanges(int(removed))
	w.Int(removed)
}
