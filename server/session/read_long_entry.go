package session

import "github.com/larder-db/larder/server/internal/waits"

// While a shard applies a long log entry, such as a slow script, the loops continue to answer reads of the keys that the
// entry has not changed. Other commands that need the shard's lock must wait for the end of the entry. Their sessions
// are blocked, so that the loop can serve its other clients.
//
// By the time a session resumes, the next long entry may have begun. A command is therefore blocked only once. After
// that it queues for the lock, which is fair: a read does so on a worker, and any other command on the loop.

var forLongEntry = &waitKind{name: "entry", charged: waits.OtherCommand}

// hasForwardedCalls reports whether another node has forwarded any of the batch's calls.
func (b *batch) hasForwardedCalls() bool {
	for i := range b.pending {
		if s := b.pending[i].session; s != nil && s.origin != nil {
			return true
		}
	}
	return false
}

// awaitLongEntry blocks the session until the shard's current long entry ends. It returns proceed if there is no such entry or
// the request has already waited for one.
func (s *session) awaitLongEntry(r *request, ls *loopShard) step {
	keys := ls.shard.Engine.Keys()
	if r.awaitedEntry || !keys.InLongEntry() {
		return proceed
	}
	if len(ls.awaitingEntry) == 0 && !keys.AfterLongEntry(func() { ls.loop.transport.Post(ls.resumeAfterEntry) }) {
		return proceed
	}
	r.awaitedEntry = true
	ls.awaitingEntry = append(ls.awaitingEntry, s.block(forLongEntry, nil))
	return retry
}

// resumeAfterEntry resumes the sessions that awaitLongEntry has blocked.
func (ls *loopShard) resumeAfterEntry() {
	waits := ls.awaitingEntry
	ls.awaitingEntry = nil
	endAll(waits)
}
