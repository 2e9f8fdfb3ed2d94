package keyspace

import "slices"

// On a slow disk, batches of fills queue up. The shard's writes must not wait behind the reads of a batch job, and neither
// must single reads. Each class of fills therefore has its own queue, and the queues take turns. A batch whose clients have
// all left is dropped when its turn comes.

// fillClass is the priority of a request for fills. A higher class is more urgent.
type fillClass uint8

const (
	bulkFill   fillClass = iota // a client's request for more than SmallFetch keys
	smallFill                   // other requests of clients
	urgentFill                  // a log entry needs the keys, and all writes of the shard wait for it
	fillClasses
)

// SmallFetch is the number of keys up to which the request of one client counts as small.
const SmallFetch = 32

// fillTurns is the order in which the queues are served. Empty queues are skipped.
var fillTurns = [...]fillClass{urgentFill, urgentFill, smallFill, urgentFill, urgentFill, bulkFill}

// urgentWorkers is the number of workers beyond the limit that may serve urgent fills.
const urgentWorkers = 1

// fillQueues holds the batches that no worker has taken yet.
type fillQueues struct {
	byClass [fillClasses][]*fillBatch // oldest first
	turn    int                       // index into fillTurns
}

func (q *fillQueues) isEmpty() bool {
	return len(q.byClass[bulkFill])+len(q.byClass[smallFill])+len(q.byClass[urgentFill]) == 0
}

// last returns the newest batch of a class, or nil.
func (q *fillQueues) last(class fillClass) *fillBatch {
	if list := q.byClass[class]; len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

func (q *fillQueues) push(b *fillBatch, class fillClass) {
	b.class, b.queued = class, true
	q.byClass[class] = append(q.byClass[class], b)
}

// promote moves a queued batch to a more urgent class, and reports whether it did.
func (q *fillQueues) promote(b *fillBatch, class fillClass) bool {
	if !b.queued || b.class >= class {
		return false
	}
	at := slices.Index(q.byClass[b.class], b)
	q.byClass[b.class] = slices.Delete(q.byClass[b.class], at, at+1)
	q.push(b, class)
	return true
}

// pop removes and returns the next batch of at least the given class, or nil.
func (q *fillQueues) pop(minClass fillClass) *fillBatch {
	for i := range fillTurns {
		turn := (q.turn + i) % len(fillTurns)
		class := fillTurns[turn]
		list := q.byClass[class]
		if class < minClass || len(list) == 0 {
			continue
		}
		if minClass == bulkFill { // an additional worker uses up no turn
			q.turn = turn + 1
		}
		b := list[0]
		list[0], q.byClass[class], b.queued = nil, list[1:], false
		return b
	}
	return nil
}

// isAbandoned reports whether all requests for the batch have been abandoned.
func (b *fillBatch) isAbandoned() bool {
	return !b.prefetched && !slices.ContainsFunc(b.waiters, func(w *fillWaiter) bool { return w.abandoned == nil || !w.abandoned() })
}

// FetchOptions describes a client's request for fills.
type FetchOptions struct {
	// Bulk is set if one client needs more than SmallFetch of the keys.
	Bulk bool
	// Abandoned, if set, reports whether the keys are no longer needed. The fetch may then end without loading them. It
	// is called on any goroutine, and must neither block nor take a lock.
	Abandoned func() bool
}

// StartFetchWith is StartFetch with options.
func (ks *Keyspace) StartFetchWith(set *ColdSet, o FetchOptions, done func(err error)) {
	class := smallFill
	if o.Bulk {
		class = bulkFill
	}
	ks.startFetch(set, class, o.Abandoned, done)
}

// classFor returns the class of a request for the entries of a set.
func classFor(set *ColdSet, urgent bool) fillClass {
	switch {
	case urgent:
		return urgentFill
	case set.Len() > SmallFetch:
		return bulkFill
	}
	return smallFill
}
