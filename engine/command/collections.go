package command

import (
	"math/bits"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// This file has helpers that the collection types share: opening a key, random sampling, and replying with a set.

// openHash opens the hash at key. A missing key yields an empty hash. If the key holds another type, openHash writes
// the error and returns false.
func openHash(tx *keyspace.Tx, key []byte, w reply.Writer) (h *collection.Hash, ok bool) {
	if !checkType(tx, key, value.Hash, w) {
		return nil, false
	}
	return tx.Hash(tx.DB(), key), true
}

// openSet is like openHash, for a set.
func openSet(tx *keyspace.Tx, key []byte, w reply.Writer) (s *collection.Set, ok bool) {
	if !checkType(tx, key, value.Set, w) {
		return nil, false
	}
	return tx.Set(tx.DB(), key), true
}

// checkType reports whether key holds the given type or does not exist. Otherwise it writes a WRONGTYPE error.
func checkType(tx *keyspace.Tx, key []byte, kind value.Kind, w reply.Writer) bool {
	if k := tx.Kind(tx.DB(), key); k != kind && k != value.None {
		w.Error(reply.WrongType)
		return false
	}
	return true
}

// maxRandomCount limits the number of elements that HRANDFIELD, SRANDMEMBER and ZRANDMEMBER return for a negative
// count. Elements may repeat in that case, so the size of the collection is no bound.
const maxRandomCount = 1 << 20

// randomIndex returns a random number in [0, n).
func randomIndex(tx *keyspace.Tx, n int) int { return indexBelow(tx.Rand(), n) }

// indexBelow maps a random number to [0, n).
func indexBelow(random uint64, n int) int {
	high, _ := bits.Mul64(random, uint64(n))
	return int(high)
}

// sample calls visit for k distinct random indexes in [0, n), where 0 <= k <= n. The order of the calls is not random.
func sample(tx *keyspace.Tx, k, n int, visit func(index int)) {
	if k > n/4 { // selection sampling: every subset of size k is equally likely
		for i := 0; k > 0; i++ {
			if randomIndex(tx, n-i) < k {
				visit(i)
				k--
			}
		}
		return
	}
	// Robert Floyd's algorithm (Communications of the ACM 30, 1987): an index that is already taken is replaced by the
	// highest index of the round, which no earlier round could draw.
	taken := make(map[int]uint64, min(k, n/64+1)) // one bit for each index
	for last := n - k; last < n; last++ {
		index := randomIndex(tx, last+1)
		if taken[index/64]>>(index%64)&1 != 0 {
			index = last
		}
		taken[index/64] |= 1 << (index % 64)
		visit(index)
	}
}

// maxIntSetLen is the maximum number of members in a Redis intset, which is sorted numerically.
const maxIntSetLen = 512

// replySet replies with the members of a computed set. Redis builds a new set for such a result, so a small set of
// integers is returned in numerical order.
func replySet(members *scratch.List, w reply.Writer) {
	w.Set(members.Len())
	numbers, ok := asIntSet(members)
	if !ok {
		for m := range members.Values() {
			w.Bulk(m)
		}
		return
	}
	slices.Sort(numbers)
	var digits [value.MaxIntDigits]byte
	for _, n := range numbers {
		w.Bulk(strconv.AppendInt(digits[:0], n, 10))
	}
}

// asIntSet returns the members as numbers if all are integers and there are at most maxIntSetLen.
func asIntSet(members *scratch.List) (numbers []int64, ok bool) {
	if members.Len() > maxIntSetLen {
		return nil, false
	}
	for m := range members.Values() {
		n, isInt := value.ParseInt(m)
		if !isInt {
			return nil, false
		}
		numbers = append(numbers, n)
	}
	return numbers, true
}
