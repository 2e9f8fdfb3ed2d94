package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The commands of Redis 8.2 that look at groups before they remove entries.
var laterStreamCommands = []Command{
	{
		Name: "XACKDEL", Arity: -6, Flags: Write | Fast, Keys: oneKey(RW | Update | Delete), Do: xAckDel,
		Group: "stream", Since: "8.2.0", Summary: "Ends that entries are pending in a group, and removes them from the stream.",
		Syntax: "key group " + idsSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "XDELEX", Arity: -5, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: xDelEx,
		Group: "stream", Since: "8.2.0", Summary: "Removes entries from a stream, if its groups allow it, and says what became of each.",
		Syntax: "key " + idsSyntax, Complexity: "O(M*log(N))",
	},
}

const idsSyntax = "[condition{KEEPREF|DELREF|ACKED}] IDS ids(numids:integer id...)"

// refPolicy says what becomes of groups that know an entry which is to be removed.
type refPolicy uint8

const (
	keepRefs refPolicy = iota // KEEPREF: it stays pending where it is
	dropRefs                  // DELREF: it is pending nowhere any more
	noRefs                    // ACKED: it is only removed if all groups have read and acknowledged it
)

// refOption reads the word for a policy.
func refOption(arg []byte) (p refPolicy, ok bool) {
	switch {
	case isWord(arg, "KEEPREF"):
		return keepRefs, true
	case isWord(arg, "DELREF"):
		return dropRefs, true
	case isWord(arg, "ACKED"):
		return noRefs, true
	}
	return keepRefs, false
}

// references are what a stream's groups know of its entries.
type references struct {
	s      *collection.Stream
	groups []namedGroup
	read   value.EntryID // up to here all groups have read

	keepsMissing bool // ACKED reports an ID that a group refers to as kept, even if there is no such entry
}

func referencesOf(s *collection.Stream) references {
	r := references{s: s, groups: groupsOf(s), read: value.LastEntryID}
	for _, g := range r.groups {
		if g.Last.Compare(r.read) < 0 {
			r.read = g.Last
		}
	}
	return r
}

// has says whether a group has still to read or to acknowledge an entry.
func (r *references) has(id value.EntryID) bool {
	if id.Compare(r.read) > 0 {
		return true
	}
	for _, g := range r.groups {
		if _, ok := r.s.Pending(g.Group, id); ok {
			return true
		}
	}
	return false
}

// drop has an entry pending nowhere any more.
func (r *references) drop(id value.EntryID) {
	for _, g := range r.groups {
		r.s.Acknowledge(g.Group, id)
	}
}

// The results for each entry in the replies of XDELEX and XACKDEL.
const (
	entryMissing = -1
	entryRemoved = 1
	entryKept    = 2 // since a group needs it
)

// remove removes an entry as the policy allows.
func (r *references) remove(id value.EntryID, p refPolicy) int64 {
	switch {
	case p == dropRefs:
		r.drop(id)
	case p == noRefs && (r.keepsMissing || r.s.Has(id)) && r.has(id):
		return entryKept
	}
	if r.s.Delete(id) {
		return entryRemoved
	}
	return entryMissing
}

// idsArgs reads a policy and the IDs after IDS; where they are wrong, it answers the error and returns false.
func idsArgs(args [][]byte, w reply.Writer) (p refPolicy, ids [][]byte, ok bool) {
	chosen := false
	for i := 0; i < len(args); i++ {
		if policy, ok := refOption(args[i]); ok && !chosen {
			p, chosen = policy, true
			continue
		}
		if !isWord(args[i], "IDS") || i+1 == len(args) {
			w.Error(reply.Syntax)
			return p, nil, false
		}
		n, ok := atLeastArg(w, args[i+1], 1, "ERR Number of IDs must be a positive integer")
		if !ok {
			return p, nil, false
		}
		rest := args[i+2:]
		if n > int64(len(rest)) {
			w.Error("ERR The `numids` parameter must match the number of arguments")
			return p, nil, false
		}
		ids = rest[:n]
		i += 1 + int(n)
	}
	if ids == nil {
		w.Error(reply.Syntax)
		return p, nil, false
	}
	return p, ids, true
}

