package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/unicode15"
)

const (
	errFeedStream = "ERR the key is the stream of a feed, which can only be read, acknowledged and trimmed; FEED.DROP deletes it"
	errFeedSwap   = "ERR a database with a feed cannot be swapped; run FEED.DROP first"
	errFeedFull   = "FEEDFULL the feed %s has reached its %s with unacknowledged records; retry when its consumers have caught up"
)

// runWithFeeds is Run for a shard with feeds. It refuses the writes that a feed does not allow, and appends the records
// of the others.
func (c *Command) runWithFeeds(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	if !c.feed.ignoresStreams {
		tx.CommitRecords()
	}
	if tx.Mode() != keyspace.Writing {
		c.run(tx, args, w)
		return
	}
	if c.feed.singleKey && !tx.Feeds().Concerns(tx.DB(), args[1]) {
		tx.SuspendChanges()
		defer tx.ResumeChanges() // a script's abort may unwind the command
		c.run(tx, args, w)
		return
	}
	r := recordingOf(tx)
	if r != nil {
		defer r.restoreDepth(r.depth)
		r.depth++ // the records are atomic with the command's own effects
	}
	changes := keyspace.FeedCommand{Event: c.feed.fallback, Formats: feedFormats, Partial: c.elements != nil}
	if changes.Partial {
		changes.Elements, changes.Step = c.elements(args)
	} else if c.IsRead() { // in a script; it changes no element, so no old one is captured
		changes.Partial = true
	}
	tx.BeginChanges(changes)
	if errMsg := c.feedRefusal(tx, tx.DB(), args, c.feed.guardsStreams); errMsg != "" {
		w.Error(errMsg)
	} else {
		c.run(tx, args, w)
	}
	tx.EndChanges()
	if r != nil {
		r.endCommand()
	}
}

var feedFormats = &keyspace.FeedFormats{Score: reply.AppendDouble, Dump: appendDump}

func appendDump(dst []byte, tx *keyspace.Tx, db int, key []byte, e keyspace.Entry) ([]byte, error) {
	return rdb.AppendDump(dst, objectAt(tx, db, key, e))
}

// feedRefusal returns the error for a command that would write a key of a full feed or, if guardStreams is set, the
// stream of a feed. Otherwise it returns "". Transactions and scripts are refused as a whole (refusals.go).
func (c *Command) feedRefusal(tx *keyspace.Tx, db int, args [][]byte, guardStreams bool) (errMsg string) {
	switch {
	case !c.feed.refusable:
		return ""
	case c == execCommand:
		return execFeedRefusal(tx, args)
	case c.Has(CrossesDatabases):
		to, key := c.destination(db, args)
		if errMsg = keyFeedRefusal(tx, to, key, guardStreams); errMsg != "" || c.Arity < 0 { // COPY leaves its source alone
			return errMsg
		}
	}
	for i := range c.Keys {
		s := &c.Keys[i]
		if s.Use&(RO|NotKey) != 0 || s.hasNoPositions() {
			continue
		}
		first, last, _ := s.bounds(args) // the handler reports invalid arguments
		for at := first; at <= last; at += max(1, s.Step) {
			if errMsg = keyFeedRefusal(tx, db, args[at], guardStreams); errMsg != "" {
				return errMsg
			}
		}
	}
	return ""
}

func execFeedRefusal(tx *keyspace.Tx, args [][]byte) (errMsg string) {
	_ = EachNested(args, func(n Nested) error { // CheckExec has accepted it
		if errMsg == "" {
			errMsg = n.Descriptor.feedRefusal(tx, n.DB, n.Args, false)
		}
		return nil
	})
	return errMsg
}

func keyFeedRefusal(tx *keyspace.Tx, db int, key []byte, guardStreams bool) string {
	if guardStreams && tx.Feeds().IsStream(db, key) {
		return errFeedStream
	}
	atomic := tx.Nested() && tx.Level() >= levelAtomicRefusals
	if atomic && tx.Admission().Wrote {
		return ""
	}
	name := tx.FullFeed(db, key)
	if name == "" {
		return ""
	}
	limit := "limit"
	if tx.Level() < levelAtomicRefusals { // scripts can read the text
		limit = "MAXLEN"
	}
	errMsg := fmt.Sprintf(errFeedFull, unicode15.Quote(name), limit)
	if atomic {
		tx.Admission().Refusal = errMsg
	}
	return errMsg
}

