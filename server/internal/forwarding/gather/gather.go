// Package gather runs a request on several shards: it divides the request into parts, issues them in rounds, checks that they cover
// their slots, and merges their replies. It does no I/O. The caller carries each part to its shard: over the client's upstreams,
// to a local replica in cluster mode, or as a request of package coordinator. Package route decides which requests are split.
package gather

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/resp"
)

// rule specifies how the replies to one command are merged.
type rule struct {
	// merge writes the reply, given the successful answers. If it is nil, they are all equal.
	merge func(x *Split, call int, list []answer, w *resp.Writer)
	// ignored has the beginnings of errors that do not count if another part has a different reply.
	ignored []string
	// weighted adds a DBSIZE for each shard, whose answer precedes the command's.
	weighted bool
}

var unavailable = []string{"-CLUSTERDOWN", "-TRYAGAIN"}

// rules has the commands that do not have the zero rule.
var rules = map[string]rule{
	"mget":   {merge: mergeValues},
	"del":    {merge: mergeSum},
	"unlink": {merge: mergeSum},
	"exists": {merge: mergeSum},
	"touch":  {merge: mergeSum},

	"dbsize":     {merge: mergeSum},
	"keys":       {merge: mergeKeys},
	"randomkey":  {merge: mergeRandom, weighted: true},
	"scan":       {merge: mergeScan},
	"bless|scan": {merge: mergeScan},

	"function|delete": {ignored: []string{"-ERR Library not found"}},
	"function|kill":   {ignored: []string{"-NOTBUSY"}},
	"script|kill":     {ignored: []string{"-NOTBUSY"}},
	"script|load":     {ignored: unavailable}, // a new leader lacks scripts in any case
	"script|show":     {ignored: append([]string{"-NOSCRIPT"}, unavailable...)},
	"script|exists":   {merge: mergeMinima},

	"wait":        {merge: mergeMinimum},
	"waitaof":     {merge: mergeMinima},
	"client|list": {merge: mergeClients, ignored: unavailable},
}

// Split is a request that runs in parts. The caller sets Shards or calls Divide, runs the rounds of Next, and calls Merge.
type Split struct {
	Calls       []route.Call // the command, or those of the transaction
	Transaction bool
	Writes      bool // it has side effects

	// Shards returns the shards that a command without keys covers now. If late is set, it includes those without slots.
	Shards func(late bool) []uint32
	Scan   Scan // for the scope route.Cursor
	// Uncovered has the slots that the parts have yet to report. It is nil if they prove their coverage in another way.
	Uncovered *index.Slots
	// Outdated is set, also by the caller, if slots have moved under the parts. The request must then start over.
	Outdated bool

	Parts    []*Part
	rounds   int
	keyParts [][]*Part // for each call, the part of each key
}

// Part is the share of one shard in a Split.
type Part struct {
	Shard    uint32
	Commands [][][]byte
	Indexes  []int // of those commands in Split.Calls
	round    int   // the one in which it runs, from 0

	// The caller sets the remaining fields.
	Reply resp.Reply   // owned by the part; empty if it has not run
	Slots *index.Slots // those that it has covered
	// ReadOnly is set if the part has no side effects, although other parts may have some.
	ReadOnly bool
	// Duplicates has the number of keys in each slot that the shard still lists, although another part covers it.
	Duplicates map[uint16]int64
}

// Divide adds one part for each shard that has keys of the calls. Messages get a second round, so that a subscriber that receives
// them sees the transaction's writes.
func (x *Split) Divide(t route.Table) {
	x.keyParts = make([][]*Part, len(x.Calls))
	for i, c := range x.Calls {
		if c.Divisible() {
			for args := range slices.Chunk(c.Args[1:], c.Descriptor.Keys[0].Step) {
				x.extend(t.ShardOf(c.DB, int(keyspace.Slot(args[0]))), i, args)
			}
			continue
		}
		slot := 0
		if at, _ := c.Descriptor.KeyPositions(c.Args, nil); len(at) > 0 && !c.Server { // the handler reports invalid arguments
			slot = int(keyspace.Slot(c.Args[at[0]]))
		}
		x.extend(t.ShardOf(c.DB, slot), i, c.Args[1:])
	}
}

