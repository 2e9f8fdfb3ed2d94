package command

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// streamRefCommands delete entries with control over the references that consumer groups hold to them.
var streamRefCommands = []Command{
	{
		Name: "XACKDEL", Arity: -6, Flags: Write | Fast, Keys: oneKey(RW | Update | Delete), Do: xAckDel,
		Group: "stream", Since: "8.2.0", Summary: "Acknowledges entries in a consumer group and deletes them from the stream.",
		Syntax: "key group " + idsSyntax, Complexity: "O(M*log(N))",
	},
	{
		Name: "XDELEX", Arity: -5, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: xDelEx,
		Group: "stream", Since: "8.2.0", Summary: "Deletes stream entries, with a choice of how to treat references from consumer groups.",
		Syntax: "key " + idsSyntax, Complexity: "O(M*log(N))",
	},
}

const idsSyntax = "[condition{KEEPREF|DELREF|ACKED}] IDS ids(numids:integer id...)"

// refPolicy selects how deleting an entry treats the consumer groups that refer to it.
type refPolicy uint8

const (
	keepRefs  refPolicy = iota // KEEPREF: the entry stays in pending lists
	dropRefs                   // DELREF: the entry is removed from all pending lists
	onlyAcked                  // ACKED: the entry is deleted only if all groups have read and acknowledged it
)

// parseRefPolicy parses KEEPREF, DELREF or ACKED. ok is false for any other argument.
func parseRefPolicy(arg []byte) (p refPolicy, ok bool) {
	switch {
	case isWord(arg, "KEEPREF"):
		return keepRefs, true
	case isWord(arg, "DELREF"):
		return dropRefs, true
	case isWord(arg, "ACKED"):
		return onlyAcked, true
	}
	return keepRefs, false
}

// groupRefs tracks the references of a stream's consumer groups to its entries.
type groupRefs struct {
	s         *collection.Stream
	groups    []namedGroup
	readByAll value.EntryID // all groups have read up to this ID

	keepsMissing bool // ACKED reports a referenced ID as kept, even if the entry does not exist
	skipsRuns    bool // an approximate trim with ACKED passes consecutive pending entries at once
}

// newGroupRefs reads the consumer groups of s, and determines the ID up to which all of them have read.
func newGroupRefs(s *collection.Stream) groupRefs {
	r := groupRefs{s: s, groups: groupsOf(s), readByAll: value.LastEntryID}
	for _, g := range r.groups {
		if g.Last.Compare(r.readByAll) < 0 {
			r.readByAll = g.Last
		}
	}
	return r
}

// isReferenced reports whether any group has yet to read or acknowledge the entry.
func (r *groupRefs) isReferenced(id value.EntryID) bool {
	if id.Compare(r.readByAll) > 0 {
		return true
	}
	for _, g := range r.groups {
		if _, ok := r.s.Pending(g.Group, id); ok {
			return true
		}
	}
	return false
}

// drop removes the entry from the pending lists of all groups.
func (r *groupRefs) drop(id value.EntryID) {
	for _, g := range r.groups {
		r.s.Acknowledge(g.Group, id)
	}
}

// The results for each entry in the replies of XDELEX and XACKDEL.
const (
	entryMissing = -1
	entryRemoved = 1
	entryKept    = 2 // a group still refers to the entry
)

// remove deletes an entry if the policy allows it, and returns entryRemoved, entryKept or entryMissing.
func (r *groupRefs) remove(id value.EntryID, p refPolicy) int64 {
	switch {
	case p == dropRefs:
		r.drop(id)
	case p == onlyAcked && (r.keepsMissing || r.s.Has(id)) && r.isReferenced(id):
		return entryKept
	}
	if r.s.Delete(id) {
		return entryRemoved
	}
	return entryMissing
}

