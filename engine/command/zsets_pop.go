package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// zsetPopCommands remove and return the members with the lowest or highest scores.
var zsetPopCommands = []Command{
	{
		Name: "ZMPOP", Arity: -4, Flags: Write | MovableKeys, Keys: numKeysSpec(1, RW|Access|Delete), Do: zMPop, record: verbatim,
		Group: "sorted-set", Since: "7.0.0", Summary: "Pops the lowest- or highest-scoring members of the first non-empty sorted set.",
		Syntax: "numkeys key... where{MIN|MAX} [COUNT count]", Complexity: "O(K+M*log(N))",
	},
	{
		Name: "ZPOPMAX", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: zPopMax, Event: "zpopmax", record: verbatim,
		Group: "sorted-set", Since: "5.0.0", Summary: "Removes and returns the highest-scoring members of a sorted set.",
		Syntax: "key [count]", Complexity: "O(M*log(N))",
	},
	{
		Name: "ZPOPMIN", Arity: -2, Flags: Write | Fast, Keys: oneKey(RW | Access | Delete), Do: zPopMin, Event: "zpopmin", record: verbatim,
		Group: "sorted-set", Since: "5.0.0", Summary: "Removes and returns the lowest-scoring members of a sorted set.",
		Syntax: "key [count]", Complexity: "O(M*log(N))",
	},
}

func zPopMin(tx *keyspace.Tx, args [][]byte, w reply.Writer) { zPop(tx, args, false, w) }

func zPopMax(tx *keyspace.Tx, args [][]byte, w reply.Writer) { zPop(tx, args, true, w) }

// zPop implements ZPOPMIN and, if highest is set, ZPOPMAX.
func zPop(tx *keyspace.Tx, args [][]byte, highest bool, w reply.Writer) {
	count, counted := int64(1), len(args) == 3
	if len(args) > 3 {
		w.Error(reply.Syntax)
		return
	}
	if counted {
		var ok bool
		if count, ok = nonNegativeArg(w, args[2]); !ok {
			return
		}
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	n := int(min(count, int64(z.Len())))
	tx.CountChanges(n)
	if !counted && n == 1 { // without a count, the reply is a flat pair in both RESP2 and RESP3
		w.Array(2)
		zPopOne(z, highest, w)
	} else {
		w.Pairs(n)
		zPopMany(z, n, highest, w.Pair, w)
	}
	if n > 0 {
		tx.NotePopped()
	}
}

// zPopOne removes the lowest- or highest-scoring member, and writes it and its score.
func zPopOne(z *collection.ZSet, highest bool, w reply.Writer) {
	at := 0
	if highest {
		at = z.Len() - 1
	}
	m, score := z.At(at)
	w.Bulk(m)
	w.Double(score)
	z.RemoveRange(at, at+1)
}

// zPopMany removes the n lowest- or highest-scoring members. For each, it calls beginPair and then writes the member
// and its score.
func zPopMany(z *collection.ZSet, n int, highest bool, beginPair func(), w reply.Writer) {
	if n == 0 {
		return
	}
	from, to, members := 0, n, z.From(0)
	if highest {
		from, to, members = z.Len()-n, z.Len(), z.Backward(z.Len()-1)
	}
	z.WillIterate(n)
	left := n
	for m, score := range members {
		beginPair()
		w.Bulk(m)
		w.Double(score)
		if left--; left == 0 {
			break
		}
	}
	z.RemoveRange(from, to)
}

func zMPop(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	keys, rest, ok := numKeysArgs(w, args[1:])
	if !ok {
		return
	}
	highest := isWord(rest[0], "MAX")
	if !highest && !isWord(rest[0], "MIN") {
		w.Error(reply.Syntax)
		return
	}
	count, ok := countOptionArg(w, rest[1:])
	if !ok {
		return
	}
	for _, key := range keys {
		z, ok := openZSet(tx, key, w)
		if !ok {
			return
		}
		if z.Len() == 0 {
			continue
		}
		n := int(min(count, int64(z.Len())))
		tx.CountChanges(n)
		w.Array(2)
		w.Bulk(key)
		w.Array(n)
		zPopMany(z, n, highest, func() { w.Array(2) }, w)
		tx.NotePopped()
		if highest {
			tx.TellChange(key, eventZPopMax)
		} else {
			tx.TellChange(key, eventZPopMin)
		}
		return
	}
	w.NullArray()
}