// extend adds arguments of a call to the part of a shard.
func (x *Split) extend(shard uint32, call int, args [][]byte) {
	c, round := x.Calls[call], 0
	if c.Publishes {
		round = 1
	}
	at := slices.IndexFunc(x.Parts, func(p *Part) bool { return p.Shard == shard && p.round == round })
	if at < 0 {
		at, x.Parts = len(x.Parts), append(x.Parts, &Part{Shard: shard, round: round})
	}
	p := x.Parts[at]
	if len(p.Indexes) == 0 || p.Indexes[len(p.Indexes)-1] != call {
		p.Indexes, p.Commands = append(p.Indexes, call), append(p.Commands, [][]byte{c.Args[0]})
	}
	p.Commands[len(p.Commands)-1] = append(p.Commands[len(p.Commands)-1], args...)
	x.keyParts[call] = append(x.keyParts[call], p)
}

// Outcomes reports whether any part has succeeded, and whether any has failed.
func (x *Split) Outcomes() (succeeded, failed bool) {
	for a := range x.answers {
		succeeded, failed = succeeded || !a.failed(), failed || a.failed()
	}
	return succeeded, failed
}

// MayHaveApplied reports whether a part may have had an effect.
func (x *Split) MayHaveApplied() bool {
	return x.Writes && slices.ContainsFunc(slices.Collect(x.answers), answer.mayHaveApplied)
}

// Release removes the parts, and frees their replies.
func (x *Split) Release() {
	for _, p := range x.Parts {
		p.Reply.Release()
	}
	x.Parts = nil
}

// answer is the reply of a part, or an element of it.
type answer struct {
	resp.Reply
	part *Part
}

func (a answer) failed() bool { return HasPrefix(a.Reply, "-") }

func (a answer) mayHaveApplied() bool {
	return !a.part.ReadOnly && (!a.failed() || HasPrefix(a.Reply, "-"+Indeterminate))
}

// answers yields the replies that count.
func (x *Split) answers(yield func(answer) bool) {
	for _, p := range x.Parts {
		imported := p.round > 0 && HasPrefix(p.Reply, "-ERR Library") // the change has come with the shard's first slots
		if p.Reply.Len() > 0 && !imported && !yield(answer{p.Reply, p}) {
			return
		}
	}
}

// Merge writes the reply to the request. Only reads of a whole database have one without any part.
func (x *Split) Merge(w *resp.Writer) {
	if !x.Transaction {
		x.mergeCall(0, slices.Collect(x.answers), w)
		return
	}
	if x.writeFailure(slices.Collect(x.answers), w) {
		return
	}
	byCall := make([][]answer, len(x.Calls))
	for _, p := range x.Parts {
		list := elementsOf(p.Reply)
		if len(list) != len(p.Indexes) {
			w.Error(Indeterminate)
			return
		}
		for i, call := range p.Indexes {
			byCall[call] = append(byCall[call], answer{list[i], p})
		}
	}
	w.Array(len(byCall))
	for call, list := range byCall {
		x.mergeCall(call, list, w)
	}
}

// mergeCall writes the reply to one command, given those of the shards.
func (x *Split) mergeCall(call int, list []answer, w *resp.Writer) {
	rule := rules[x.Calls[call].Name]
	for _, ignored := range rule.ignored {
		if others := slices.DeleteFunc(slices.Clone(list), func(a answer) bool { return HasPrefix(a.Reply, ignored) }); len(others) > 0 {
			list = others
		}
	}
	switch {
	case x.writeFailure(list, w):
	case rule.merge == nil:
		w.Append(list[0].Reply)
	default:
		rule.merge(x, call, list, w)
	}
}

// writeFailure reports whether an answer is an error, and if so writes one. That is INDETERMINATE if a write may have been applied
// in part, unless the other shards merely have its library or function already.
func (x *Split) writeFailure(list []answer, w *resp.Writer) bool {
	at := slices.IndexFunc(list, func(a answer) bool {
		return a.failed() && !HasPrefix(a.Reply, "-ERR Library") && !HasPrefix(a.Reply, "-ERR Function")
	})
	if at >= 0 && x.Writes && slices.ContainsFunc(list, answer.mayHaveApplied) {
		w.Error(Indeterminate)
		return true
	}
	if at < 0 {
		at = slices.IndexFunc(list, answer.failed)
	}
	if at >= 0 {
		WriteError(w, list[at].Prefix(list[at].Len()))
	}
	return at >= 0
}
