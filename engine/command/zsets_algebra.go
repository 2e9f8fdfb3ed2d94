package command

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// zsetAlgebraCommands compute the union, intersection or difference of sorted sets. A plain set is accepted as a
// source, with a score of 1 for each member. The algorithms are in zsets_combine.go.
var zsetAlgebraCommands = []Command{
	{
		Name: "ZDIFF", Arity: -3, Flags: ReadOnly | MovableKeys | LongRead, Traits: GivesUpIfLong, Keys: numKeysSpec(1, RO|Access), Do: zDiff,
		Group: "sorted-set", Since: "6.2.0", Summary: "Returns the members of the first sorted set that are in none of the others.",
		Syntax: "numkeys key... [WITHSCORES]", Complexity: "O(N+M*log(M))",
	},
	{
		Name: "ZDIFFSTORE", Arity: -4, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: zStoreKeys, Do: zDiffStore,
		Group: "sorted-set", Since: "6.2.0", Summary: "Stores the members of the first sorted set that are in none of the others.",
		Syntax: "destination numkeys key...", Complexity: "O(N+M*log(M))",
	},
	{
		Name: "ZINTER", Arity: -3, Flags: ReadOnly | MovableKeys | LongRead, Traits: GivesUpIfLong, Keys: numKeysSpec(1, RO|Access), Do: zInter,
		Group: "sorted-set", Since: "6.2.0", Summary: "Returns the intersection of sorted sets, with aggregated scores.",
		Syntax: "numkeys key... [WEIGHTS weight...] [AGGREGATE aggregate{SUM|MIN|MAX|COUNT@8.8.0}] [WITHSCORES]", Complexity: "O(N*K+M*log(M))",
	},
	{
		Name: "ZINTERCARD", Arity: -3, Flags: ReadOnly | MovableKeys | LongRead, Traits: GivesUpIfLong, Keys: numKeysSpec(1, RO|Access),
		Do:    zInterCard,
		Group: "sorted-set", Since: "7.0.0", Summary: "Counts the members in the intersection of sorted sets, up to an optional limit.",
		Syntax: "numkeys key... [LIMIT limit]", Complexity: "O(N*K)",
	},
	{
		Name: "ZINTERSTORE", Arity: -4, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: zStoreKeys, Do: zInterStore,
		Group: "sorted-set", Since: "2.0.0", Summary: "Stores the intersection of sorted sets, with aggregated scores.",
		Syntax: "destination numkeys key... [WEIGHTS weight...] [AGGREGATE aggregate{SUM|MIN|MAX|COUNT@8.8.0}]", Complexity: "O(N*K+M*log(M))",
	},
	{
		Name: "ZUNION", Arity: -3, Flags: ReadOnly | MovableKeys | LongRead, Traits: GivesUpIfLong, Keys: numKeysSpec(1, RO|Access), Do: zUnion,
		Group: "sorted-set", Since: "6.2.0", Summary: "Returns the union of sorted sets, with aggregated scores.",
		Syntax: "numkeys key... [WEIGHTS weight...] [AGGREGATE aggregate{SUM|MIN|MAX|COUNT@8.8.0}] [WITHSCORES]", Complexity: "O(N+M*log(M))",
	},
	{
		Name: "ZUNIONSTORE", Arity: -4, Flags: Write | DenyOOM | MovableKeys, Grows: GrowsByKeys, Keys: zStoreKeys, Do: zUnionStore,
		Group: "sorted-set", Since: "2.0.0", Summary: "Stores the union of sorted sets, with aggregated scores.",
		Syntax: "destination numkeys key... [WEIGHTS weight...] [AGGREGATE aggregate{SUM|MIN|MAX|COUNT@8.8.0}]", Complexity: "O(N+M*log(M))",
	},
}

// numKeysSpec returns the specification of keys that follow their count, which is at position at.
func numKeysSpec(at int, use KeyUse) []KeySpec {
	return []KeySpec{{Numkeys: at, Step: 1, Use: use}}
}

// zStoreKeys specifies a destination key, followed by numkeys and the source keys.
var zStoreKeys = slices.Concat(oneKey(OW|Update), numKeysSpec(2, RO|Access))

// zSetOperation is a parsed union, intersection or difference, with its sources opened.
type zSetOperation struct {
	sources     []zSource
	combine     combination
	aggregate   aggregation
	anyOrder    bool // the sources may be read in any order, because no older script's cost depends on it
	keepsLeaves bool // lookups may use a collection.Prober, because no script pays for them
	fused       bool // see arch.Arithmetic
	withScores  bool
	limit       int64 // LIMIT of ZINTERCARD; 0 means none
}

// maxLoopMembers is the number of members in all sources up to which a set operation runs on an event loop.
const maxLoopMembers = 512

// zSetOperationVariant describes the syntax of one command.
type zSetOperationVariant struct {
	combine combination
	store   bool // a destination precedes numkeys
	count   bool // the reply is only the cardinality
}

func zUnion(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyCombined(tx, args, zOpUnion, w) }

func zInter(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyCombined(tx, args, zOpInter, w) }

func zDiff(tx *keyspace.Tx, args [][]byte, w reply.Writer) { replyCombined(tx, args, zOpDiff, w) }

func zUnionStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	storeCombined(tx, args, zOpUnion, w)
}

func zInterStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	storeCombined(tx, args, zOpInter, w)
}

func zDiffStore(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	storeCombined(tx, args, zOpDiff, w)
}

