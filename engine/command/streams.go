package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// streamCommands operate on the entries of streams. The commands on consumer groups are in streams_groups.go.
var streamCommands = []Command{
	{
		Name: "XADD", Arity: -5, Flags: Write | DenyOOM | Fast, Do: xAdd, probe: probeXAdd,
		Traits: producesStream, record: byEntry,
		Keys: []KeySpec{{
			First: 1, Last: 1, Step: 1, Use: RW | Update, Notes: "UPDATE instead of INSERT because of the optional trimming feature",
		}},
		Group: "stream", Since: "5.0.0", Summary: "Appends an entry to a stream, creating the stream if needed.",
		Syntax:     "key [NOMKSTREAM@6.2.0] [" + refsSyntax + "] [idmp{IDMPAUTO pid|IDMP idmp(pid iid)}@8.6.0] [" + trimSyntax + "] id_or_auto{auto_id=*|id} field_value(field value)...",
		Complexity: "O(log(N)+M)", Tips: []string{"nondeterministic_output"},
	},
	{
		Name: "XDEL", Arity: -3, Flags: Write | Fast, Keys: oneKey(RW | Delete), Do: xDel, Event: "xdel",
		Traits: FreesSpace, record: verbatim,
		Group: "stream", Since: "5.0.0", Summary: "Deletes stream entries by ID and returns the number deleted.",
		Syntax: "key id...", Complexity: "O(M*log(N))",
	},
	{
		Name: "XLEN", Arity: 2, Flags: ReadOnly | Fast, Keys: oneKey(RO), Do: xLen,
		Group: "stream", Since: "5.0.0", Summary: "Counts the entries of a stream.",
		Syntax: "key", Complexity: "O(1)",
	},
	{
		Name: "XRANGE", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: xRange,
		Group: "stream", Since: "5.0.0", Summary: "Returns the stream entries in a range of IDs.",
		Syntax: "key start:string end:string [COUNT count]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "XREVRANGE", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: xRevRange,
		Group: "stream", Since: "5.0.0", Summary: "Returns the stream entries in a range of IDs, newest first.",
		Syntax: "key end:string start:string [COUNT count]", Complexity: "O(log(N)+M)",
	},
	{
		Name: "XSETID", Arity: -3, Flags: Write | DenyOOM | Fast, Keys: oneKey(RW | Update), Do: xSetID, Event: "xsetid",
		Traits: producesStream, record: verbatim,
		Group: "stream", Since: "5.0.0", Summary: "Sets the last generated ID of a stream.",
		Syntax:     "key last-id [ENTRIESADDED entries_added:integer@7.0.0] [MAXDELETEDID max_deleted_entry_id@7.0.0]",
		Complexity: "O(log(N))",
	},
	{
		Name: "XTRIM", Arity: -4, Flags: Write, Keys: oneKey(RW | Delete), Do: xTrim, probe: probeXTrim, Event: "xtrim",
		Traits: FreesSpace, record: byLength,
		Group: "stream", Since: "5.0.0", Summary: "Deletes the oldest entries of a stream, by maximum length or minimum ID.",
		Syntax: "key " + trimSyntax + " [" + refsSyntax + "]", Complexity: "O(log(N)+M)", Tips: []string{"nondeterministic_output"},
	},
}

const refsSyntax = "condition{KEEPREF|DELREF|ACKED}@8.2.0"

const trimSyntax = `trim(strategy{MAXLEN|MINID@6.2.0} [operator{equal="="|approximately=~}] threshold [LIMIT count@6.2.0])`

// openStream opens the stream at key. s is nil if the key does not exist. If the key holds another type, openStream
// writes the error and returns false.
func openStream(tx *keyspace.Tx, key []byte, w reply.Writer) (s *collection.Stream, ok bool) {
	switch tx.Kind(tx.DB(), key) {
	case value.None:
		return nil, true
	case value.Stream:
		return tx.Stream(tx.DB(), key), true
	}
	w.Error(reply.WrongType)
	return nil, false
}

func xLen(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openStream(tx, args[1], w)
	switch {
	case !ok:
	case s == nil:
		w.Int(0)
	default:
		w.Int(int64(s.Len()))
	}
}

func replyID(id value.EntryID, w reply.Writer) {
	var text [value.MaxEntryIDText]byte
	w.Bulk(id.AppendText(text[:0]))
}

// replyEntry writes an entry as an array of its ID and its field-value list.
func replyEntry(e *collection.StreamEntry, w reply.Writer) {
	w.Array(2)
	replyEntryParts(e, w)
}

// replyEntryParts writes an entry's ID and field-value list, without an enclosing array.
func replyEntryParts(e *collection.StreamEntry, w reply.Writer) {
	replyID(e.ID, w)
	w.Array(2 * e.Len)
	for name, val := range e.Fields {
		w.Bulk(name)
		w.Bulk(val)
	}
}

