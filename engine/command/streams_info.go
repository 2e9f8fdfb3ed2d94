package command

import (
	"iter"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// The command that tells what is known of a stream.
var streamInfoCommands = []Command{
	{
		Name: "XINFO", Arity: -2,
		Group: "stream", Since: "5.0.0", Summary: "Commands that tell what is known of a stream and its groups.",
		Sub: []Command{
			{
				Name: "CONSUMERS", Arity: 4, Flags: ReadOnly, Keys: keyOfSub(RO | Access), Do: xInfoConsumers,
				Group: "stream", Since: "5.0.0", Summary: "Lists the consumers of a group.",
				Syntax: "key groupname", Complexity: "O(M*log(N))", Tips: []string{"nondeterministic_output"},
			},
			{
				Name: "GROUPS", Arity: 3, Flags: ReadOnly, Keys: keyOfSub(RO | Access), Do: xInfoGroups,
				Group: "stream", Since: "5.0.0", Summary: "Lists the groups of a stream.",
				Syntax: "key", Complexity: "O(M*log(N))",
			},
			{
				Name: "HELP", Arity: 2, Flags: Loading | Stale, Do: xInfoHelp,
				Group: "stream", Since: "5.0.0", Summary: "Lists the subcommands.", Complexity: "O(1)",
			},
			{
				Name: "STREAM", Arity: -3, Flags: ReadOnly, Keys: keyOfSub(RO | Access), Do: xInfoStream,
				Group: "stream", Since: "5.0.0", Summary: "Tells of a stream, with FULL also of its entries, groups and consumers.",
				Syntax: "key [FULL full([COUNT count])]", Complexity: "O(log(N)+M)",
			},
		},
	},
}

// openForInfo opens a stream that has to exist.
func openForInfo(tx *keyspace.Tx, key []byte, w reply.Writer) (s *collection.Stream, ok bool) {
	if s, ok = openStream(tx, key, w); ok && s == nil {
		w.Error(reply.NoSuchKey)
		return nil, false
	}
	return s, ok
}

func xInfoConsumers(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openForInfo(tx, args[2], w)
	if !ok {
		return
	}
	g, ok := s.Group(args[3])
	if !ok {
		w.Error(noGroupFor(args[3], args[2]))
		return
	}
	list := consumersOf(s, g)
	w.Array(len(list))
	for _, c := range list {
		inactive := int64(collection.NeverActive)
		if c.Active != collection.NeverActive {
			inactive = tx.Now() - c.Active
		}
		w.Map(4)
		w.BulkString("name")
		w.Bulk(c.name)
		w.BulkString("pending")
		w.Int(int64(s.HeldCount(g, c.Consumer)))
		w.BulkString("idle")
		w.Int(max(tx.Now()-c.Seen, 0))
		w.BulkString("inactive")
		w.Int(inactive)
	}
}

// namedGroup is a group with a copy of its name.
type namedGroup struct {
	name []byte
	collection.Group
}

// groupsOf is a stream's groups in the order of their names.
func groupsOf(s *collection.Stream) (list []namedGroup) {
	for name, g := range s.Groups() {
		list = append(list, namedGroup{append([]byte(nil), name...), g})
	}
	return list
}

func xInfoGroups(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openForInfo(tx, args[2], w)
	if !ok {
		return
	}
	progress, list := progressOf(tx, s), groupsOf(s)
	w.Array(len(list))
	for _, g := range list {
		w.Map(6)
		w.BulkString("name")
		w.Bulk(g.name)
		w.BulkString("consumers")
		w.Int(int64(s.ConsumerCount(g.Group)))
		w.BulkString("pending")
		w.Int(int64(s.PendingCount(g.Group)))
		replyProgress(&progress, g.Group, w)
	}
}

// replyProgress answers with three of the pairs that tell of a group.
func replyProgress(p *progress, g collection.Group, w reply.Writer) {
	w.BulkString("last-delivered-id")
	replyID(g.Last, w)
	w.BulkString("entries-read")
	replyKnown(g.Read, g.Read != collection.EntriesUnknown, w)
	w.BulkString("lag")
	n, ok := p.lag(g)
	replyKnown(n, ok, w)
}

func replyKnown(n int64, known bool, w reply.Writer) {
	if known {
		w.Int(n)
	} else {
		w.Null()
	}
}

// fullCount reads what may follow XINFO STREAM key: how much of each list is wanted, most < 0 for all. Where it is wrong, it answers the
// error and returns ok false.
func fullCount(args [][]byte, w reply.Writer) (most int64, full, ok bool) {
	n := len(args)
	if n == 3 {
		return 0, false, true
	}
	if n != 4 && n != 6 || !isWord(args[3], "FULL") || n == 6 && !isWord(args[4], "COUNT") {
		w.Error(wrongSubcommand("XINFO", args[1]))
		return 0, false, false
	}
	if most = 10; n == 6 {
		if most, ok = intArg(w, args[5]); !ok {
			return 0, false, false
		}
		switch {
		case most == 0:
			most = -1
		case most < 0:
			most = 10
		}
	}
	return most, true, true
}

// Redis tells how its tree of nodes looks. Here nothing may tell where leaves begin, so the answer is that of a tree with full nodes.
const entriesOfNode = 100

func xInfoStream(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openForInfo(tx, args[2], w)
	if !ok {
		return
	}
	most, full, ok := fullCount(args, w)
	if !ok {
		return
	}
	pairs := 10
	if full {
		pairs = 9
	}
	rules := s.MessageRules()
	producers, messages := s.MessageCount()
	named := producers > 0 || rules != collection.CommonMessageRules
	if named {
		pairs += 4
	}
	w.Map(pairs)
	n, past := s.Len(), s.Past()
	nodes := (n + entriesOfNode - 1) / entriesOfNode
	first, _ := s.First()
	w.BulkString("length")
	w.Int(int64(n))
	w.BulkString("radix-tree-keys")
	w.Int(int64(nodes))
	w.BulkString("radix-tree-nodes")
	w.Int(int64(nodes + 1))
	w.BulkString("last-generated-id")
	replyID(past.Last, w)
	w.BulkString("max-deleted-entry-id")
	replyID(past.Deleted, w)
	w.BulkString("entries-added")
	w.Int(int64(past.Added))
	w.BulkString("recorded-first-entry-id")
	replyID(first, w)
	if named {
		w.BulkString("idmp-duration")
		w.Int(rules.Seconds)
		w.BulkString("idmp-maxsize")
		w.Int(rules.Most)
		w.BulkString("pids-tracked")
		w.Int(int64(producers))
		w.BulkString("iids-tracked")
		w.Int(int64(messages))
	}
	if full {
		w.BulkString("entries")
		idSpan{to: value.LastEntryID}.reply(s, false, most, w)
		w.BulkString("groups")
		replyGroups(tx, s, most, w)
		return
	}
	w.BulkString("groups")
	w.Int(int64(s.GroupCount()))
	w.BulkString("first-entry")
	replyFirst(s.From(value.EntryID{}), w)
	w.BulkString("last-entry")
	replyFirst(s.Backward(value.LastEntryID), w)
}

func replyFirst(entries iter.Seq[*collection.StreamEntry], w reply.Writer) {
	for e := range entries {
		replyEntry(e, w)
		return
	}
	w.Null()
}

// replyGroups answers with all that is known of the groups, and up to most pending entries of each of their lists.
func replyGroups(tx *keyspace.Tx, s *collection.Stream, most int64, w reply.Writer) {
	progress, list := progressOf(tx, s), groupsOf(s)
	w.Array(len(list))
	for _, g := range list {
		released := s.ReleasedCount(g.Group)
		w.Map(7 + min(released, 1))
		w.BulkString("name")
		w.Bulk(g.name)
		replyProgress(&progress, g.Group, w)
		n := s.PendingCount(g.Group)
		w.BulkString("pel-count")
		w.Int(int64(n))
		if released > 0 {
			w.BulkString("nacked-count")
			w.Int(int64(released))
		}
		w.BulkString("pending")
		pending := upTo(tx, s.PendingFrom(g.Group, value.EntryID{}), most)
		w.Array(pending.Len())
		for p := range pending.All() {
			w.Array(4)
			replyID(p.ID, w)
			w.Bulk(s.Holder(g.Group, p))
			w.Int(max(p.Time, 0))
			w.Int(int64(p.Count))
		}
		w.BulkString("consumers")
		consumers := consumersOf(s, g.Group)
		w.Array(len(consumers))
		for _, c := range consumers {
			replyConsumer(tx, s, g.Group, c, most, w)
		}
	}
}

func replyConsumer(tx *keyspace.Tx, s *collection.Stream, g collection.Group, c namedConsumer, most int64, w reply.Writer) {
	w.Map(5)
	w.BulkString("name")
	w.Bulk(c.name)
	w.BulkString("seen-time")
	w.Int(c.Seen)
	w.BulkString("active-time")
	w.Int(c.Active)
	w.BulkString("pel-count")
	w.Int(int64(s.HeldCount(g, c.Consumer)))
	w.BulkString("pending")
	ids := heldBy(tx, s, g, c.Consumer, value.EntryID{}, most)
	w.Array(ids.Len())
	for id := range ids.All() {
		p, _ := s.Pending(g, id)
		w.Array(3)
		replyID(id, w)
		w.Int(p.Time)
		w.Int(int64(p.Count))
	}
}

// upTo is the first elements of a sequence, at most so many; most < 0: all.
func upTo[T any](tx *keyspace.Tx, all iter.Seq[T], most int64) scratch.Array[T] {
	list := scratch.NewArray[T](tx.Scratch())
	for x := range all {
		list.Add(x)
		if int64(list.Len()) == most {
			break
		}
	}
	return list
}

var xInfoHelpLines = []string{
	"XINFO <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
	"CONSUMERS <key> <groupname>",
	"    Show consumers of <groupname>.",
	"GROUPS <key>",
	"    Show the stream consumer groups.",
	"STREAM <key> [FULL [COUNT <count>]",
	"    Show information about the stream.",
	"HELP",
	"    Prints this help.",
}

func xInfoHelp(_ *keyspace.Tx, _ [][]byte, w reply.Writer) { replyHelp(w, xInfoHelpLines) }
