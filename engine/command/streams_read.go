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

// The commands that read what has come to several streams.
var streamReadCommands = []Command{
	{
		Name: "XREAD", Arity: -4, Flags: ReadOnly | Blocking | MovableKeys, Keys: streamKeys(1), Do: xRead,
		Group: "stream", Since: "5.0.0", Summary: "Returns what streams have after given IDs.",
		Syntax: "[COUNT count] [MAXCOUNT maxcount:integer@8.10.0] [MAXSIZE maxsize:integer@8.10.0] [BLOCK milliseconds] STREAMS streams(key... id...)", Complexity: "O(K*log(N)+M)",
	},
	{
		Name: "XREADGROUP", Arity: -7, Flags: Write | Blocking | MovableKeys, Keys: streamKeys(4, Operands{"GROUP", 2}), Do: xReadGroup,
		Group: "stream", Since: "5.0.0", Summary: "Returns what a group has not read yet, or what is pending for a consumer.",
		Syntax: "GROUP group_consumer(group consumer) [COUNT count] [MAXCOUNT maxcount:integer@8.10.0] [MAXSIZE maxsize:integer@8.10.0] [BLOCK milliseconds] " +
			"[CLAIM min-idle-time:integer@8.4.0] [NOACK] STREAMS streams(key... id...)",
		Complexity: "O(K*log(N)+M*log(N))",
	},
}

func streamKeys(from int, over ...Operands) []KeySpec {
	return []KeySpec{{Keyword: "STREAMS", From: from, Over: over, Shown: true, Begin: 1, Last: -1, Step: 1, Limit: 2, Use: RO | Access}}
}

// streamRead is what XREAD and XREADGROUP ask for.
type streamRead struct {
	grouped         bool // it is XREADGROUP
	group, consumer []byte
	named           bool // they were given
	noAck           bool
	waits           bool // BLOCK was given
	timeout         time.Duration
	timeoutAt       int   // its place among the arguments
	most            int64 // entries of each stream; < 0: all
	bounds          readBounds
	claims          bool // CLAIM was given
	idle            int64
	later           bool // an option was given that came with entries of level 3
	oldErrors       bool // the entry is from before level unbalancedStreams
	keys, ids       [][]byte
}