// parsePolicyAndIDs parses an optional policy and the clause "IDS numids id...". It returns the IDs unparsed. On
// failure it writes the error and returns false.
func parsePolicyAndIDs(args [][]byte, w reply.Writer) (p refPolicy, ids [][]byte, ok bool) {
	chosen := false
	for i := 0; i < len(args); i++ {
		if policy, ok := parseRefPolicy(args[i]); ok && !chosen {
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

// replyAllMissing replies with entryMissing for each of n IDs.
func replyAllMissing(n int, w reply.Writer) {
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
	policy, texts, ok := parsePolicyAndIDs(args[2:], w)
	if !ok {
		return
	}
	if s == nil {
		replyAllMissing(len(texts), w)
		return
	}
	ids, ok := idArgs(w, texts)
	if !ok {
		return
	}
	refs, removed := newGroupRefs(s), false
	refs.keepsMissing = tx.Level() >= levelRedis8Checks
	if probedIDs(tx, s, ids, true, refs.groups...) {
		return
	}
	w.Array(len(ids))
	for _, id := range ids {
		result := refs.remove(id, policy)
		removed = removed || result == entryRemoved
		w.Int(result)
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
	policy, texts, ok := parsePolicyAndIDs(args[3:], w)
	if !ok {
		return
	}
	var g collection.Group
	if s != nil {
		g, ok = s.Group(args[2])
	}
	if s == nil || !ok {
		replyAllMissing(len(texts), w)
		return
	}
	ids, ok := idArgs(w, texts)
	if !ok {
		return
	}
	refs, removed := newGroupRefs(s), false
	refs.keepsMissing = tx.Level() >= levelRedis8Checks
	if probedIDs(tx, s, ids, true, refs.groups...) {
		return
	}
	w.Array(len(ids))
	for _, id := range ids {
		if !s.Acknowledge(g, id) {
			w.Int(entryMissing)
			continue
		}
		result := refs.remove(id, policy)
		removed = removed || result == entryRemoved
		w.Int(max(result, entryRemoved)) // an acknowledged entry that was already deleted counts as removed
	}
	if removed {
		tx.Tell(tx.DB(), args[1], eventXDel)
	}
}

// trim deletes up to n of the first scan entries, oldest first, as far as the policy allows, and returns the number
// deleted. It deletes the runs between pending entries in bulk.
func (r *groupRefs) trim(n, scan int, p refPolicy) (removed int) {
	end := min(r.s.Len(), scan)
	if next, ok := r.readByAll.Next(); ok && p == onlyAcked {
		end = min(r.s.Before(next), end) // some group has not read the later entries
	}
	pending := pendingIterator{refs: r}
	for at := 0; removed < n && at+removed < end; { // the entries before index at are kept
		run := min(n-removed, end-removed-at)
		id, ok := pending.peek()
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
		if r.skipsRuns {
			length, last := r.s.PendingRun(pending.groupOf(id), at, end-removed)
			at += length
			pending.skipPast(last)
			continue
		}
		pending.skipPast(id)
		if p == onlyAcked {
			at++
		} else if r.remove(id, p) == entryRemoved {
			removed++
		}
	}
	return removed
}

// pendingIterator iterates in ID order over the entries that exist and are pending in any group.
type pendingIterator struct {
	refs       *groupRefs
	from       value.EntryID
	exhausted  bool           // the highest possible ID has been passed
	candidates []pendingEntry // the next candidate of each group, filled lazily
}

type pendingEntry struct {
	id    value.EntryID
	found bool
}

// peek returns the first entry that has not been skipped, or false if there is none.
func (x *pendingIterator) peek() (id value.EntryID, exists bool) {
	for i, g := range x.refs.groups {
		switch {
		case i == len(x.candidates):
			x.candidates = append(x.candidates, x.search(g.Group))
		case x.candidates[i].found && x.candidates[i].id.Compare(x.from) < 0:
			x.candidates[i] = x.search(g.Group)
		}
		if e := x.candidates[i]; e.found && (!exists || e.id.Compare(id) < 0) {
			id, exists = e.id, true
		}
	}
	return id, exists && !x.exhausted
}

// groupOf returns a group in which the result of peek is pending.
func (x *pendingIterator) groupOf(id value.EntryID) (g collection.Group) {
	if i := slices.Index(x.candidates, pendingEntry{id, true}); i >= 0 {
		g = x.refs.groups[i].Group
	}
	return g
}

// search returns the first existing entry at or after x.from that is pending in g.
func (x *pendingIterator) search(g collection.Group) pendingEntry {
	for p := range x.refs.s.PendingFrom(g, x.from) {
		if x.refs.s.Has(p.ID) {
			return pendingEntry{p.ID, true}
		}
	}
	return pendingEntry{}
}

// skipPast advances the iterator beyond id.
func (x *pendingIterator) skipPast(id value.EntryID) {
	after, ok := id.Next()
	x.from, x.exhausted = after, !ok
}