func replyMissing(n int, w reply.Writer) {
	w.Array(n)
	for range n {
		w.Int(entryMissing)
	}
}

func xDelEx(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openStream(tx, args[1], w)
	if !ok {
		return
	}
	policy, texts, ok := idsArgs(args[2:], w)
	if !ok {
		return
	}
	if s == nil {
		replyMissing(len(texts), w)
		return
	}
	ids, ok := idArgs(w, texts)
	if !ok {
		return
	}
	refs, removed := referencesOf(s), false
	refs.keepsMissing = tx.Level() >= redis8Checks
	w.Array(len(ids))
	for _, id := range ids {
		became := refs.remove(id, policy)
		removed = removed || became == entryRemoved
		w.Int(became)
	}
	if removed {
		tx.Tell(tx.DB(), args[1], eventXDel)
	}
}

func xAckDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openStream(tx, args[1], w)
	if !ok {
		return
	}
	policy, texts, ok := idsArgs(args[3:], w)
	if !ok {
		return
	}
	var g collection.Group
	if s != nil {
		g, ok = s.Group(args[2])
	}
	if s == nil || !ok {
		replyMissing(len(texts), w)
		return
	}
	ids, ok := idArgs(w, texts)
	if !ok {
		return
	}
	refs, removed := referencesOf(s), false
	refs.keepsMissing = tx.Level() >= redis8Checks
	w.Array(len(ids))
	for _, id := range ids {
		if !s.Acknowledge(g, id) {
			w.Int(entryMissing)
			continue
		}
		became := refs.remove(id, policy)
		removed = removed || became == entryRemoved
		w.Int(max(became, entryRemoved)) // it was acknowledged, and is not there
	}
	if removed {
		tx.Tell(tx.DB(), args[1], eventXDel)
	}
}

// trim removes up to n of the first scan entries as the policy allows, the first ones first, and returns how many. Between entries that
// are pending it removes whole runs, without a look at each.
func (r *references) trim(n, scan int, p refPolicy) (removed int) {
	end := min(r.s.Len(), scan)
	if next, ok := r.read.Next(); ok && p == noRefs {
		end = min(r.s.Before(next), end) // what comes later has still to be read
	}
	pending := pendingEntries{of: r}
	for at := 0; removed < n && at+removed < end; { // the entries before place at stay
		run := min(n-removed, end-removed-at)
		id, ok := pending.next()
		if ok {
			run = min(r.s.Before(id)-at, run)
		}
		if run > 0 {
			k := r.s.DeleteRange(at, at+run)
			if removed += k; k < run {
				break
			}
			continue
		}
		pending.pass(id)
		if p == noRefs {
			at++
		} else if r.remove(id, p) == entryRemoved {
			removed++
		}
	}
	return removed
}

// pendingEntries goes through the entries that are there and pending in some group, in order.
type pendingEntries struct {
	of    *references
	from  value.EntryID
	over  bool           // from was the last ID of all
	found []pendingEntry // of each group the next, once it was looked for
}

type pendingEntry struct {
	id    value.EntryID
	there bool
}

// next is the first one that has not been passed; false: there is none.
func (x *pendingEntries) next() (id value.EntryID, there bool) {
	for i, g := range x.of.groups {
		switch {
		case i == len(x.found):
			x.found = append(x.found, x.search(g.Group))
		case x.found[i].there && x.found[i].id.Compare(x.from) < 0:
			x.found[i] = x.search(g.Group)
		}
		if e := x.found[i]; e.there && (!there || e.id.Compare(id) < 0) {
			id, there = e.id, true
		}
	}
	return id, there && !x.over
}

func (x *pendingEntries) search(g collection.Group) pendingEntry {
	for p := range x.of.s.PendingFrom(g, x.from) {
		if x.of.s.Has(p.ID) {
			return pendingEntry{p.ID, true}
		}
	}
	return pendingEntry{}
}

// pass has next go on after an ID.
func (x *pendingEntries) pass(id value.EntryID) {
	after, ok := id.Next()
	x.from, x.over = after, !ok
}
