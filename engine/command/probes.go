package command

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// A probe stands in for a write's handler in a trial run (keyspace.Trials). It reads the nodes that the write will change, and
// returns. A handler's own trial ends in a panic at its first change, which is slower, and reaches only the first element of a
// command that names several. A command that declares its elements (Command.elements) needs no probe of its own.

// Try runs the command in a trial transaction.
func (c *Command) Try(tx *keyspace.Tx, args [][]byte) {
	if c.probe != nil {
		c.probe(tx, args)
		return
	}
	if c.elements != nil {
		if list, step := c.elements(args); len(list) > 0 {
			probeElements(tx, args[1], list, step)
			return
		}
	}
	c.Do(tx, args, reply.Discard)
}

// ProbesListEnd reports whether the command's trial reads only one end of the list at args[1], and so depends on no other argument.
func (c *Command) ProbesListEnd(args [][]byte) bool {
	pushes := c.Flags&DenyOOM != 0
	return c.probe != nil && c.Group == "list" && (pushes || len(args) == 2)
}

// probeElements finds every step-th field or member of a list in the collection at key.
func probeElements(tx *keyspace.Tx, key []byte, list [][]byte, step int) {
	db, kind := tx.DB(), tx.Kind(tx.DB(), key)
	var hash *collection.Hash
	var set *collection.Set
	var sorted *collection.ZSet
	switch kind {
	case value.Hash:
		hash = tx.Hash(db, key)
	case value.Set:
		set = tx.Set(db, key)
		hash = set.Timed()
	case value.ZSet:
		sorted = tx.ZSet(db, key)
	}
	for i := 0; i < len(list); i += step {
		switch {
		case hash != nil:
			hash.Locate(list[i])
		case set != nil:
			set.Has(list[i])
		case sorted != nil:
			sorted.Rank(list[i]) // in the order of hashes and in the order of scores
		}
	}
}

func probeSMove(tx *keyspace.Tx, args [][]byte) {
	probeElements(tx, args[1], args[3:], 1)
	probeElements(tx, args[2], args[3:], 1)
}

// probedIDs reports whether the transaction is a trial. If so, it finds the entries with the given IDs if withEntries is set,
// and their pending entries in the groups.
func probedIDs(tx *keyspace.Tx, s *collection.Stream, ids []value.EntryID, withEntries bool, groups ...namedGroup) bool {
	if tx.Mode() != keyspace.Trying {
		return false
	}
	for _, id := range ids {
		if withEntries {
			s.Has(id)
		}
		for _, g := range groups {
			s.LocatePending(g.Group, id)
		}
	}
	return true
}

// probeAutoClaim finds the first limit pending entries from an ID on. The trial's limit on nodes bounds their number.
func (x *claimer) probeAutoClaim(from value.EntryID, limit int64) {
	for p := range x.s.PendingFrom(x.g, from) {
		probedIDs(x.tx, x.s, []value.EntryID{p.ID}, true, namedGroup{Group: x.g})
		if limit--; limit == 0 {
			return
		}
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
		probeScore(z, pairs[1], score, increments)
	}
}

func probeScore(z *collection.ZSet, member []byte, score float64, increments bool) {
	if _, found := z.Rank(member); found && increments {
		old, _ := z.Score(member)
		score += old
	}
	z.Below(score, false)
}

// probeItems returns the probe of a write to a filter or sketch. It passes the command's items to a read that looks them up.
func probeItems(read Handler, items elementsFunc) func(*keyspace.Tx, [][]byte) {
	return func(tx *keyspace.Tx, args [][]byte) {
		readArgs := args[:2:2]
		for list, step := items(args); len(list) > 0; list = list[min(step, len(list)):] {
			readArgs = append(readArgs, list[0])
		}
		if len(readArgs) > 2 {
			read(tx, readArgs, reply.Discard)
		}
	}
}

// itemsAfterKeyword returns the items of BF.INSERT and CF.INSERT.
func itemsAfterKeyword(args [][]byte) (items [][]byte, step int) {
	options := args[2:]
	return options[slices.IndexFunc(options, func(a []byte) bool { return isWord(a, "ITEMS") })+1:], 1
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
