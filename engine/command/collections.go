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

// Shared by the handlers of hashes and sets: how a key is opened, and how places are drawn.

// openHash opens the hash under key, an empty one where the key does not exist. ok is false where it holds another
// kind: then the error has been answered.
func openHash(tx *keyspace.Tx, key []byte, w reply.Writer) (h *collection.Hash, ok bool) {
	if !holds(tx, key, value.Hash, w) {
		return nil, false
	}
	return tx.Hash(tx.DB(), key), true
}

// openSet is openHash for a set.
func openSet(tx *keyspace.Tx, key []byte, w reply.Writer) (s *collection.Set, ok bool) {
	if !holds(tx, key, value.Set, w) {
		return nil, false
	}
	return tx.Set(tx.DB(), key), true
}

// holds says whether key holds the kind or does not exist; else it answers the error.
func holds(tx *keyspace.Tx, key []byte, kind value.Kind, w reply.Writer) bool {
	if k := tx.Kind(tx.DB(), key); k != kind && k != value.None {
		w.Error(reply.WrongType)
		return false
	}
	return true
}

// mostRepeats is how many elements a command draws that may draw the same one again. Nothing else bounds them, where
// distinct ones are bounded by the collection.
const mostRepeats = 1 << 20

// draw is a random number, 0 <= draw < n.
func draw(tx *keyspace.Tx, n int) int {
	high, _ := bits.Mul64(tx.Rand(), uint64(n))
	return int(high)
}

// sample visits k of the places 0 … n-1, chosen at random, none twice; 0 <= k <= n. The order is not random.
func sample(tx *keyspace.Tx, k, n int, visit func(place int)) {
	if k > n/4 { // each place is taken with the chance that gives every choice of k the same
		for i := 0; k > 0; i++ {
			if draw(tx, n-i) < k {
				visit(i)
				k--
			}
		}
		return
	}
	// Robert Floyd's algorithm (Communications of the ACM 30, 1987): a place that is taken already stands for the last
	// one of its round, which no earlier round could draw.
	taken := make(map[int]uint64, min(k, n/64+1)) // one bit for each place
	for last := n - k; last < n; last++ {
		place := draw(tx, last+1)
		if taken[place/64]>>(place%64)&1 != 0 {
			place = last
		}
		taken[place/64] |= 1 << (place % 64)
		visit(place)
	}
}

// intSetCount is up to how many integers Redis holds in a set that is ordered by number.
const intSetCount = 512

// replySet answers with the members of a set that was calculated. Redis builds such a set anew, so that a few
// integers come in the order of numbers.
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

// asIntSet returns the members as numbers, if they are a few integers and nothing else.
func asIntSet(members *scratch.List) (numbers []int64, ok bool) {
	if members.Len() > intSetCount {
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
