package command

import (
	"iter"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// streamInfoCommands inspect streams, consumer groups and consumers.
var streamInfoCommands = []Command{
	{
		Name: "XINFO", Arity: -2,
		Group: "stream", Since: "5.0.0", Summary: "Inspects streams and consumer groups.",
		Sub: []Command{
			{
				Name: "CONSUMERS", Arity: 4, Flags: ReadOnly, Keys: subcommandKey(RO | Access), Do: xInfoConsumers,
				Group: "stream", Since: "5.0.0", Summary: "Lists the consumers of a consumer group.",
				Syntax: "key groupname", Complexity: "O(M*log(N))", Tips: []string{"nondeterministic_output"},
			},
			{
				Name: "GROUPS", Arity: 3, Flags: ReadOnly, Keys: subcommandKey(RO | Access), Do: xInfoGroups,
				Group: "stream", Since: "5.0.0", Summary: "Lists the consumer groups of a stream.",
				Syntax: "key", Complexity: "O(M*log(N))",
			},
			{
				Name: "HELP", Arity: 2, Flags: Loading | Stale, Do: xInfoHelp,
				Group: "stream", Since: "5.0.0", Summary: "Lists the subcommands.", Complexity: "O(1)",
			},
			{
				Name: "STREAM", Arity: -3, Flags: ReadOnly, Keys: subcommandKey(RO | Access), Do: xInfoStream,
				Group: "stream", Since: "5.0.0", Summary: "Returns details of a stream; with FULL, also its entries, groups and consumers.",
				Syntax: "key [FULL full([COUNT count])]", Complexity: "O(log(N)+M)",
			},
		},
	},
}

// requireStream is like openStream, but a missing key is an error.
func requireStream(tx *keyspace.Tx, key []byte, w reply.Writer) (s *collection.Stream, ok bool) {
	if s, ok = openStream(tx, key, w); ok && s == nil {
		w.Error(reply.NoSuchKey)
		return nil, false
	}
	return s, ok
}

func xInfoConsumers(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := requireStream(tx, args[2], w)
	if !ok {
		return
	}
	g, ok := s.Group(args[3])
	if !ok {
		w.Error(noGroupForKeyError(args[3], args[2]))
		return
	}
	list, heldBy := consumersOf(s, g), heldCounter(tx, s, g)
	w.Array(len(list))
	for _, c := range list {
		inactive := int64(collection.NeverActive)
		if c.Active != collection.NeverActive {
			inactive = streamClock(tx, s).now - c.Active
		}
		w.Map(4)
		w.BulkString("name")
		w.Bulk(c.name)
		w.BulkString("pending")
		w.Int(int64(heldBy(c.Consumer)))
		w.BulkString("idle")
		w.Int(max(streamClock(tx, s).now-c.Seen, 0))
		w.BulkString("inactive")
		w.Int(inactive)
	}
}

// namedGroup is a consumer group with a copy of its name.
type namedGroup struct {
	name []byte
	collection.Group
}

// groupsOf returns the consumer groups of a stream, sorted by name.
func groupsOf(s *collection.Stream) (list []namedGroup) {
	for name, g := range s.Groups() {
		list = append(list, namedGroup{append([]byte(nil), name...), g})
	}
	return list
}

func xInfoGroups(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := requireStream(tx, args[2], w)
	if !ok {
		return
	}
	progress, list := newGroupProgress(tx, s), groupsOf(s)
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

// replyProgress writes the map entries last-delivered-id, entries-read and lag of a group.
func replyProgress(p *groupProgress, g collection.Group, w reply.Writer) {
	w.BulkString("last-delivered-id")
	replyID(g.Last, w)
	w.BulkString("entries-read")
	replyIntOrNull(g.Read, g.Read != collection.EntriesUnknown, w)
	w.BulkString("lag")
	n, ok := p.lag(g)
	replyIntOrNull(n, ok, w)
}

// replyIntOrNull writes n if known is set, and otherwise null.
func replyIntOrNull(n int64, known bool, w reply.Writer) {
	if known {
		w.Int(n)
	} else {
		w.Null()
	}
}

// parseFullOption parses the optional "FULL [COUNT count]" of XINFO STREAM. limit is the maximum length of each list in
// the reply, or negative for no limit. On failure parseFullOption writes the error and returns ok false.
func parseFullOption(args [][]byte, w reply.Writer) (limit int64, full, ok bool) {
	n := len(args)
	if n == 3 {
		return 0, false, true
	}
	if n != 4 && n != 6 || !isWord(args[3], "FULL") || n == 6 && !isWord(args[4], "COUNT") {
		w.Error(subcommandError("XINFO", args[1]))
		return 0, false, false
	}
	if limit = 10; n == 6 {
		if limit, ok = intArg(w, args[5]); !ok {
			return 0, false, false
		}
		switch {
		case limit == 0:
			limit = -1
		case limit < 0:
			limit = 10
		}
	}
	return limit, true, true
}

// entriesPerRadixNode is used to synthesize the radix tree statistics of XINFO STREAM. Replies must not reveal the real
// node layout, so they describe a tree with full nodes.
const entriesPerRadixNode = 100

func xInfoStream(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := requireStream(tx, args[2], w)
	if !ok {
		return
	}
	limit, full, ok := parseFullOption(args, w)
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
	nodes := (n + entriesPerRadixNode - 1) / entriesPerRadixNode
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
		idRange{to: value.LastEntryID}.reply(s, false, limit, w)
		w.BulkString("groups")
		replyGroups(tx, s, limit, w)
		return
	}
	w.BulkString("groups")
	w.Int(int64(s.GroupCount()))
	w.BulkString("first-entry")
	replyFirstEntry(s.From(value.EntryID{}), w)
	w.BulkString("last-entry")
	replyFirstEntry(s.Backward(value.LastEntryID), w)
}

// replyFirstEntry writes the first of entries, or null if there is none.
func replyFirstEntry(entries iter.Seq[*collection.StreamEntry], w reply.Writer) {
	for e := range entries {
		replyEntry(e, w)
		return
	}
	w.Null()
}

// replyGroups writes the groups for XINFO STREAM FULL, with up to limit pending entries per group and per consumer.
func replyGroups(tx *keyspace.Tx, s *collection.Stream, limit int64, w reply.Writer) {
	progress, list := newGroupProgress(tx, s), groupsOf(s)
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
		pending := collectUpTo(tx, s.PendingFrom(g.Group, value.EntryID{}), limit)
		w.Array(pending.Len())
		for p := range pending.All() {
			w.Array(4)
			replyID(p.ID, w)
			w.Bulk(s.Holder(g.Group, p))
			w.Int(max(streamClock(tx, s).date(p.Time), 0))
			w.Int(int64(p.Count))
		}
		w.BulkString("consumers")
		consumers := consumersOf(s, g.Group)
		w.Array(len(consumers))
		for _, c := range consumers {
			replyConsumer(tx, s, g.Group, c, limit, w)
		}
	}
}

