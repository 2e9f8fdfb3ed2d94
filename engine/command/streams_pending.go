package command

import (
	"strconv"

	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

// xAck implements XACK. It replies with the number of entries that it removed from the pending list.
func xAck(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	s, ok := openStream(tx, args[1], w)
	if !ok {
		return
	}
	var g collection.Group
	if s != nil {
		g, ok = s.Group(args[2])
	}
	if s == nil || !ok {
		w.Int(0)
		return
	}
	ids, ok := idArgs(w, args[3:])
	if !ok || probedIDs(tx, s, ids, false, namedGroup{Group: g}) {
		return
	}
	tx.Regroups(false)
	n := 0
	for _, id := range ids {
		if s.Acknowledge(g, id) {
			n++
		}
	}
	tx.CountChanges(n)
	w.Int(int64(n))
}

// pendingQuery holds the arguments of the extended form of XPENDING.
type pendingQuery struct {
	span        idRange
	minIdle     int64 // minimum time since the last delivery, in milliseconds
	count       int64
	consumer    []byte
	hasConsumer bool
}

// parse parses the extended form of XPENDING. On failure it writes the error and returns false.
func (q *pendingQuery) parse(args [][]byte, w reply.Writer) (ok bool) {
	if len(args) < 6 || len(args) > 9 {
		w.Error(reply.Syntax)
		return false
	}
	args = args[3:]
	if isWord(args[0], "IDLE") {
		if q.minIdle, ok = intArg(w, args[1]); !ok {
			return false
		}
		if args = args[2:]; len(args) < 3 {
			w.Error(reply.Syntax)
			return false
		}
	}
	if q.count, ok = intArg(w, args[2]); !ok {
		return false
	}
	if q.span, ok = idRangeArgs(w, args[0], args[1]); !ok {
		return false
	}
	if q.hasConsumer = len(args) > 3; q.hasConsumer {
		q.consumer = args[3]
	}
	return true
}

func xPending(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var q pendingQuery
	if len(args) > 3 && !q.parse(args, w) {
		return
	}
	s, g, ok := openGroup(tx, args[1], args[2], w)
	if !ok {
		return
	}
	if len(args) == 3 {
		replyPendingSummary(tx, s, g, w)
		return
	}
	found := q.find(tx, s, g)
	w.Array(found.Len())
	for p := range found.All() {
		w.Array(4)
		replyID(p.ID, w)
		w.Bulk(s.Holder(g, p))
		if p.Released() {
			w.Int(-1)
		} else {
			w.Int(max(streamClock(tx, s).now-p.Time, 0))
		}
		w.Int(int64(p.Count))
	}
}

// find returns the pending entries of group g that match the query, in ID order.
func (q *pendingQuery) find(tx *keyspace.Tx, s *collection.Stream, g collection.Group) (found scratch.Array[collection.Pending]) {
	now := streamClock(tx, s).now
	found = scratch.NewArray[collection.Pending](tx.Scratch())
	take := func(p collection.Pending) bool {
		if p.ID.Compare(q.span.to) > 0 || int64(found.Len()) >= q.count {
			return false
		}
		if q.minIdle == 0 || now-p.Time >= q.minIdle {
			found.Add(p)
		}
		return true
	}
	if !q.hasConsumer {
		for p := range s.PendingFrom(g, q.span.from) {
			if !take(p) {
				break
			}
		}
		return found
	}
	c, ok := s.Consumer(g, q.consumer)
	if !ok {
		return found
	}
	const step = 100
	for from, left := q.span.from, s.HeldCount(g, c); left >= 0; left -= step {
		ids := consumerPendingIDs(tx, s, g, c, from, step)
		for id := range ids.All() {
			if p, ok := s.Pending(g, id); ok && !take(p) {
				return found
			}
		}
		if ids.Len() < step {
			return found
		}
		from, _ = ids.At(step - 1).Next()
	}
	return found
}

// consumerPendingIDs returns the IDs of up to limit entries that are pending for consumer c, starting at from. A
// negative limit returns all of them.
func consumerPendingIDs(tx *keyspace.Tx, s *collection.Stream, g collection.Group, c collection.Consumer, from value.EntryID, limit int64) scratch.Array[value.EntryID] {
	ids := scratch.NewArray[value.EntryID](tx.Scratch())
	for id := range s.HeldFrom(g, c, from) {
		if limit >= 0 && int64(ids.Len()) >= limit {
			break
		}
		ids.Add(id)
	}
	return ids
}

// replyPendingSummary writes the summary form of XPENDING: the number of pending entries, their lowest and highest ID,
// and the count for each consumer that has any.
func replyPendingSummary(tx *keyspace.Tx, s *collection.Stream, g collection.Group, w reply.Writer) {
	n := s.PendingCount(g)
	w.Array(4)
	w.Int(int64(n))
	if n == 0 {
		w.Null()
		w.Null()
		w.NullArray()
		return
	}
	for p := range s.PendingFrom(g, value.EntryID{}) {
		replyID(p.ID, w)
		break
	}
	last, _ := s.LastPending(g)
	replyID(last, w)
	var names keyList
	var counts []int
	heldBy := heldCounter(tx, s, g)
	for name, c := range s.Consumers(g) {
		if held := heldBy(c); held > 0 {
			names.add(name)
			counts = append(counts, held)
		}
	}
	w.Array(len(counts))
	for name := range names.all {
		w.Array(2)
		w.Bulk(name)
		w.BulkString(strconv.Itoa(counts[0]))
		counts = counts[1:]
	}
}

// fewConsumers is the number of consumers for which counting the pending entries of each is cheaper than one pass for all.
const fewConsumers = 2

// heldCounter returns a function that counts the pending entries of a consumer, for a caller that asks for all consumers.
func heldCounter(tx *keyspace.Tx, s *collection.Stream, g collection.Group) func(collection.Consumer) int {
	if tx.Level() >= levelHeldCounts && tx.Called() { // a script is charged for the pass
		return s.HeldCounts(g)
	}
	var all func(collection.Consumer) int
	asked := 0
	return func(c collection.Consumer) int {
		asked++
		if asked <= fewConsumers || tx.Level() < levelHeldCounts {
			return s.HeldCount(g, c)
		}
		if all == nil {
			all = s.HeldCounts(g)
		}
		return all(c)
	}
}

// namedConsumer is a consumer with a copy of its name.
type namedConsumer struct {
	name []byte
	collection.Consumer
}

// consumersOf returns the consumers of a group, sorted by name.
func consumersOf(s *collection.Stream, g collection.Group) (list []namedConsumer) {
	for name, c := range s.Consumers(g) {
		list = append(list, namedConsumer{append([]byte(nil), name...), c})
	}
	return list
}
