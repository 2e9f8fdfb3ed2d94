package command

import (
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// readBounds are how much a read may return of all its streams together. A single entry may be larger than the bytes allowed.
type readBounds struct {
	entries int64 // that may follow; < 0: any number
	bytes   int64 // 0: any number
	used    int64 // bytes of the reply in the second version of the protocol: the result may not depend on the client's
	any     bool  // there is an entry
}

// met says whether no other entry may follow.
func (b *readBounds) met() bool {
	return b.entries == 0 || b.any && b.bytes > 0 && b.used >= b.bytes
}

// atMost is how many entries may follow, if a stream may have most; < 0: any number.
func (b *readBounds) atMost(most int64) int64 {
	if most < 0 || b.entries >= 0 && b.entries < most {
		return b.entries
	}
	return most
}

// passed counts entries.
func (b *readBounds) passed(n int) {
	if b.any = b.any || n > 0; b.entries >= 0 {
		b.entries = max(b.entries-int64(n), 0)
	}
}

// take counts an entry.
func (b *readBounds) take(e *collection.StreamEntry) {
	if b.passed(1); b.bytes == 0 {
		return
	}
	bulk := func(n int) int64 { return int64(len("$\r\n\r\n") + digitsOf(n) + n) }
	b.used += int64(len("*2\r\n*\r\n")+digitsOf(2*e.Len)) + bulk(len(e.ID.String()))
	for name, val := range e.Fields {
		b.used += bulk(len(name)) + bulk(len(val))
	}
}

func digitsOf(n int) (digits int) {
	for digits = 1; n >= 10; n /= 10 {
		digits++
	}
	return digits
}

// isLater says whether an option came with Redis 8.
func (r *streamRead) isLater(arg []byte) bool {
	return isWord(arg, "MAXCOUNT") || isWord(arg, "MAXSIZE") || isWord(arg, "CLAIM")
}

// laterOption reads such an option; where it is wrong, it answers the error and returns false.
func (r *streamRead) laterOption(name, arg []byte, w reply.Writer) (ok bool) {
	if isWord(name, "CLAIM") {
		if !r.grouped {
			w.Error("ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.")
			return false
		}
		r.claims = true
		if r.idle, ok = intArgOr(w, arg, "ERR min-idle-time is not an integer or out of range"); ok && r.idle < 0 {
			w.Error("ERR min-idle-time must be a positive integer")
			return false
		}
		return ok
	}
	n, ok := intArg(w, arg)
	switch {
	case n <= 0:
	case isWord(name, "MAXSIZE"):
		r.bounds.bytes = n
	default:
		r.bounds.entries = n
	}
	return ok
}

// bound shortens what XREAD returns of a stream.
func (r *streamRead) bound(p *streamPart) {
	if !p.found || r.bounds.bytes == 0 && r.bounds.entries < 0 {
		return
	}
	p.found = r.newIDs(p, func(value.EntryID) {}) > 0
}

// newIDs visits and counts the IDs of the entries that are returned of the stream's span, which then ends with them.
func (r *streamRead) newIDs(p *streamPart, visit func(value.EntryID)) (n int64) {
	left := r.most
	if left >= 0 {
		left -= int64(p.claimed.Len())
	}
	if p.span == (idSpan{}) || left == 0 || r.bounds.met() {
		p.span = idSpan{}
		return 0
	}
	for e := range p.s.From(p.span.from) {
		visit(e.ID)
		p.span.to = e.ID
		n++
		if r.bounds.take(e); n == left || r.bounds.met() {
			break
		}
	}
	return n
}

// eachPending visits what is pending in a group, and still in the stream, until visit returns false: first what has been pending for longest.
// An entry that is not idle for long enough is visited even if the stream has lost it: so a visit can stop there.
func (r *streamRead) eachPending(p *streamPart, now int64, visit func(x collection.Pending) bool) {
	const atOnce = 64
	for last := (*collection.Pending)(nil); ; {
		some := p.s.LongestPending(p.g, last, atOnce)
		for _, x := range some {
			if (r.idleIn(x, now) > 0 || p.s.Has(x.ID)) && !visit(x) {
				return
			}
		}
		if len(some) < atOnce {
			return
		}
		last = &some[atOnce-1]
	}
}

// idleIn is in how many milliseconds an entry may be claimed that is pending; at most 0: it may be now.
func (r *streamRead) idleIn(x collection.Pending, now int64) int64 {
	if x.Time < 0 { // it was released
		return 0
	}
	return x.Time + min(r.idle, math.MaxInt64-x.Time) - now
}

// nextIdle says whether XREADGROUP with CLAIM would take something that is pending, or in how many milliseconds it would.
func (r *streamRead) nextIdle(tx *keyspace.Tx, p *streamPart) (now bool, in int64) {
	in = math.MaxInt64
	if !r.claims {
		return false, in
	}
	if !p.s.IsOrdered(p.g) { // the command puts its pending entries in order
		return p.s.PendingCount(p.g) > 0, in
	}
	r.eachPending(p, tx.Now(), func(x collection.Pending) bool {
		in = r.idleIn(x, tx.Now())
		return false
	})
	return in <= 0, in
}

// findIdle finds what XREADGROUP with CLAIM takes of the group's pending entries.
func (r *streamRead) findIdle(tx *keyspace.Tx, p *streamPart) {
	if !r.claims {
		return
	}
	tx.StoresLater()
	p.s.Order(p.g)
	p.claimed = scratch.NewArray[collection.Pending](tx.Scratch())
	r.eachPending(p, tx.Now(), func(x collection.Pending) bool {
		if r.idleIn(x, tx.Now()) > 0 || int64(p.claimed.Len()) == r.most || r.bounds.met() {
			return false
		}
		x, _ = p.s.Pending(p.g, x.ID)
		p.claimed.Add(x)
		for e := range p.s.From(x.ID) {
			r.bounds.take(e)
			break
		}
		return true
	})
}

// claim gives the consumer what findIdle has found.
func (r *streamRead) claim(tx *keyspace.Tx, p *streamPart, c collection.Consumer, told *delivery) {
	for x := range p.claimed.All() {
		x.Time, x.Count = tx.Now(), oneMore(x.Count)
		p.s.Deliver(p.g, c, x)
		told.gives(x)
	}
}

// replyClaimed answers with the entries of a stream, each with how long it was pending, and how often it was delivered before.
func (r *streamRead) replyClaimed(tx *keyspace.Tx, p *streamPart, w reply.Writer) {
	n := 0
	if p.span != (idSpan{}) {
		n = p.span.count(p.s)
	}
	w.Array(p.claimed.Len() + n)
	for x := range p.claimed.All() {
		for e := range p.s.From(x.ID) {
			replyClaimedEntry(e, tx.Now()-max(x.Time, 0), int64(x.Count), w)
			break
		}
	}
	for e := range p.s.From(p.span.from) {
		if n--; n < 0 {
			break
		}
		replyClaimedEntry(e, 0, 0, w)
	}
}

func replyClaimedEntry(e *collection.StreamEntry, idle, count int64, w reply.Writer) {
	w.Array(4)
	replyEntryParts(e, w)
	w.Int(idle)
	w.Int(count)
}
