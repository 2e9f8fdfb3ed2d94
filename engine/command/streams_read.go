package command

import (
	"math"
	"time"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// streamReadCommands read entries from one or more streams.
var streamReadCommands = []Command{
	{
		Name: "XREAD", Arity: -4, Flags: ReadOnly | Blocking | MovableKeys, Keys: streamKeys(1), Do: xRead, Traits: readsStreams,
		Group: "stream", Since: "5.0.0", Summary: "Returns the entries after given IDs from one or more streams. Can block until entries arrive.",
		Syntax: "[COUNT count] [MAXCOUNT maxcount:integer@8.10.0] [MAXSIZE maxsize:integer@8.10.0] [BLOCK milliseconds] STREAMS streams(key... id...)", Complexity: "O(K*log(N)+M)",
	},
	{
		Name: "XREADGROUP", Arity: -7, Flags: Write | Blocking | MovableKeys, Keys: streamKeys(4, Operands{"GROUP", 2}), Do: xReadGroup,
		Traits: readsStreams, record: byHandler,
		Group: "stream", Since: "5.0.0", Summary: "Delivers new entries to a consumer of a group, or returns its pending entries. Can block until entries arrive.",
		Syntax: "GROUP group_consumer(group consumer) [COUNT count] [MAXCOUNT maxcount:integer@8.10.0] [MAXSIZE maxsize:integer@8.10.0] [BLOCK milliseconds] " +
			"[CLAIM min-idle-time:integer@8.4.0] [NOACK] STREAMS streams(key... id...)",
		Complexity: "O(K*log(N)+M*log(N))",
	},
}

// streamKeys returns the specification of the keys after STREAMS, which are the first half of the remaining arguments.
// COMMAND shows from as the start of the keyword search.
func streamKeys(from int, over ...Operands) []KeySpec {
	return []KeySpec{{Keyword: "STREAMS", From: from, Over: over, Shown: true, Begin: 1, Last: -1, Step: 1, Limit: 2, Use: RO | Access}}
}

// streamRead holds the parsed arguments of XREAD or XREADGROUP.
type streamRead struct {
	grouped         bool // the command is XREADGROUP
	group, consumer []byte
	hasGroup        bool // the GROUP option was given
	noAck           bool
	blocks          bool // BLOCK was given
	timeout         time.Duration
	timeoutAt       int   // position of the timeout in the arguments
	count           int64 // COUNT, per stream; negative means no limit
	limits          readLimits
	claims          bool // CLAIM was given
	minIdle         int64
	hasRedis8Option bool // an option requires levelStreamReadLimits
	oldErrors       bool // the entry is below levelUnbalancedStreams
	keys, ids       [][]byte
}

// parse parses the arguments. On failure it writes the error and returns false.
func (r *streamRead) parse(args [][]byte, w reply.Writer) (ok bool) {
	r.count, r.limits.entries = -1, -1
	for i := 1; i < len(args); i++ {
		switch more := len(args) - 1 - i; {
		case isWord(args[i], "BLOCK") && more > 0:
			i++
			if r.timeout, r.blocks = blockTimeoutArg(w, args[i]); !r.blocks {
				return false
			}
			r.timeoutAt = i
		case isWord(args[i], "COUNT") && more > 0:
			i++
			if r.count, ok = intArg(w, args[i]); !ok {
				return false
			}
			if r.count <= 0 {
				r.count = -1
			}
		case r.isRedis8Option(args[i]) && more > 0:
			if r.hasRedis8Option = true; !r.parseRedis8Option(args[i], args[i+1], w) {
				return false
			}
			i++
		case isWord(args[i], "STREAMS") && more > 0:
			return r.parseStreams(args[i+1:], w)
		case isWord(args[i], "GROUP") && more > 1:
			if !r.grouped {
				w.Error("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")
				return false
			}
			r.group, r.consumer, r.hasGroup = args[i+1], args[i+2], true
			i += 2
		case isWord(args[i], "NOACK"):
			if !r.grouped {
				w.Error("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.")
				return false
			}
			r.noAck = true
		default:
			w.Error(reply.Syntax)
			return false
		}
	}
	w.Error(reply.Syntax)
	return false
}

// parseStreams splits the arguments after STREAMS into keys and IDs, and checks that XREADGROUP has a GROUP option. On
// failure it writes the error and returns false.
func (r *streamRead) parseStreams(list [][]byte, w reply.Writer) bool {
	if len(list)%2 != 0 {
		switch {
		case r.oldErrors:
			w.Error("ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.")
		case r.grouped:
			w.Error("ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.")
		default:
			w.Error("ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.")
		}
		return false
	}
	if r.grouped && !r.hasGroup {
		w.Error("ERR Missing GROUP option for XREADGROUP")
		return false
	}
	r.keys, r.ids = list[:len(list)/2], list[len(list)/2:]
	return true
}

// blockTimeoutArg parses a timeout in milliseconds. On failure it writes the error and returns false.
func blockTimeoutArg(w reply.Writer, arg []byte) (time.Duration, bool) {
	ms, ok := intArgOr(w, arg, "ERR timeout is not an integer or out of range")
	if ok && ms < 0 {
		w.Error("ERR timeout is negative")
		return 0, false
	}
	return time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond, ok
}

// streamTarget holds the request for one stream of a read, and its results.
type streamTarget struct {
	key     []byte
	s       *collection.Stream
	g       collection.Group
	after   value.EntryID
	newOnly bool // the ID is >: read the entries not yet delivered to the group
	history scratch.Array[historyEntry]
	claimed scratch.Array[collection.Pending] // entries taken by CLAIM, in their state before the claim
	span    idRange                           // the new entries to return
	found   bool                              // the stream appears in the reply
}

// historyEntry is an entry in the calling consumer's pending list.
type historyEntry struct {
	id      value.EntryID
	deleted bool // deleted from the stream
}

const meaninglessIDText = " ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, " +
	"or use the > ID to get new messages. The "

// open opens the i-th stream and its group, and resolves the ID after which to read. On failure it writes the error and
// returns false.
func (r *streamRead) open(tx *keyspace.Tx, i int, w reply.Writer) (p streamTarget, ok bool) {
	p.key = r.keys[i]
	if p.s, ok = openStream(tx, p.key, w); !ok {
		return p, false
	}
	if r.grouped {
		if p.s != nil {
			p.g, ok = p.s.Group(r.group)
		}
		if p.s == nil || !ok {
			w.Error(noGroupError(p.key, r.group) + " in XREADGROUP with GROUP option")
			return p, false
		}
	}
	switch sign := string(r.ids[i]); {
	case (sign == "$" || sign == "+") && r.grouped:
		w.Error("ERR The " + sign + meaninglessIDText + sign + " ID would just return an empty result set.")
		return p, false
	case sign == "$" && p.s != nil:
		p.after = p.s.Past().Last
	case sign == "+" && p.s != nil:
		if last, hasEntries := p.s.Last(); hasEntries {
			p.after, _ = last.Previous()
		}
	case sign == "$" || sign == "+":
	case sign == ">" && r.grouped:
		p.newOnly = true
	case sign == ">":
		w.Error("ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.")
		return p, false
	default:
		p.after, ok = idArg(w, r.ids[i])
		return p, ok
	}
	return p, true
}

func xRead(tx *keyspace.Tx, args [][]byte, w reply.Writer)      { readStreams(tx, args, false, w) }
func xReadGroup(tx *keyspace.Tx, args [][]byte, w reply.Writer) { readStreams(tx, args, true, w) }

// readStreams implements XREAD and, if grouped is set, XREADGROUP. It never blocks. If there is nothing to return and
// BLOCK was given, it notifies a StreamWaiter instead of replying.
func readStreams(tx *keyspace.Tx, args [][]byte, grouped bool, w reply.Writer) {
	r := streamRead{grouped: grouped, oldErrors: tx.Level() < levelUnbalancedStreams}
	if !r.parse(args, w) {
		return
	}
	if r.hasRedis8Option && tx.Level() < levelStreamReadLimits {
		w.Error(reply.Syntax)
		return
	}
	parts := make([]streamTarget, len(r.keys))
	for i := range parts {
		var ok bool
		if parts[i], ok = r.open(tx, i, w); !ok {
			return
		}
	}
	if grouped {
		tx.Regroups(false)
	}
	found := 0
	for i := range parts {
		if p := &parts[i]; p.s != nil {
			if grouped {
				r.deliver(tx, p)
			} else {
				p.findNew()
				r.applyLimits(p)
			}
			if p.found {
				found++
			}
			if grouped && p.found && p.newOnly {
				tx.NoteQueue()
			}
		}
	}
	if found == 0 {
		if to, ok := w.(StreamWaiter); ok && r.blocks {
			r.notifyWaiter(parts, to)
			return
		}
		w.NullArray()
		return
	}
	w.Keyed(found)
	for i := range parts {
		if p := &parts[i]; p.found {
			w.Key()
			w.Bulk(p.key)
			if r.claims && p.newOnly {
				r.replyClaimed(tx, p, w)
			} else {
				p.reply(r.count, w)
			}
		}
	}
}

// findNew sets p.found and p.span if the stream has entries after p.after.
func (p *streamTarget) findNew() {
	last, hasEntries := p.s.Last()
	if p.found = hasEntries && last.Compare(p.after) > 0; p.found {
		p.span.from, _ = p.after.Next()
		p.span.to = value.LastEntryID
	}
}

// reply writes up to limit entries of p.span or, if there is no span, the consumer's history.
func (p *streamTarget) reply(limit int64, w reply.Writer) {
	if p.span != (idRange{}) {
		p.span.reply(p.s, false, limit, w)
		return
	}
	w.Array(p.history.Len())
	for h := range p.history.All() {
		if h.deleted {
			w.Array(2)
			replyID(h.id, w)
			w.NullArray()
			continue
		}
		for e := range p.s.From(h.id) {
			replyEntry(e, w)
			break
		}
	}
}

// deliver performs XREADGROUP on one stream: it selects the entries and updates the group and consumer. The reply is
// written later, when the number of streams with results is known.
func (r *streamRead) deliver(tx *keyspace.Tx, p *streamTarget) {
	if r.limits.reached() {
		return
	}
	if p.newOnly {
		if len(r.keys) > 1 { // reload the group, because the same stream may be listed twice
			p.g, _ = p.s.Group(r.group)
		}
		p.after = p.g.Last
		p.findNew()
		r.findClaimable(tx, p)
	}
	p.found = p.found || !p.newOnly || p.claimed.Len() > 0
	known := p.found
	if !known {
		_, known = p.s.Consumer(p.g, r.consumer)
	}
	c := touchConsumer(tx, p.key, p.s, p.g, r.consumer, p.found)
	recorder := newDeliveryRecorder(tx, p.key, r.group, r.consumer)
	recorder.createsConsumer = true
	if !p.newOnly {
		p.redeliver(tx, c, r.limits.clampCount(r.count), &recorder)
		r.limits.countEntries(p.history.Len())
		return
	}
	if !p.found {
		if !known && tx.Level() >= levelIdleConsumers {
			recorder.record(p.g, false)
		}
		return
	}
	r.claim(tx, p, c, &recorder)
	ids := scratch.NewArray[value.EntryID](tx.Scratch())
	if r.visitNewIDs(p, ids.Add) == 0 && p.claimed.Len() == 0 {
		return // the entries are cold, so this run is discarded
	}
	times := streamClock(tx, p.s)
	progress := newGroupProgress(tx, p.s)
	for id := range ids.All() {
		progress.advance(&p.g, id)
		if !r.noAck {
			pending := collection.Pending{ID: id, Time: times.now, Count: 1}
			p.s.Deliver(p.g, c, pending)
			recorder.addDelivered(pending, times)
		}
	}
	if ids.Len() > 0 {
		p.s.SetGroup(r.group, p.g)
	}
	recorder.record(p.g, ids.Len() > 0)
	if (!r.noAck || p.claimed.Len() > 0) && c.Active != times.now {
		c.Active = times.now
		p.s.SetConsumer(p.g, r.consumer, c)
	}
}

// redeliver collects in p.history up to limit entries after p.after that are pending for consumer c, and counts another
// delivery for those that still exist.
func (p *streamTarget) redeliver(tx *keyspace.Tx, c collection.Consumer, limit int64, recorder *deliveryRecorder) {
	from, ok := p.after.Next()
	if !ok {
		return
	}
	times := streamClock(tx, p.s)
	p.history = scratch.NewArray[historyEntry](tx.Scratch())
	ids := consumerPendingIDs(tx, p.s, p.g, c, from, limit)
	for id := range ids.All() {
		gone := !p.s.Has(id)
		p.history.Add(historyEntry{id, gone})
		if pending, ok := p.s.Pending(p.g, id); ok && !gone {
			pending.Time = times.now
			pending.Count = incrDeliveries(pending.Count)
			p.s.Deliver(p.g, c, pending)
			recorder.addDelivered(pending, times)
		}
	}
	recorder.record(p.g, false)
}

// StreamWaiter is implemented by a reply writer whose client can block on streams. It is notified when a read with
// BLOCK finds nothing.
type StreamWaiter interface {
	// Waits receives, for each key, the ID after which the client waits for entries. $ and + have been resolved to
	// explicit IDs.
	Waits(ids [][]byte)
}

// WantsEntries parses an XREAD or XREADGROUP with BLOCK. The caller has checked the arity. ok is false for other
// commands, without BLOCK, or if the arguments are invalid, which the handler then reports.
func WantsEntries(cmd *Command, args [][]byte) (x Wanted, ok bool) {
	if !cmd.Has(readsStreams) {
		return x, false
	}
	r := streamRead{grouped: cmd.Flags&Write != 0}
	if !r.parse(args, reply.Discard) || !r.blocks {
		return x, false
	}
	x = Wanted{Keys: r.keys, Kind: value.Stream, Timeout: r.timeout, TimeoutAt: r.timeoutAt, Group: r.group, Claims: r.claims}
	x.Idle = time.Duration(min(r.minIdle, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	return x, true
}

// The replies of NewsDescriptor. A negative reply -n also means NoNews, and that a pending entry becomes claimable in n
// milliseconds.
const (
	NoNews = iota
	News
)

// NewsDescriptor is a read-only command that takes the arguments of XREADGROUP and replies News if that call must go through
// the log: it would return entries, create its consumer, or fail. A blocked client with nothing to read therefore costs
// no log entry.
var NewsDescriptor = &Command{Name: internalPrefix + "XNEWS", Arity: -7, Flags: ReadOnly | MovableKeys, Keys: streamKeys(4), Do: xNews}

// xNews is the handler of NewsDescriptor.
func xNews(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	r := streamRead{grouped: true}
	if !r.parse(args, reply.Discard) {
		w.Int(News)
		return
	}
	next := int64(math.MaxInt64)
	for i := range r.keys {
		p, ok := r.open(tx, i, reply.Discard)
		known := false
		if ok && p.newOnly {
			_, known = p.s.Consumer(p.g, r.consumer)
			p.after = p.g.Last
			p.findNew()
			idle, in := r.nextClaimable(tx, &p)
			p.found, next = p.found || idle, min(next, in)
		}
		if !known || p.found {
			w.Int(News)
			return
		}
	}
	if next == math.MaxInt64 {
		next = NoNews
	}
	w.Int(-next)
}

// notifyWaiter passes to w the ID after which the client waits on each stream.
func (r *streamRead) notifyWaiter(parts []streamTarget, w StreamWaiter) {
	ids := make([][]byte, len(parts))
	for i := range parts {
		if ids[i] = r.ids[i]; !parts[i].newOnly {
			ids[i] = []byte(parts[i].after.String())
		}
	}
	w.Waits(ids)
}
