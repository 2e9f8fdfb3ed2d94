package command

import (
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// openSets opens the sets at keys. A missing key yields an empty set. Repetitions of a key after the first position
// share one Set. If a key holds another type, openSets writes the error and returns false.
func openSets(tx *keyspace.Tx, keys [][]byte, w reply.Writer) (sets []*collection.Set, ok bool) {
	sets = make([]*collection.Set, len(keys))
	var opened map[string]*collection.Set // excludes the first set, which is iterated while the others are probed
	if len(keys) > 2 && tx.Level() >= levelSkipRepeatedKeys {
		opened = make(map[string]*collection.Set, len(keys))
	}
	for i, key := range keys {
		if sets[i], ok = openSet(tx, key, w); !ok {
			return nil, false
		}
		if i == 0 || opened == nil {
			continue
		}
		if again := opened[string(key)]; again != nil {
			sets[i] = again
		} else {
			opened[string(key)] = sets[i]
		}
	}
	return sets, true
}

func sInter(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySetOperation(tx, args, intersection, w)
}

func sUnion(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replySetOperation(tx, args, union, w) }

func sDiff(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replySetOperation(tx, args, difference, w)
}

// replySetOperation applies calculate to the sets at args[1:] and replies with the result.
func replySetOperation(tx *keyspace.Tx, args [][]byte, calculate func(*keyspace.Tx, []*collection.Set) *scratch.List, w reply.Writer) {
	if sets, ok := openSets(tx, args[1:], w); ok {
		replySet(calculate(tx, sets), w)
	}
}

func sInterStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if sets, ok := openSets(tx, args[2:], w); ok {
		storeSet(tx, args[1], intersection(tx, sets), eventSInterStore, w)
	}
}

func sUnionStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	sets, ok := openSets(tx, args[2:], w)
	if !ok {
		return
	}
	makesLargeResult := func(s *collection.Set) bool { return s.Len() > collection.SmallIntegers }
	if tx.Level() >= levelMergedSets && slices.ContainsFunc(sets, makesLargeResult) { // saves one copy of the members
		n, fill := sets[0].PrepareFill(unionMembers(tx, sets))
		replaceSet(tx, args[1], n, fill, eventSUnionStore, w)
		return
	}
	storeSet(tx, args[1], union(tx, sets), eventSUnionStore, w)
}

// sDiffStore implements SDIFFSTORE. If Redis would compute the result by subtraction, its destination briefly holds the
// whole first set. sDiffStore imitates that, because OBJECT ENCODING depends on the members that a set once had.
func sDiffStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	sets, ok := openSets(tx, args[2:], w)
	if !ok {
		return
	}
	members, others := tx.Scratch().List(), tx.Scratch().List()
	inOthers, subtracts := diffFilter(tx, sets)
	for m := range sets[0].All() {
		if !inOthers(m) {
			members.Add(0, m)
		} else if subtracts {
			others.Add(0, m)
		}
	}
	s := storeSet(tx, args[1], members, eventSDiffStore, w)
	if s.Len() == 0 || tx.Level() >= levelPlainDifferences && s.Large() {
		return
	}
	for m := range others.Values() {
		s.Add(m)
	}
	for m := range others.Values() {
		s.Remove(m)
	}
}

// storeSet replaces the value at key with a set of members, emits e, and replies with the number of members. It returns
// the new set, and invalidates all sets opened earlier.
func storeSet(tx *keyspace.Tx, key []byte, members *scratch.List, e keyspace.Event, w reply.Writer) *collection.Set {
	return replaceSet(tx, key, members.Len(), func(s *collection.Set) { s.Fill(members.Len(), members.Values()) }, e, w)
}

// replaceSet is storeSet for n members that fill adds.
func replaceSet(tx *keyspace.Tx, key []byte, n int, fill func(*collection.Set), e keyspace.Event, w reply.Writer) *collection.Set {
	exists := tx.Clear(tx.DB(), key)
	s := tx.Set(tx.DB(), key)
	fill(s)
	emitStoreEvent(tx, key, e, n > 0, exists)
	w.Int(int64(n))
	return s
}

