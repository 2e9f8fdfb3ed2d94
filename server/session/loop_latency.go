package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/transport"
)

// With few requests in flight, waking threads takes most of a request's time. A loop avoids that in two ways: its
// goroutine commits small batches itself (raftfsm/direct.go), and it polls briefly for the next request
// (transport/busypoll.go). This file decides when either would delay other work.

const (
	// maxInlineBytes is the size of the largest entry that one of several loops commits itself. A larger one is
	// applied on another CPU, so that the loop can continue to read requests.
	maxInlineBytes = 16 << 10
	// soleClientAfter is how long the other clients of a loop must have sent nothing before the loop waits for a sync.
	soleClientAfter = 100 * time.Millisecond
	// After a script or transaction has taken slowScript, no loop commits any itself for slowScriptMemory. Its other clients
	// would wait until the transport's watchdog has replaced its goroutine.
	slowScript       = time.Millisecond
	slowScriptMemory = time.Minute
)

// loopLatency is a loop's state for these decisions.
type loopLatency struct {
	endingIteration   bool             // endIteration is running
	runAfterIteration func(job func()) // the transport's RunAfterTurn; allocated once
	lastSender        uint64           // ID of the connection whose input arrived last
	lastSenderSince   time.Time        // when a connection other than lastSender last had input
	lastInputAt       time.Time
	waitIDAtIdle      uint64 // lastWaitID when the loop last ran out of work
}

// noteInput records that a connection has input.
func (l *Loop) noteInput(c *transport.Conn) {
	if c.ID() != l.lastSender {
		l.lastSender, l.lastSenderSince = c.ID(), l.lastInputAt
	}
	l.lastInputAt = l.transport.Now()
}

// mayCommitInline reports whether the loop's goroutine should store and apply a batch that it is about to propose.
func (ls *loopShard) mayCommitInline(b *batch) bool {
	l := ls.loop
	switch {
	case !l.endingIteration || !ls.shard.Engine.Keys().AllWarm(): // cold keys would be read from the disk
		return false
	case ls.shard.Engine.Keys().InLongEntry(), b.hasScripts && int64(process.Uptime()) < l.host.slowScriptsUntil.Load():
		return false
	case l.host.SyncsAlways(): // the loop would serve no other request during the sync
		return len(b.pending) == 1 && b.pending[0].session.unfinished() == 1 && b.commands.EntrySize() <= maxInlineBytes &&
			l.transport.Now().Sub(l.lastSenderSince) >= soleClientAfter
	case len(l.host.loops) == 1:
		return b.commands.EntrySize() <= maxBatchBytes
	}
	return b.commands.EntrySize() <= maxInlineBytes
}

// BusyPoll returns how long an idle loop may poll for requests: the value of busy-poll, or 0 if other goroutines have
// work to do for the loop. It is the transport's BusyPoll callback.
func (h *Host) BusyPoll(tl *transport.Loop) time.Duration {
	l := h.loops[tl.ID()]
	beganWait := l.waitIDAtIdle != l.lastWaitID
	l.waitIDAtIdle = l.lastWaitID
	if beganWait || len(l.forwarded) > 0 {
		return 0
	}
	for _, ls := range l.shards {
		if ls != nil && (ls.inFlight > 0 || ls.confirmingBatch != nil || ls.dependsOnLinks()) {
			return 0
		}
	}
	return h.Config.Load().BusyPoll
}

// dependsOnLinks reports whether requests to the shard need messages from other nodes. Their readers would wait for the P of a polling loop.
func (ls *loopShard) dependsOnLinks() bool {
	g := ls.shard.Group
	return !g.ServesAlone() && (ls.open != nil || !g.LeaseReads())
}