// parse reads the arguments; where they are wrong, it answers the error and returns false.
func (r *streamRead) parse(args [][]byte, w reply.Writer) (ok bool) {
	r.most, r.bounds.entries = -1, -1
	for i := 1; i < len(args); i++ {
		switch more := len(args) - 1 - i; {
		case isWord(args[i], "BLOCK") && more > 0:
			i++
			if r.timeout, r.waits = waitArg(w, args[i]); !r.waits {
				return false
			}
			r.timeoutAt = i
		case isWord(args[i], "COUNT") && more > 0:
			i++
			if r.most, ok = intArg(w, args[i]); !ok {
				return false
			}
			if r.most <= 0 {
				r.most = -1
			}
		case r.isLater(args[i]) && more > 0:
			if r.later = true; !r.laterOption(args[i], args[i+1], w) {
				return false
			}
			i++
		case isWord(args[i], "STREAMS") && more > 0:
			return r.streams(args[i+1:], w)
		case isWord(args[i], "GROUP") && more > 1:
			if !r.grouped {
				w.Error("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")
				return false
			}
			r.group, r.consumer, r.named = args[i+1], args[i+2], true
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

func (r *streamRead) streams(list [][]byte, w reply.Writer) bool {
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
	if r.grouped && !r.named {
		w.Error("ERR Missing GROUP option for XREADGROUP")
		return false
	}
	r.keys, r.ids = list[:len(list)/2], list[len(list)/2:]
	return true
}

// waitArg reads a time-out in milliseconds; where it is none, it answers the error and returns false.
func waitArg(w reply.Writer, arg []byte) (time.Duration, bool) {
	ms, ok := intArgOr(w, arg, "ERR timeout is not an integer or out of range")
	if ok && ms < 0 {
		w.Error("ERR timeout is negative")
		return 0, false
	}
	return time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond, ok
}

// streamPart is what is asked of one stream, and then what is found.
type streamPart struct {
	key     []byte
	s       *collection.Stream
	g       collection.Group
	after   value.EntryID
	news    bool // what the group has not read yet
	history scratch.Array[historic]
	claimed scratch.Array[collection.Pending] // entries that were pending for long, as they were before
	span    idSpan
	found   bool
}

// historic is an entry that is pending for the calling consumer.
type historic struct {
	id   value.EntryID
	gone bool // from the stream
}

const pointless = " ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, " +
	"or use the > ID to get new messages. The "

// open finds a stream, its group and the ID after which to read; where something is wrong, it answers the error and returns false.
func (r *streamRead) open(tx *keyspace.Tx, i int, w reply.Writer) (p streamPart, ok bool) {
	p.key = r.keys[i]
	if p.s, ok = openStream(tx, p.key, w); !ok {
		return p, false
	}
	if r.grouped {
		if p.s != nil {
			p.g, ok = p.s.Group(r.group)
		}
		if p.s == nil || !ok {
			w.Error(noGroup(p.key, r.group) + " in XREADGROUP with GROUP option")
			return p, false
		}
	}
	switch sign := string(r.ids[i]); {
	case (sign == "$" || sign == "+") && r.grouped:
		w.Error("ERR The " + sign + pointless + sign + " ID would just return an empty result set.")
		return p, false
	case sign == "$" && p.s != nil:
		p.after = p.s.Past().Last
	case sign == "+" && p.s != nil:
		if last, any := p.s.Last(); any {
			p.after, _ = last.Previous()
		}
	case sign == "$" || sign == "+":
	case sign == ">" && r.grouped:
		p.news = true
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

func readStreams(tx *keyspace.Tx, args [][]byte, grouped bool, w reply.Writer) {
	r := streamRead{grouped: grouped, oldErrors: tx.Level() < unbalancedStreams}
	if !r.parse(args, w) {
		return
	}
	if r.later && tx.Level() < boundedReads {
		w.Error(reply.Syntax)
		return
	}
	parts := make([]streamPart, len(r.keys))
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
				p.look()
				r.bound(p)
			}
			if p.found {
				found++
			}
		}
	}
	if found == 0 {
		if to, ok := w.(StreamWaiter); ok && r.waits {
			r.waitsFor(parts, to)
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
			if r.claims && p.news {
				r.replyClaimed(tx, p, w)
			} else {
				p.reply(r.most, w)
			}
		}
	}
}

// look finds out whether the stream has anything after the ID.
func (p *streamPart) look() {
	last, any := p.s.Last()
	if p.found = any && last.Compare(p.after) > 0; p.found {
		p.span.from, _ = p.after.Next()
		p.span.to = value.LastEntryID
	}
}

func (p *streamPart) reply(most int64, w reply.Writer) {
	if p.span != (idSpan{}) {
		p.span.reply(p.s, false, most, w)
		return
	}
	w.Array(p.history.Len())
	for h := range p.history.All() {
		if h.gone {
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

// deliver gives the consumer what it asks for. The reply is written later, when the number of entries is known.
func (r *streamRead) deliver(tx *keyspace.Tx, p *streamPart) {
	if r.bounds.met() {
		return
	}
	if p.news {
		if len(r.keys) > 1 { // the same stream may have been read before
			p.g, _ = p.s.Group(r.group)
		}
		p.after = p.g.Last
		p.look()
		r.findIdle(tx, p)
	}
	p.found = p.found || !p.news || p.claimed.Len() > 0
	known := p.found
	if !known {
		_, known = p.s.Consumer(p.g, r.consumer)
	}
	c := consumer(tx, p.key, p.s, p.g, r.consumer, p.found)
	told := newDelivery(tx, p.key, r.group, r.consumer)
	told.reads = true
	if !p.news {
		p.recall(tx, c, r.bounds.atMost(r.most), &told)
		r.bounds.passed(p.history.Len())
		return
	}
	if !p.found {
		if !known && tx.Level() >= idleConsumers {
			told.tell(p.g, false)
		}
		return
	}
	r.claim(tx, p, c, &told)
	ids := scratch.NewArray[value.EntryID](tx.Scratch())
	if r.newIDs(p, ids.Add) == 0 && p.claimed.Len() == 0 {
		return // they are cold, and nothing of this counts
	}
	progress := progressOf(tx, p.s)
	for id := range ids.All() {
		progress.read(&p.g, id)
		if !r.noAck {
			pending := collection.Pending{ID: id, Time: tx.Now(), Count: 1}
			p.s.Deliver(p.g, c, pending)
			told.gives(pending)
		}
	}
	if ids.Len() > 0 {
		p.s.SetGroup(r.group, p.g)
	}
	told.tell(p.g, ids.Len() > 0)
	if (!r.noAck || p.claimed.Len() > 0) && c.Active != tx.Now() {
		c.Active = tx.Now()
		p.s.SetConsumer(p.g, r.consumer, c)
	}
}

// recall finds what is pending for a consumer after the ID, and counts it as delivered once more.
func (p *streamPart) recall(tx *keyspace.Tx, c collection.Consumer, most int64, told *delivery) {
	from, ok := p.after.Next()
	if !ok {
		return
	}
	p.history = scratch.NewArray[historic](tx.Scratch())
	ids := heldBy(tx, p.s, p.g, c, from, most)
	for id := range ids.All() {
		gone := !p.s.Has(id)
		p.history.Add(historic{id, gone})
		if pending, ok := p.s.Pending(p.g, id); ok && !gone {
			pending.Time = tx.Now()
			pending.Count = oneMore(pending.Count)
			p.s.Deliver(p.g, c, pending)
			told.gives(pending)
		}
	}
	told.tell(p.g, false)
}

// StreamWaiter is a writer whose client may wait for entries. It is told what XREAD has not found.
type StreamWaiter interface {
	// Waits says after which IDs nothing has come yet: $ and + are IDs now, in the order of the keys.
	Waits(ids [][]byte)
}

// WantsEntries reads the arguments of XREAD and XREADGROUP with BLOCK, whose arity has been checked. ok is false without BLOCK, and where
// they are wrong: then the command says so itself.
func WantsEntries(row *Command, args [][]byte) (x Wanted, ok bool) {
	if row.Name != "XREAD" && row.Name != "XREADGROUP" {
		return x, false
	}
	r := streamRead{grouped: row.Name == "XREADGROUP"}
	if !r.parse(args, reply.Discard) || !r.waits {
		return x, false
	}
	x = Wanted{Keys: r.keys, Kind: value.Stream, Timeout: r.timeout, TimeoutAt: r.timeoutAt, Group: r.group, Claims: r.claims}
	x.Idle = time.Duration(min(r.idle, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	return x, true
}

// The answers of NewsRow. A negative number is NoNews as well: an entry that is pending now may be claimed in so many milliseconds.
const (
	NoNews = iota
	News
)

// NewsRow says whether an XREADGROUP has to go through the log: since it would find something, create its consumer, or fail. It is a read, so
// a client that waits in vain costs no entry.
var NewsRow = &Command{Name: internal + "XNEWS", Arity: -7, Flags: ReadOnly | MovableKeys, Keys: streamKeys(4), Do: xNews}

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
		if ok && p.news {
			_, known = p.s.Consumer(p.g, r.consumer)
			p.after = p.g.Last
			p.look()
			idle, in := r.nextIdle(tx, &p)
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

// waitsFor tells a writer that knows how to wait after which IDs nothing has come.
func (r *streamRead) waitsFor(parts []streamPart, w StreamWaiter) {
	ids := make([][]byte, len(parts))
	for i := range parts {
		if ids[i] = r.ids[i]; !parts[i].news {
			ids[i] = []byte(parts[i].after.String())
		}
	}
	w.Waits(ids)
}
