package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/waits"
)

// While a shard applies a long log entry, such as a slow script, the loops continue to answer reads of the keys that the
// entry has not changed. Other commands that need the shard's lock must wait for the end of the entry. Their sessions
// are blocked, so that the loop can serve its other clients.
//
// By the time a session resumes, the next long entry may have begun. A command is therefore blocked only once. After
// that it queues for the lock, which is fair. It does so on a worker if it can. The loop itself waits only for a limited time,
// because the entry may be an endless script, which the loop must be able to stop.

// maxLoopWait is the time for which a loop waits for one long entry. Only a series of longer entries can starve a command.
const maxLoopWait = time.Second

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
	if len(ls.awaitingEntry) == 0 && !keys.AfterLongEntry(func() { ls.loop.transport.Post(ls.resumeAfterEntry) }) {
		return proceed
	}
	r.plan.Tries.AwaitedEntry = true
	ls.awaitingEntry = append(ls.awaitingEntry, s.block(forLongEntry, nil))
	return retry
}

// lockBetweenEntries takes the shard's read lock, and reports whether no long entry is in progress. It waits for the end of such an
// entry, unless that has been too slow for another command already.
func (ls *loopShard) lockBetweenEntries() bool {
	keys := ls.shard.Engine.Keys()
	ls.loop.beginRead(ls)
	if keys.InLongEntry() && !ls.entryIsSlow {
		ls.queueForLock()
	}
	return !keys.InLongEntry()
}

// queueForLock takes the shard's lock again, ahead of the next entry. After maxLoopWait it takes the lock during the current entry.
func (ls *loopShard) queueForLock() {
	ls.loop.endRead()
	keys, ended, locked := ls.shard.Engine.Keys(), make(chan struct{}), make(chan struct{})
	go keys.BetweenEntries(func() {
		close(ended)
		<-locked
	})
	select {
	case <-ended:
	case <-time.After(maxLoopWait):
	}
	ls.loop.beginRead(ls)
	close(locked)
	ls.entryIsSlow = keys.InLongEntry()
}

// resumeAfterEntry resumes the sessions that awaitLongEntry has blocked.
func (ls *loopShard) resumeAfterEntry() {
	waits := ls.awaitingEntry
	ls.awaitingEntry, ls.entryIsSlow = nil, false
	endAll(waits)
}