// replyCombined implements ZUNION, ZINTER and ZDIFF.
func replyCombined(tx *keyspace.Tx, args [][]byte, combine combination, w reply.Writer) {
	a, ok := zSetOperationVariant{combine: combine}.parse(tx, args, w)
	if !ok {
		return
	}
	members := a.members(tx)
	tx.StriveFor(members.Len())
	if a.withScores {
		w.Pairs(members.Len())
	} else {
		w.Array(members.Len())
	}
	for m, score := range members.all() {
		if a.withScores {
			w.Pair()
			w.Bulk(m)
			w.Double(score)
		} else {
			w.Bulk(m)
		}
	}
}

// storeCombined implements ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE.
func storeCombined(tx *keyspace.Tx, args [][]byte, combine combination, w reply.Writer) {
	a, ok := zSetOperationVariant{combine: combine, store: true}.parse(tx, args, w)
	if !ok {
		return
	}
	members := a.members(tx)
	tx.StriveFor(members.Len())
	storeZSet(tx, args[1], members, eventZStore[combine])
	w.Int(int64(members.Len()))
}

func zInterCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if a, ok := (zSetOperationVariant{combine: zOpInter, count: true}).parse(tx, args, w); ok {
		w.Int(a.countIntersection())
	}
}

// parse parses the command and opens its sources. On failure it writes the error and returns false. As in Redis, a key
// of the wrong type is reported before an invalid option.
func (f zSetOperationVariant) parse(tx *keyspace.Tx, args [][]byte, w reply.Writer) (a zSetOperation, ok bool) {
	at := 1
	if f.store {
		at = 2
	}
	n, ok := intArg(w, args[at])
	if !ok {
		return a, false
	}
	if n < 1 {
		w.Error("ERR at least 1 input key is needed for '" + strings.ToLower(string(args[0])) + "' command")
		return a, false
	}
	rest := args[at+1:]
	if n > int64(len(rest)) {
		w.Error(reply.Syntax)
		return a, false
	}
	a.combine, a.anyOrder = f.combine, !tx.Called() || tx.Level() >= levelHashOrderProbes
	a.fused = tx.Arithmetic().Fused
	a.keepsLeaves = !tx.Called()
	members := 0
	for _, key := range rest[:n] {
		source, ok := openZSource(tx, key, w)
		members += 1 + source.size
		// A worker also expires the keys behind one of the wrong type.
		if tx.Mode() == keyspace.Reading && !f.store && (!ok || members > maxLoopMembers || source.isLarge()) {
			tx.GiveUp()
			ok = false
		}
		if !ok {
			return a, false
		}
		a.sources = append(a.sources, source)
	}
	ok = a.parseOptions(f, rest[n:], tx.Level() >= levelAggregateCount, w)
	if a.aggregate == aggregateCount {
		for i := range a.sources {
			a.sources[i].unitScores = true
		}
	}
	return a, ok
}

// parseOptions parses the arguments after the keys. It accepts AGGREGATE COUNT only if counts is set. On failure it
// writes the error and returns false.
func (a *zSetOperation) parseOptions(f zSetOperationVariant, args [][]byte, counts bool, w reply.Writer) bool {
	combines := f.combine != zOpDiff && !f.count
	for len(args) > 0 {
		used := 2
		switch {
		case combines && len(args) > len(a.sources) && isWord(args[0], "WEIGHTS"):
			used = 1 + len(a.sources)
			for i := range a.sources {
				weight, ok := value.ParseDouble(args[1+i])
				if !ok {
					w.Error("ERR weight value is not a float")
					return false
				}
				a.sources[i].weight = weight
			}
		case combines && len(args) > 1 && isWord(args[0], "AGGREGATE"):
			switch {
			case isWord(args[1], "SUM"):
				a.aggregate = aggregateSum
			case isWord(args[1], "MIN"):
				a.aggregate = aggregateMin
			case isWord(args[1], "MAX"):
				a.aggregate = aggregateMax
			case counts && isWord(args[1], "COUNT"):
				a.aggregate = aggregateCount
			default:
				w.Error(reply.Syntax)
				return false
			}
		case !f.store && !f.count && isWord(args[0], "WITHSCORES"):
			used, a.withScores = 1, true
		case f.count && len(args) > 1 && isWord(args[0], "LIMIT"):
			limit, ok := value.ParseInt(args[1])
			if !ok || limit < 0 {
				w.Error("ERR LIMIT can't be negative")
				return false
			}
			a.limit = limit
		default:
			w.Error(reply.Syntax)
			return false
		}
		args = args[used:]
	}
	return true
}

// zSource is one input of a set operation: a sorted set or a plain set.
type zSource struct {
	sorted     *collection.ZSet // nil if the source is a plain set
	plain      *collection.Set
	prober     *collection.Prober // of sorted, or nil
	size       int
	weight     float64
	unitScores bool // treat every score as 1, for AGGREGATE COUNT
}

// openZSource opens the set or sorted set at key. A missing key yields an empty source. If the key holds another type,
// openZSource writes the error and returns false.
func openZSource(tx *keyspace.Tx, key []byte, w reply.Writer) (s zSource, ok bool) {
	s.weight = 1
	if tx.Kind(tx.DB(), key) == value.Set {
		s.plain = tx.Set(tx.DB(), key)
		s.size = s.plain.Len()
		return s, true
	}
	if s.sorted, ok = openZSet(tx, key, w); ok {
		s.size = s.sorted.Len()
	}
	return s, ok
}

func (s *zSource) isLarge() bool {
	return s.size > 0 && (s.sorted != nil && s.sorted.Large() || s.plain != nil && s.plain.Large())
}
