package command

import (
	"math"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// claim is what XCLAIM and XAUTOCLAIM give to a consumer, and how.
type claim struct {
	s      *collection.Stream
	g      collection.Group
	c      collection.Consumer
	tx     *keyspace.Tx
	key    []byte
	name   []byte // of the consumer
	known  bool   // it was looked for
	idle   int64  // the least time since the last delivery, milliseconds
	time   int64  // that the last delivery is to have
	count  int64  // of deliveries that it is to have; < 0: one more, unless justID is set
	justID bool

	taken     scratch.Array[value.EntryID]
	delivered delivery
}

// take gives an entry that is pending, or is to be from now on, to the consumer.
func (x *claim) take(p collection.Pending, isNew bool) bool {
	if !isNew && x.idle > 0 && x.tx.Now()-p.Time < x.idle {
		return false
	}
	if !x.known {
		x.c, x.known = consumer(x.tx, x.key, x.s, x.g, x.name, true), true
	}
	p.Time = x.time
	switch {
	case x.count >= 0:
		p.Count = uint64(x.count)
	case !x.justID:
		p.Count = oneMore(p.Count)
	}
	x.s.Deliver(x.g, x.c, p)
	x.delivered.gives(p)
	x.taken.Add(p.ID)
	return true
}

// oneMore counts a delivery.
func oneMore(count uint64) uint64 { return min(count, math.MaxInt64-1) + 1 }

// drop ends that an entry is pending which the stream has no more.
func (x *claim) drop(id value.EntryID) {
	x.s.Acknowledge(x.g, id)
	x.delivered.ends(id)
}

// end notes that the consumer was active, if it was given something. moved: the group has read on.
func (x *claim) end(moved bool) {
	if !x.known && x.tx.Level() >= idleConsumers {
		_, there := x.s.Consumer(x.g, x.name)
		consumer(x.tx, x.key, x.s, x.g, x.name, true)
		x.delivered.reads = !there
	}
	x.delivered.tell(x.g, moved)
	if x.taken.Len() > 0 {
		x.c.Active = x.tx.Now()
		x.s.SetConsumer(x.g, x.name, x.c)
	}
}

// reply answers with what was taken.
func (x *claim) reply(w reply.Writer) {
	w.Array(x.taken.Len())
	for id := range x.taken.All() {
		if x.justID {
			replyID(id, w)
			continue
		}
		for e := range x.s.From(id) {
			replyEntry(e, w)
			break
		}
	}
}

// claimOptions reads XCLAIM's options; where they are wrong, it answers the error and returns false.
func (x *claim) options(args [][]byte, now int64, w reply.Writer) (force bool, last value.EntryID, ok bool) {
	x.time, x.count = -1, -1
	for i := 0; i < len(args); i++ {
		ok = true
		switch more := i+1 < len(args); {
		case isWord(args[i], "FORCE"):
			force = true
		case isWord(args[i], "JUSTID"):
			x.justID = true
		case isWord(args[i], "IDLE") && more:
			i++
			x.time, ok = intArgOr(w, args[i], "ERR Invalid IDLE option argument for XCLAIM")
			x.time = now - x.time
		case isWord(args[i], "TIME") && more:
			i++
			x.time, ok = intArgOr(w, args[i], "ERR Invalid TIME option argument for XCLAIM")
		case isWord(args[i], "RETRYCOUNT") && more:
			i++
			x.count, ok = intArgOr(w, args[i], "ERR Invalid RETRYCOUNT option argument for XCLAIM")
		case isWord(args[i], "LASTID") && more:
			i++
			last, ok = idArg(w, args[i])
		default:
			w.Error("ERR Unrecognized XCLAIM option '" + quoted(args[i]) + "'")
			ok = false
		}
		if !ok {
			return false, last, false
		}
	}
	if x.time < 0 || x.time > now {
		x.time = now
	}
	return force, last, true
}

func xClaim(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	x := claim{tx: tx, key: args[1], name: args[3]}
	var ok bool
	if x.s, x.g, ok = openGroup(tx, args[1], args[2], w); !ok {
		return
	}
	if x.idle, ok = intArgOr(w, args[4], "ERR Invalid min-idle-time argument for XCLAIM"); !ok {
		return
	}
	var ids []value.EntryID
	i := 5
	for ; i < len(args); i++ {
		id, auto, ok := parseID(args[i], 0)
		if !ok || auto {
			break
		}
		ids = append(ids, id)
	}
	force, last, ok := x.options(args[i:], tx.Now(), w)
	if !ok {
		return
	}
	tx.Regroups(false)
	x.delivered = newDelivery(tx, args[1], args[2], args[3])
	moves := last.Compare(x.g.Last) > 0
	if moves {
		x.g.Last = last
		x.s.SetGroup(args[2], x.g)
	}
	for _, id := range ids {
		p, there := x.s.Pending(x.g, id)
		switch {
		case !x.s.Has(id):
			x.drop(id) // nobody can process it any more
		case there:
			x.take(p, false)
		case force:
			x.take(collection.Pending{ID: id, Count: 1}, true)
		}
	}
	x.end(moves)
	x.reply(w)
}

const (
	claimAttempts = 10 // entries that XAUTOCLAIM looks at for each one that it may take
	mostClaims    = math.MaxInt64 / 16
)

func xAutoClaim(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	x := claim{tx: tx, key: args[1], name: args[3], time: tx.Now(), count: -1, taken: scratch.NewArray[value.EntryID](tx.Scratch())}
	var ok bool
	if x.idle, ok = intArgOr(w, args[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM"); !ok {
		return
	}
	span, ok := spanOfIDs(w, args[5], []byte("+"))
	if !ok {
		return
	}
	most := int64(100)
	for i := 6; i < len(args); i++ {
		switch {
		case isWord(args[i], "COUNT") && i+1 < len(args):
			i++
			const wrong = "ERR COUNT must be > 0"
			if most, ok = atLeastArg(w, args[i], 1, wrong); !ok {
				return
			}
			if most > mostClaims {
				w.Error(wrong)
				return
			}
		case isWord(args[i], "JUSTID"):
			x.justID = true
		default:
			w.Error(reply.Syntax)
			return
		}
	}
	if x.s, x.g, ok = openGroup(tx, args[1], args[2], w); !ok {
		return
	}
	tx.Regroups(false)
	x.delivered = newDelivery(tx, args[1], args[2], args[3])
	gone, next := x.sweep(span.from, most)
	x.end(false)
	w.Array(3)
	replyID(next, w)
	x.reply(w)
	w.Array(gone.Len())
	for id := range gone.All() {
		replyID(id, w)
	}
}

// sweep takes up to most pending entries from an ID on. Those that are gone from the stream are pending no more, and count. It returns
// them, and where to go on; 0-0: it has come to the end.
func (x *claim) sweep(from value.EntryID, most int64) (gone scratch.Array[value.EntryID], next value.EntryID) {
	gone = scratch.NewArray[value.EntryID](x.tx.Scratch())
	for attempts := most * claimAttempts; ; attempts-- {
		p, ok := firstPending(x.s, x.g, from)
		if !ok {
			return gone, value.EntryID{}
		}
		if attempts == 0 || most == 0 {
			return gone, p.ID
		}
		if !x.s.Has(p.ID) {
			x.drop(p.ID)
			gone.Add(p.ID)
			most--
		} else if x.take(p, false) {
			most--
		}
		if from, ok = p.ID.Next(); !ok {
			return gone, value.EntryID{}
		}
	}
}

// firstPending is a group's first pending entry from an ID on.
func firstPending(s *collection.Stream, g collection.Group, from value.EntryID) (p collection.Pending, ok bool) {
	for p := range s.PendingFrom(g, from) {
		return p, true
	}
	return p, false
}
