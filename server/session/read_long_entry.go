package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/observe/waits"
)

// While a shard applies a long log entry, such as a slow script, the loops continue to answer reads of the keys that the
// entry has not changed. Other commands that need the shard's lock must wait for the end of the entry. Their sessions
// are blocked, so that the loop can serve its other clients.
//
// By the time a session resumes, the next long entry may have begun. A command that meets a second one continues on a worker if it
// can, where it queues for the lock, which is fair. Otherwise Apply lets the loop resume it before the next entry begins. The loop
// itself never waits for a long entry, which may be an endless script that the loop must be able to stop.

// maxEntryDelay is the time for which Apply waits for a loop to resume such commands.
const maxEntryDelay = 20 * time.Millisecond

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

// awaitLongEntry blocks the session until the shard's current long entry ends. It returns proceed if there is no such entry.
func (s *session) awaitLongEntry(r *request, ls *loopShard) step {
	keys := ls.shard.Engine.Keys()
	if !keys.InLongEntry() {
		return proceed
	}
	if len(ls.awaitingEntry) == 0 && !keys.AfterLongEntry(ls.onLongEntryEnd) {
		return proceed
	}
	r.plan.Tries.AwaitedEntry = true
	ls.awaitingEntry = append(ls.awaitingEntry, s.block(forLongEntry, nil))
	return retry
}

// lockBetweenEntries takes the shard's read lock, and reports whether no long entry is in progress. If one is, the caller must call
// awaitLongEntry, and then resumes ahead of the next entry.
func (ls *loopShard) lockBetweenEntries() bool {
	ls.loop.beginRead(ls)
	inLongEntry := ls.shard.Engine.Keys().InLongEntry()
	if inLongEntry {
		ls.delaysNextEntry.Store(true)
	}
	return !inLongEntry
}

// onLongEntryEnd runs on the applying goroutine, between two entries.
func (ls *loopShard) onLongEntryEnd() {
	delays, resumed := ls.delaysNextEntry.Swap(false), make(chan struct{})
	posted := ls.loop.transport.Post(func() {
		ls.resumeAfterEntry()
		close(resumed)
	})
	if posted && delays {
		select {
		case <-resumed:
		case <-time.After(maxEntryDelay):
		}
	}
}

// resumeAfterEntry resumes the sessions that awaitLongEntry has blocked.
func (ls *loopShard) resumeAfterEntry() {
	waits := ls.awaitingEntry
	ls.awaitingEntry = nil
	endAll(waits)
}
