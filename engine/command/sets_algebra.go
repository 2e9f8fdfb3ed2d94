package command

import (
	"iter"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// openSets opens the sets under keys; a key that does not exist is an empty one. A key that is repeated after the first one is the same set. ok is
// false where one holds another kind: then the error has been answered.
func openSets(tx *keyspace.Tx, keys [][]byte, w reply.Writer) (sets []*collection.Set, ok bool) {
	sets = make([]*collection.Set, len(keys))
	var opened map[string]*collection.Set // after the first: others are asked for its members while it is gone through
	if len(keys) > 2 && tx.Level() >= repeatsAreFree {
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
	replyCalculated(tx, args, intersection, w)
}

func sUnion(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyCalculated(tx, args, union, w) }

func sDiff(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyCalculated(tx, args, difference, w) }

func replyCalculated(tx *keyspace.Tx, args [][]byte, calculate func(*keyspace.Tx, []*collection.Set) *scratch.List, w reply.Writer) {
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
	if sets, ok := openSets(tx, args[2:], w); ok {
		storeSet(tx, args[1], union(tx, sets), eventSUnionStore, w)
	}
}

// sDiffStore has the destination hold for a moment what Redis, where it subtracts, has it hold: all of the first set. OBJECT ENCODING
// depends on the members that a set once had.
func sDiffStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	sets, ok := openSets(tx, args[2:], w)
	if !ok {
		return
	}
	members, others := tx.Scratch().List(), tx.Scratch().List()
	inOthers, subtracts := othersOf(tx, sets)
	for m := range sets[0].All() {
		if !inOthers(m) {
			members.Add(0, m)
		} else if subtracts {
			others.Add(0, m)
		}
	}
	s := storeSet(tx, args[1], members, eventSDiffStore, w)
	if s.Len() == 0 {
		return
	}
	for m := range others.Values() {
		s.Add(m)
	}
	for m := range others.Values() {
		s.Remove(m)
	}
}

// storeSet puts members under key, in place of what was there, and answers with their number. No set that was opened
// before may be used after it.
func storeSet(tx *keyspace.Tx, key []byte, members *scratch.List, e keyspace.Event, w reply.Writer) *collection.Set {
	there := tx.Clear(tx.DB(), key)
	s := tx.Set(tx.DB(), key)
	s.Fill(members.Len(), members.Values())
	tellStored(tx, key, e, members.Len() > 0, there)
	w.Int(int64(members.Len()))
	return s
}

// collect copies a sequence into a list.
func collect(tx *keyspace.Tx, all iter.Seq[[]byte]) *scratch.List {
	list := tx.Scratch().List()
	for b := range all {
		list.Add(0, b)
	}
	return list
}

// anyEmpty says whether one of the sets has no members.
func anyEmpty(sets []*collection.Set) bool {
	for _, s := range sets {
		if s.Len() == 0 {
			return true
		}
	}
	return false
}

// intersection is the members that all of the sets have.
func intersection(tx *keyspace.Tx, sets []*collection.Set) *scratch.List {
	if sets = differentSets(sets); anyEmpty(sets) {
		return tx.Scratch().List()
	}
	return collect(tx, collection.Intersect(sets))
}

// united goes through the members that any of the sets has, each once, in the order in which they appear.
func united(tx *keyspace.Tx, sets []*collection.Set) iter.Seq[[]byte] {
	return func(yield func(m []byte) bool) {
		sets := differentSets(sets)
		capacity := 0
		tx.Uncounted(func() {
			for i := 1; i < len(sets)-1; i++ {
				capacity += sets[i].Len()
			}
		})
		seen := tx.Scratch().Set(capacity) // in the sets between the first, which can be asked, and the last, which nothing follows
		for i, s := range sets {
			for m := range s.All() {
				switch {
				case i == 0:
				case sets[0].Has(m), i < len(sets)-1 && !seen.Add(m), i == len(sets)-1 && seen.Has(m):
					continue
				}
				if !yield(m) {
					return
				}
			}
		}
	}
}

// union is the members that any of the sets has.
func union(tx *keyspace.Tx, sets []*collection.Set) *scratch.List {
	return collect(tx, united(tx, sets))
}

// difference is the members of the first set that no other has, in the first one's order.
func difference(tx *keyspace.Tx, sets []*collection.Set) *scratch.List {
	members := tx.Scratch().List()
	inOthers, _ := othersOf(tx, sets)
	for m := range sets[0].All() {
		if !inOthers(m) {
			members.Add(0, m)
		}
	}
	return members
}

// othersOf says how to tell whether another set than the first has one of the first's members. To ask every set costs
// the first one's size for each of them, at worst; to subtract them beforehand costs the size of all. Redis chooses by
// the same measure.
func othersOf(tx *keyspace.Tx, sets []*collection.Set) (has func(m []byte) bool, subtracts bool) {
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
	others = differentSets(others)
	if asking/2 <= subtracting {
		return func(m []byte) bool {
			return slices.ContainsFunc(others, func(s *collection.Set) bool { return s.Has(m) })
		}, false
	}
	subtracted := tx.Scratch().Set(size)
	for _, s := range others {
		for m := range s.All() {
			if sets[0].Has(m) {
				subtracted.Add(m)
			}
		}
	}
	return subtracted.Has, true
}
