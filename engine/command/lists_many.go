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

// The commands that move several elements from list to list.
var listMoveCommands = []Command{
	{
		Name: "BLMOVEM", Arity: -6, Flags: Write | DenyOOM | Blocking, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: popAtOnce,
		blocks: &blocking{pop: "LMOVEM", kind: value.List, read: readMoveMany},
		Group:  "list", Since: "8.10.0", Summary: "Moves elements from an end of a list to an end of another; waits until there are enough.",
		Syntax: "source destination wherefrom{LEFT|RIGHT} whereto{LEFT|RIGHT} timeout [how-many(selector{COUNT count|EXACTLY exactly:integer} ordering{OBO|BULK})]", Complexity: "O(M*log(N))",
	},
	{
		Name: "LMOVEM", Arity: -5, Flags: Write | DenyOOM, Keys: twoKeys(RW|Access|Delete, RW|Insert), Do: lMoveM,
		Group: "list", Since: "8.10.0", Summary: "Moves elements from an end of a list to an end of another.",
		Syntax: "source destination wherefrom{LEFT|RIGHT} whereto{LEFT|RIGHT} [how-many(selector{COUNT count|EXACTLY exactly:integer} ordering{OBO|BULK})]", Complexity: "O(M*log(N))",
	},
}

// moveOptions is how LMOVEM moves.
type moveOptions struct {
	from, to listEnd
	count    int64
	exactly  bool // as many, or none
	bulk     bool // the elements keep their order; otherwise they are moved one after the other
}

// parseMove reads the ends of LMOVEM, and what follows them; where one is wrong, it answers the error and returns false.
func parseMove(w reply.Writer, from, to []byte, rest [][]byte) (o moveOptions, ok bool) {
	if o.from, ok = endArg(w, from); !ok {
		return o, false
	}
	if o.to, ok = endArg(w, to); !ok {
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

// readMoveMany reads BLMOVEM.
func readMoveMany(x *Wanted, args [][]byte, w reply.Writer) (timeoutAt int, ok bool) {
	o, ok := parseMove(w, args[3], args[4], args[6:])
	x.Keys, x.options, x.Most = args[1:2], slices.Concat(args[2:5], args[6:]), o.count
	if o.exactly {
		x.Least = o.count
	}
	return 5, ok
}

func lMoveM(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	o, ok := parseMove(w, args[3], args[4], args[5:])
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
	block := o.taken(tx, s)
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
		tellMovedElements(tx, source, destination, o.from, o.to, o.put(tx, d, block))
	}
	tellMoved(tx, source, destination, o.from, o.to, left == 0 && !bytes.Equal(source, destination))
	w.Array(block.Len())
	for v := range block.Values() {
		w.Bulk(v)
	}
}

// taken copies the elements that will be moved, in the order that they will have.
func (o *moveOptions) taken(tx *keyspace.Tx, s *collection.List) *scratch.List {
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

// put adds elements, which keep their order, at the end where they belong. It returns them in the order in which it has pushed them.
func (o *moveOptions) put(tx *keyspace.Tx, d *collection.List, block *scratch.List) *scratch.List {
	push := d.Append
	if o.to == leftEnd {
		push, block = d.Prepend, reversed(tx, block)
	}
	for v := range block.Values() {
		push(v)
	}
	return block
}

// moveWithin moves elements within a list, which is never empty meanwhile: its key would lose its time to live.
func (o *moveOptions) moveWithin(tx *keyspace.Tx, s *collection.List, block *scratch.List) {
	if o.from != o.to && block.Len() < s.Len() {
		o.from.drop(s, block.Len())
		o.put(tx, s, block)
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