// idRange is an inclusive range of entry IDs.
type idRange struct{ from, to value.EntryID }

// idRangeArgs parses the two ends of an ID range, and converts exclusive ends to inclusive ones. On failure it writes
// the error and returns false.
func idRangeArgs(w reply.Writer, from, to []byte) (x idRange, ok bool) {
	var open bool
	if x.from, open, ok = idBoundArg(w, from, 0); !ok {
		return x, false
	}
	if open {
		if x.from, ok = x.from.Next(); !ok {
			w.Error("ERR invalid start ID for the interval")
			return x, false
		}
	}
	if x.to, open, ok = idBoundArg(w, to, value.LastEntryID.Seq); !ok {
		return x, false
	}
	if open {
		if x.to, ok = x.to.Previous(); !ok {
			w.Error("ERR invalid end ID for the interval")
		}
	}
	return x, ok
}

// count returns the number of entries of s in the range.
func (x idRange) count(s *collection.Stream) int {
	after := s.Len()
	if next, ok := x.to.Next(); ok {
		after = s.Before(next)
	}
	return max(after-s.Before(x.from), 0)
}

// reply writes up to limit entries of the range as an array, or all of them if limit is negative.
func (x idRange) reply(s *collection.Stream, reverse bool, limit int64, w reply.Writer) {
	n := x.count(s)
	if limit >= 0 {
		n = int(min(int64(n), limit))
	}
	w.Array(n)
	if n == 0 {
		return
	}
	entries := s.From(x.from)
	if reverse {
		entries = s.Backward(x.to)
	}
	for e := range entries {
		replyEntry(e, w)
		if n--; n == 0 {
			return
		}
	}
}

func xRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyIDRange(tx, args, args[2], args[3], false, w)
}

func xRevRange(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	replyIDRange(tx, args, args[3], args[2], true, w)
}

// replyIDRange implements XRANGE and, if reverse is set, XREVRANGE.
func replyIDRange(tx *keyspace.Tx, args [][]byte, from, to []byte, reverse bool, w reply.Writer) {
	span, ok := idRangeArgs(w, from, to)
	if !ok {
		return
	}
	limit := int64(-1)
	for i := 4; i < len(args); i += 2 {
		if !isWord(args[i], "COUNT") || i+1 == len(args) {
			w.Error(reply.Syntax)
			return
		}
		if limit, ok = intArg(w, args[i+1]); !ok {
			return
		}
		limit = max(limit, 0)
	}
	s, ok := openStream(tx, args[1], w)
	switch {
	case !ok:
	case s == nil:
		w.Array(0)
	case limit == 0:
		w.NullArray()
	default:
		span.reply(s, reverse, limit, w)
	}
}

func xDel(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openStream(tx, args[1], w)
	if !ok {
		return
	}
	if s == nil {
		w.Int(0)
		return
	}
	ids, ok := idArgs(w, args[2:])
	if !ok || probedIDs(tx, s, ids, true) {
		return
	}
	deleted := 0
	for _, id := range ids {
		if s.Delete(id) {
			deleted++
		}
	}
	tx.CountChanges(deleted)
	w.Int(int64(deleted))
}

func xSetID(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	last, ok := idArg(w, args[2])
	if !ok {
		return
	}
	added, deleted := int64(-1), value.EntryID{}
	for i := 3; i < len(args); i += 2 {
		switch more := i+1 < len(args); {
		case isWord(args[i], "ENTRIESADDED") && more:
			if added, ok = intArg(w, args[i+1]); !ok {
				return
			}
			if added < 0 {
				w.Error("ERR entries_added must be positive")
				return
			}
		case isWord(args[i], "MAXDELETEDID") && more:
			if deleted, ok = idArg(w, args[i+1]); !ok {
				return
			}
			if last.Compare(deleted) < 0 {
				w.Error("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
				return
			}
		default:
			w.Error(reply.Syntax)
			return
		}
	}
	s, ok := openStream(tx, args[1], w)
	if !ok {
		return
	}
	if s == nil {
		w.Error(reply.NoSuchKey)
		return
	}
	tx.Regroups(false)
	past := s.Past()
	top, hasEntries := s.Last()
	switch {
	case tx.Level() >= levelStrictArguments && last.Compare(past.Deleted) < 0:
		w.Error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
		return
	case hasEntries && last.Compare(top) < 0:
		w.Error("ERR The ID specified in XSETID is smaller than the target stream top item")
		return
	case hasEntries && added >= 0 && int64(s.Len()) > added:
		w.Error("ERR The entries_added specified in XSETID is smaller than the target stream length")
		return
	}
	past.Last = last
	if added >= 0 {
		past.Added = uint64(added)
	}
	if deleted != (value.EntryID{}) {
		past.Deleted = deleted
	}
	s.SetPast(past)
	w.Simple(reply.OK)
}
