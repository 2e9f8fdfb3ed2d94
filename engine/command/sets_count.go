package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/hll"
)

// setCountCommands return the cardinality of a set operation. The descriptor of SINTERCARD is in setCommands.
var setCountCommands = []Command{
	{
		Name: "SDIFFCARD", Arity: -3, Flags: ReadOnly | MovableKeys, Do: sDiffCard, Keys: numKeysSpec(1, RO|Access),
		Group: "set", Since: "8.10.0", Summary: "Counts the members of the first set that are in none of the others, up to an optional limit.",
		Syntax: "numkeys key... [LIMIT limit]", Complexity: "O(N)",
	},
	{
		Name: "SUNIONCARD", Arity: -3, Flags: ReadOnly | MovableKeys, Do: sUnionCard, Keys: numKeysSpec(1, RO|Access),
		Group: "set", Since: "8.10.0", Summary: "Counts the members in the union of sets, up to an optional limit.",
		Syntax: "numkeys key... [APPROX] [LIMIT limit]", Complexity: "O(N)",
	},
}

// cardinalityQuery holds the parsed arguments of SINTERCARD, SDIFFCARD or SUNIONCARD.
type cardinalityQuery struct {
	sets   []*collection.Set
	limit  int64 // stop counting here; 0 means no limit
	approx bool  // APPROX: an estimate is sufficient
}

// parseCardinalityQuery parses the arguments and opens the sets. It accepts APPROX only if approx is set. On failure it
// writes the error and returns false.
func parseCardinalityQuery(tx *keyspace.Tx, args [][]byte, approx bool, w reply.Writer) (c cardinalityQuery, ok bool) {
	const noNumber = "ERR numkeys should be greater than 0"
	n, ok := atLeastArg(w, args[1], 1, noNumber)
	if !ok {
		return c, false
	}
	if n > int64(len(args)-2) {
		w.Error("ERR Number of keys can't be greater than number of args")
		return c, false
	}
	keys, options := args[2:2+n], args[2+n:]
	for len(options) > 0 {
		switch {
		case approx && isWord(options[0], "APPROX"):
			c.approx, options = true, options[1:]
		case len(options) > 1 && isWord(options[0], "LIMIT"):
			if c.limit, ok = atLeastArg(w, options[1], 0, "ERR LIMIT can't be negative"); !ok {
				return c, false
			}
			options = options[2:]
		default:
			w.Error(reply.Syntax)
			return c, false
		}
	}
	c.sets, ok = openSets(tx, keys, w)
	return c, ok
}

func sInterCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	c, ok := parseCardinalityQuery(tx, args, false, w)
	if !ok {
		return
	}
	var count int64
	if sets := distinctSets(c.sets); !anyEmpty(sets) {
		for range collection.Intersect(sets) {
			if count++; count == c.limit {
				break
			}
		}
	}
	w.Int(count)
}

func sDiffCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	c, ok := parseCardinalityQuery(tx, args, false, w)
	if !ok {
		return
	}
	var count int64
	inOthers, _ := diffFilter(tx, c.sets)
	for m := range c.sets[0].All() {
		if !inOthers(m) {
			if count++; count == c.limit {
				break
			}
		}
	}
	w.Int(count)
}

func sUnionCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	c, ok := parseCardinalityQuery(tx, args, true, w)
	switch {
	case !ok:
	case c.approx:
		w.Int(c.estimate())
	default:
		var count int64
		for range unionMembers(tx, c.sets) {
			if count++; count == c.limit {
				break
			}
		}
		w.Int(count)
	}
}

// estimate returns the approximate size of the union, up to the limit. It uses a HyperLogLog, so its memory use is
// constant.
func (c *cardinalityQuery) estimate() int64 {
	var r hll.Registers
	for _, s := range distinctSets(c.sets) {
		for m := range s.All() {
			register, run := hll.Place(m)
			r[register] = max(r[register], run)
		}
	}
	n := int64(r.Count())
	if c.limit > 0 {
		n = min(n, c.limit)
	}
	return n
}
