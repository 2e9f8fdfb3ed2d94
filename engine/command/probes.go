package command

import (
	"bytes"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// A probe stands in for a write's handler in a trial run (keyspace.Trials). It reads the nodes that the write will change, and
// returns. A handler's own trial ends in a panic at its first change, which is slower, and reaches only the first element of a
// command that names several.

// Try runs the command in a trial transaction.
func (c *Command) Try(tx *keyspace.Tx, args [][]byte) {
	if c.probe != nil {
		c.probe(tx, args)
	} else {
		c.Do(tx, args, reply.Discard)
	}
}

// ProbesListEnd reports whether the command's trial reads only one end of the list at args[1], and so depends on no other argument.
func (c *Command) ProbesListEnd(args [][]byte) bool {
	pushes := c.Flags&DenyOOM != 0
	return c.probe != nil && c.Group == "list" && (pushes || len(args) == 2)
}

// probeFieldPairs reads every other argument after the key as a field of a hash.
func probeFieldPairs(tx *keyspace.Tx, args [][]byte) { probeFieldsByStep(tx, args, 2) }

// probeFields reads every argument after the key as a field of a hash.
func probeFields(tx *keyspace.Tx, args [][]byte) { probeFieldsByStep(tx, args, 1) }

func probeFieldsByStep(tx *keyspace.Tx, args [][]byte, step int) {
	if tx.Kind(tx.DB(), args[1]) != value.Hash {
		return
	}
	h := tx.Hash(tx.DB(), args[1])
	for i := 2; i < len(args); i += step {
		h.Get(args[i])
	}
}

func probeSetMembers(tx *keyspace.Tx, args [][]byte) {
	if tx.Kind(tx.DB(), args[1]) != value.Set {
		return
	}
	s := tx.Set(tx.DB(), args[1])
	for _, member := range args[2:] {
		s.Has(member)
	}
}

// probeZSetMembers finds members in the order of hashes and in the order of scores.
func probeZSetMembers(tx *keyspace.Tx, args [][]byte) {
	if tx.Kind(tx.DB(), args[1]) != value.ZSet {
		return
	}
	z := tx.ZSet(tx.DB(), args[1])
	for _, member := range args[2:] {
		z.Rank(member)
	}
}

func probeZAdd(tx *keyspace.Tx, args [][]byte) {
	o, pairs := parseZAddOptions(args[2:])
	probeScores(tx, args[1], pairs, o.incr)
}

func probeZIncrBy(tx *keyspace.Tx, args [][]byte) { probeScores(tx, args[1], args[2:], true) }

// probeScores finds the old and the new position of each pair of a score and a member.
func probeScores(tx *keyspace.Tx, key []byte, pairs [][]byte, increments bool) {
	if tx.Kind(tx.DB(), key) != value.ZSet {
		return
	}
	z := tx.ZSet(tx.DB(), key)
	for ; len(pairs) >= 2; pairs = pairs[2:] {
		score, ok := scoreArg(reply.Discard, pairs[0])
		if !ok {
			return
		}
		if _, found := z.Rank(pairs[1]); found && increments {
			old, _ := z.Score(pairs[1])
			score += old
		}
		z.Below(score, false)
	}
}

func (e listEnd) probePush(tx *keyspace.Tx, args [][]byte) {
	if tx.Kind(tx.DB(), args[1]) == value.List {
		e.peek(tx.List(tx.DB(), args[1]))
	}
}

func (e listEnd) probePop(tx *keyspace.Tx, args [][]byte) {
	if len(args) > 2 { // the handler reads all elements before it removes them
		popElements(tx, args, reply.Discard, e, "")
		return
	}
	e.probePush(tx, args)
}

func probeXAdd(tx *keyspace.Tx, args [][]byte) {
	trims := bytes.EqualFold(args[2], []byte("MAXLEN")) || bytes.EqualFold(args[2], []byte("MINID"))
	if !trims && string(args[2]) != "*" { // other options may need other nodes
		xAdd(tx, args, reply.Discard)
		return
	}
	if tx.Kind(tx.DB(), args[1]) != value.Stream {
		return
	}
	s := tx.Stream(tx.DB(), args[1])
	s.Last()
	if trims {
		s.First()
	}
}