// destination returns the key that COPY or MOVE writes.
func (c *Command) destination(db int, args [][]byte) (to int, key []byte) {
	plain := Lookup([]byte(strings.TrimPrefix(c.Name, internalPrefix)))
	for _, i := range plain.databasePositions(args) {
		if n, ok := value.ParseInt(args[i]); ok && n >= 0 && n < keyspace.Databases {
			db = int(n)
		}
	}
	return db, args[c.Keys[len(c.Keys)-1].First]
}

// feedTraits describes how feeds treat a command.
type feedTraits struct {
	fallback       keyspace.Event // names a change for which the command emits no event
	refusable      bool           // a full feed refuses the command
	guardsStreams  bool           // the command must not name the stream of a feed as a key that it writes
	singleKey      bool           // the command uses no key but its first argument
	ignoresStreams bool           // the command itself never reads the entries of a stream
}

// elementsFunc returns the fields or members that a command names, which are at every step-th index of the list.
type elementsFunc func(args [][]byte) (list [][]byte, step int)

// streamlessGroups lists the groups of frequent commands that need not wait for buffered records; see keyspace.Tx.CommitRecords.
var streamlessGroups = []string{"string", "bitmap", "hash", "list", "set", "sorted-set", "json", "scripting", "transactions"}

// initFeeds sets the feedTraits of c and its subcommands.
func (c *Command) initFeeds() {
	for i := range c.Sub {
		c.Sub[i].initFeeds()
	}
	name := strings.TrimPrefix(c.Name, internalPrefix)
	background := c.Internal() && (strings.HasPrefix(name, "EVICT") || strings.HasPrefix(name, "EXPIRE"))
	consumes := c.Group == "stream" && !c.Has(producesStream)
	c.feed = feedTraits{
		fallback:      keyspace.Event{Class: max(groups[c.Group].class, keyspace.ClassGeneric), Name: name},
		refusable:     c.Flags&Write != 0 && !background,
		guardsStreams: !consumes && c.Flags&RunsScript == 0,
	}
	c.feed.singleKey = len(c.Keys) == 1 && c.Keys[0].isSingleKey() && !c.Has(CrossesDatabases)
	c.feed.ignoresStreams = background || slices.Contains(streamlessGroups, c.Group) || c.Has(ignoresStreams)
}

// noElements is the elementsFunc of a command that changes only a TTL.
func noElements([][]byte) ([][]byte, int) { return nil, 1 }

// zAddElements is the elementsFunc of ZADD.
func zAddElements(args [][]byte) ([][]byte, int) {
	_, pairs := parseZAddOptions(args[2:])
	return pairs[min(len(pairs), 1):], 2
}

// elementsFrom returns the elementsFunc of a command whose elements are at every step-th argument from first on.
func elementsFrom(first, step int) elementsFunc {
	return func(args [][]byte) ([][]byte, int) { return args[first:], step }
}

// elementsAfter returns the elementsFunc of a command whose elements follow a keyword and their number.
func elementsAfter(keyword string, step int) elementsFunc {
	return func(args [][]byte) ([][]byte, int) {
		rest := args[2:]
		i := slices.IndexFunc(rest, func(a []byte) bool { return isWord(a, keyword) })
		if i < 0 || i+2 > len(rest) {
			return nil, step
		}
		n, _ := value.ParseInt(rest[i+1])
		rest = rest[i+2:]
		return rest[:min(len(rest), int(min(max(n, 0), int64(len(rest))))*step)], step
	}
}

// RecordAppended implements keyspace.Recorder.
func (r *Recording) RecordAppended(db int, key []byte, id value.EntryID, fields [][]byte) {
	r.effect(db, append([][]byte{[]byte("XADD"), key, id.AppendText(nil)}, fields...)...)
}

// RecordsTrimmed implements keyspace.Recorder.
func (r *Recording) RecordsTrimmed(db int, key []byte, length int) {
	r.effect(db, []byte("XTRIM"), key, []byte("MAXLEN"), []byte("="), decimal(length))
}
