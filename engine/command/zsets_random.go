package command

import (
	"math"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// zRandMember implements ZRANDMEMBER. It replies with one member, with up to count distinct members or, if count is
// negative, with -count members that may repeat.
func zRandMember(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if len(args) == 2 {
		z, ok := openZSet(tx, args[1], w)
		switch {
		case !ok:
		case z.Len() == 0:
			w.Null()
		default:
			m, _ := z.At(randomIndex(tx, z.Len()))
			w.Bulk(m)
		}
		return
	}
	count, ok := randomCountArg(w, args[2])
	if !ok {
		return
	}
	withScores := len(args) == 4 && isWord(args[3], "WITHSCORES")
	if len(args) > 3 && !withScores {
		w.Error(reply.Syntax)
		return
	}
	if withScores && (count < -math.MaxInt64/2 || count > math.MaxInt64/2) {
		w.Error(errRandomCountRange)
		return
	}
	z, ok := openZSet(tx, args[1], w)
	if !ok {
		return
	}
	if count < -maxRandomCount && z.Len() > 0 {
		w.Error(errRandomCountRange)
		return
	}
	replyRandomMembers(tx, z, count, withScores, w)
}

// replyRandomMembers replies with up to count distinct random members or, if count is negative, with -count members
// that may repeat.
func replyRandomMembers(tx *keyspace.Tx, z *collection.ZSet, count int64, withScores bool, w reply.Writer) {
	size := z.Len()
	n := int(min(max(count, -count), int64(size)))
	if count < 0 && size > 0 {
		n = int(-count)
	}
	if withScores {
		w.Pairs(n)
	} else {
		w.Array(n)
	}
	each := func(rank int) {
		m, score := z.At(rank)
		if withScores {
			w.Pair()
		}
		w.Bulk(m)
		if withScores {
			w.Double(score)
		}
	}
	switch {
	case count < 0:
		for range n {
			each(randomIndex(tx, size))
		}
	case n == size: // match Redis's order, although it is unspecified
		replyRanks(z, 0, n, true, withScores, w)
	default:
		sample(tx, n, size, each)
	}
}
