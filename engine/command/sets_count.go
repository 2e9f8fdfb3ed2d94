package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/hll"
)

// The commands that count what several sets have together. SINTERCARD's row is among those of sets.
var setCountCommands = []Command{
	{
		Name: "SDIFFCARD", Arity: -3, Flags: ReadOnly | MovableKeys, Do: sDiffCard, Keys: numberedKeySpec(1, RO|Access),
		Group: "set", Since: "8.10.0", Summary: "Returns how many members of a set no other of the sets has, or a limit.",
		Syntax: "numkeys key... [LIMIT limit]", Complexity: "O(N)",
	},
	{
		Name: "SUNIONCARD", Arity: -3, Flags: ReadOnly | MovableKeys, Do: sUnionCard, Keys: numberedKeySpec(1, RO|Access),
		Group: "set", Since: "8.10.0", Summary: "Returns how many members the sets have together, or a limit.",
		Syntax: "numkeys key... [APPROX] [LIMIT limit]", Complexity: "O(N)",
	},
}

// counting is what a command counts, and up to which number; 0: without a limit.
type counting struct {
	sets   []*collection.Set
	limit  int64
	approx bool // an estimate will do
}

// countingArgs reads the arguments of a command that counts, and opens its sets; where that fails, it answers the error and returns false.
func countingArgs(tx *keyspace.Tx, args [][]byte, approx bool, w reply.Writer) (c counting, ok bool) {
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
	c, ok := countingArgs(tx, args, false, w)
	if !ok {
		return
	}
	var count int64
	if sets := differentSets(c.sets); !anyEmpty(sets) {
		for range collection.Intersect(sets) {
			if count++; count == c.limit {
				break
			}
		}
	}
	w.Int(count)
}

func sDiffCard(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	c, ok := countingArgs(tx, args, false, w)
	if !ok {
		return
	}
	var count int64
	inOthers, _ := othersOf(tx, c.sets)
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
	c, ok := countingArgs(tx, args, true, w)
	switch {
	case !ok:
	case c.approx:
		w.Int(c.estimate())
	default:
		var count int64
		for range united(tx, c.sets) {
			if count++; count == c.limit {
				break
			}
		}
		w.Int(count)
	}
}

// estimate is about how many members the sets have together. It needs little memory.
func (c *counting) estimate() int64 {
	var r hll.Registers
	for _, s := range differentSets(c.sets) {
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
