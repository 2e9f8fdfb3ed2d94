package command

import (
	"bytes"
	"slices"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// listMoveCommands move several elements from one list to another.
var listMoveCommands = []Command{
	{
		Name: "BLMOVEM", Arity: -6, Flags: Write | DenyOOM | Blocking, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: popWithoutBlocking, record: byHandlerAcrossKeys,
		blockSpec: &blockingSpec{popCommand: "LMOVEM", kind: value.List, parse: parseBLMoveM},
		Group:     "list", Since: "8.10.0", Summary: "Moves multiple elements from one list to another. Blocks until the source has enough.",
		Syntax: "source destination wherefrom{LEFT|RIGHT} whereto{LEFT|RIGHT} timeout [how-many(selector{COUNT count|EXACTLY exactly:integer} ordering{OBO|BULK})]", Complexity: "O(M*log(N))",
	},
	{
		Name: "LMOVEM", Arity: -5, Flags: Write | DenyOOM, Traits: Drains, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: lMoveM, record: byHandlerAcrossKeys,
		Group: "list", Since: "8.10.0", Summary: "Moves multiple elements from one list to another.",
		Syntax: "source destination wherefrom{LEFT|RIGHT} whereto{LEFT|RIGHT} [how-many(selector{COUNT count|EXACTLY exactly:integer} ordering{OBO|BULK})]", Complexity: "O(M*log(N))",
	},
}

// moveOptions are the options of LMOVEM and BLMOVEM.
type moveOptions struct {
	from, to listEnd
	count    int64
	exactly  bool // EXACTLY: move count elements or none
	bulk     bool // BULK: preserve the order; otherwise move the elements one by one
}

// parseMoveOptions parses the two list ends and the remaining options. On failure it writes the error and returns
// false.
func parseMoveOptions(w reply.Writer, from, to []byte, rest [][]byte) (o moveOptions, ok bool) {
	if o.from, ok = listEndArg(w, from); !ok {
		return o, false
	}
	if o.to, ok = listEndArg(w, to); !ok {
		return o, false
	}
	if len(rest) == 0 {
		o.count = 1
		return o, true
	}
	o.exactly = isWord(rest[0], "EXACTLY")
	if len(rest) != 3 || !o.exactly && !isWord(rest[0], "COUNT") {
		w.Error(reply.Syntax)
		return o, false
	}
	if o.count, ok = atLeastArg(w, rest[1], 1, "ERR count should be greater than 0"); !ok {
		return o, false
	}
	if o.bulk = isWord(rest[2], "BULK"); !o.bulk && !isWord(rest[2], "OBO") {
		w.Error(reply.Syntax)
		return o, false
	}
	return o, true
}

// parseBLMoveM implements blockingSpec.parse for BLMOVEM.
func parseBLMoveM(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	o, ok := parseMoveOptions(w, args[3], args[4], args[6:])
	x.Keys, x.popArgs, x.Most = args[1:2], slices.Concat(args[2:5], args[6:]), o.count
	if o.exactly {
		x.Least = o.count
	}
	return 5, ok
}

func lMoveM(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parseMoveOptions(w, args[3], args[4], args[5:])
	if !ok {
		return
	}
	source, destination := args[1], args[2]
	s, ok := openList(tx, source, w)
	if !ok {
		return
	}
	if s.Len() == 0 || o.exactly && int64(s.Len()) < o.count {
		w.NullArray()
		return
	}
	block := o.copyBlock(tx, s)
	left := s.Len() - block.Len()
	if bytes.Equal(source, destination) {
		o.moveWithin(tx, s, block)
		tx.Touched(tx.DB(), source)
	} else {
		d, ok := openList(tx, destination, w)
		if !ok {
			return
		}
		o.from.drop(s, block.Len())
		recordMovedElements(tx, source, destination, o.from, o.to, o.pushBlock(tx, d, block))
		tx.NoteTakenJob()
	}
	emitMoveEvents(tx, source, destination, o.from, o.to, left == 0 && !bytes.Equal(source, destination))
	w.Array(block.Len())
	for v := range block.Values() {
		w.Bulk(v)
	}
}

// copyBlock returns copies of the elements of s that will be moved, in the order that they will have in the
// destination.
func (o *moveOptions) copyBlock(tx *keyspace.Tx, s *collection.List) *scratch.List {
	block, n := tx.Scratch().List(), int(min(o.count, int64(s.Len())))
	elements := s.From(0)
	if o.from == rightEnd {
		elements = s.Backward(s.Len() - 1)
	}
	for _, v := range elements {
		block.Add(0, v)
		if block.Len() == n {
			break
		}
	}
	if o.bulk && o.from == rightEnd || !o.bulk && o.to == leftEnd {
		defer block.Close()
		return reversed(tx, block)
	}
	return block
}

// pushBlock adds block to the destination end of d, preserving its order. It returns the elements in the order in which
// they were pushed.
func (o *moveOptions) pushBlock(tx *keyspace.Tx, d *collection.List, block *scratch.List) *scratch.List {
	push := d.Append
	if o.to == leftEnd {
		push, block = d.Prepend, reversed(tx, block)
	}
	for v := range block.Values() {
		push(v)
	}
	return block
}

// moveWithin moves block within one list. The list is never empty in between, which would delete the key and lose its
// TTL.
func (o *moveOptions) moveWithin(tx *keyspace.Tx, s *collection.List, block *scratch.List) {
	if o.from != o.to && block.Len() < s.Len() {
		o.from.drop(s, block.Len())
		o.pushBlock(tx, s, block)
		return
	}
	i := 0
	if o.to == rightEnd {
		i = s.Len() - block.Len()
	}
	for v := range block.Values() {
		s.Set(i, v)
		i++
	}
}