// collect copies a sequence into a scratch list.
func collect(tx *keyspace.Tx, all iter.Seq[[]byte]) *scratch.List {
	list := tx.Scratch().List()
	for b := range all {
		list.Add(0, b)
	}
	return list
}

// anyEmpty reports whether any of the sets is empty.
func anyEmpty(sets []*collection.Set) bool {
	for _, s := range sets {
		if s.Len() == 0 {
			return true
		}
	}
	return false
}

// intersection returns the members that are in all sets.
func intersection(tx *keyspace.Tx, sets []*collection.Set) *scratch.List {
	if sets = distinctSets(sets); anyEmpty(sets) {
		return tx.Scratch().List()
	}
	return collect(tx, collection.Intersect(sets))
}

// setMatcher returns a function that reports whether s has a member of source. The members must be passed in their order.
func setMatcher(tx *keyspace.Tx, s, source *collection.Set) func(m []byte) bool {
	if tx.Level() < levelMergedSets {
		return s.Has
	}
	return s.Matcher(source)
}

// unionMembers iterates over the members that are in any of the sets, each once, in order of first appearance.
func unionMembers(tx *keyspace.Tx, sets []*collection.Set) iter.Seq[[]byte] {
	return func(yield func(m []byte) bool) {
		sets := distinctSets(sets)
		capacity := 0
		tx.Uncounted(func() {
			for i := 1; i < len(sets)-1; i++ {
				capacity += sets[i].Len()
			}
		})
		seen := tx.Scratch().Set(capacity) // members of the middle sets; the first is probed directly, and the last needs no tracking
		for i, s := range sets {
			var inFirst func(m []byte) bool
			if i > 0 {
				inFirst = setMatcher(tx, sets[0], s)
			}
			for m := range s.All() {
				switch {
				case i == 0:
				case inFirst(m), i < len(sets)-1 && !seen.Add(m), i == len(sets)-1 && seen.Has(m):
					continue
				}
				if !yield(m) {
					return
				}
			}
		}
	}
}

// union returns the members that are in any of the sets.
func union(tx *keyspace.Tx, sets []*collection.Set) *scratch.List {
	return collect(tx, unionMembers(tx, sets))
}

// difference returns the members of the first set that are in no other set, in the first set's order.
func difference(tx *keyspace.Tx, sets []*collection.Set) *scratch.List {
	members := tx.Scratch().List()
	inOthers, _ := diffFilter(tx, sets)
	for m := range sets[0].All() {
		if !inOthers(m) {
			members.Add(0, m)
		}
	}
	return members
}

// diffFilter returns a function that reports whether a member of the first set is in any other set. It either probes
// each set for each member, or makes one pass over the other sets in advance; subtracts reports the latter. It picks
// the cheaper method by the same estimate as Redis. The members must be passed in the order of the first set.
func diffFilter(tx *keyspace.Tx, sets []*collection.Set) (has func(m []byte) bool, subtracts bool) {
	var others []*collection.Set
	size := sets[0].Len()
	asking, subtracting := size, sets[0].Len()
	for _, s := range sets[1:] {
		if s.Len() > 0 {
			others = append(others, s)
			asking += sets[0].Len()
			subtracting += s.Len()
		}
	}
	others = distinctSets(others)
	if asking/2 <= subtracting {
		matchers := make([]func(m []byte) bool, len(others))
		for i, s := range others {
			matchers[i] = setMatcher(tx, s, sets[0])
		}
		return func(m []byte) bool {
			return slices.ContainsFunc(matchers, func(has func([]byte) bool) bool { return has(m) })
		}, false
	}
	subtracted := tx.Scratch().Set(size)
	for _, s := range others {
		inFirst := setMatcher(tx, sets[0], s)
		for m := range s.All() {
			if inFirst(m) {
				subtracted.Add(m)
			}
		}
	}
	return subtracted.Has, true
}