// replyConsumer writes a consumer for XINFO STREAM FULL, with up to limit of its pending entries.
func replyConsumer(tx *keyspace.Tx, s *collection.Stream, g collection.Group, c namedConsumer, limit int64, w reply.Writer) {
	times := streamClock(tx, s)
	w.Map(5)
	w.BulkString("name")
	w.Bulk(c.name)
	w.BulkString("seen-time")
	w.Int(times.date(c.Seen))
	w.BulkString("active-time")
	w.Int(times.date(c.Active))
	w.BulkString("pel-count")
	w.Int(int64(s.HeldCount(g, c.Consumer)))
	w.BulkString("pending")
	ids := consumerPendingIDs(tx, s, g, c.Consumer, value.EntryID{}, limit)
	w.Array(ids.Len())
	for id := range ids.All() {
		p, _ := s.Pending(g, id)
		w.Array(3)
		replyID(id, w)
		w.Int(times.date(p.Time))
		w.Int(int64(p.Count))
	}
}

// collectUpTo returns the first limit elements of a sequence, or all of them if limit is negative.
func collectUpTo[T any](tx *keyspace.Tx, all iter.Seq[T], limit int64) scratch.Array[T] {
	list := scratch.NewArray[T](tx.Scratch())
	for x := range all {
		list.Add(x)
		if int64(list.Len()) == limit {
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
