package session

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/session/internal/multi"
)

// lane queues a loop's transactions with watched keys for one shard, until no entry in flight can modify those keys.
// Only the loop's goroutine uses it. Shard.Lanes shows other goroutines that the queue may be non-empty.
type lane struct {
	queue    []*execution
	recheck  bool // something has changed since the queue was last checked
	inFlight bool // a batch of the lane is in flight
	hold     writeHold
}

// attemptsBeforeExclusive is the number of failed attempts after which all other writers wait for a transaction.
// Otherwise a stream of writes could delay it forever.
const attemptsBeforeExclusive = 8

// enqueueInLane adds a transaction with watched keys to the lane. It has passed the gate, and holds its permit while it waits.
func (ls *loopShard) enqueueInLane(x *execution) {
	ls.loop.host.trace("lane")
	x.usesLane = true
	ls.lane.queue = append(ls.lane.queue, x)
	ls.lane.recheck = true
	ls.shard.Lanes[ls.loop.id].Store(true) // set before the check, so that no entry applied in between is missed
}

// wake requests a check of the queue at the end of the event loop iteration.
func (a *lane) wake() { a.recheck = len(a.queue) > 0 }

// sealLane proposes the queued transactions that can be admitted, as one batch, and aborts those whose watched keys
// were modified.
func (ls *loopShard) sealLane() {
	a := &ls.lane
	if !a.recheck || a.inFlight {
		return
	}
	ls.loop.expectRoom()
	hold := ls.shard.HoldBatch(ls.loop.id)
	if a.hold.update(ls.shard, hold) {
		for _, x := range a.queue {
			ls.shard.NoteReleasedWrites(entrySize(x.logged.Args()))
		}
	}
	if hold {
		for _, x := range a.queue {
			x.session.timing.NameWait(waits.WriteAdmission)
		}
		return
	}
	a.recheck = false
	ls.bindTerm()
	b := ls.loop.acquireBatch(ls)
	b.beginCommit()
	b.proposal.Term = ls.term
	var ended []*execution
	watches := ls.shard.Watches
	proposed := ls.shard.Group.ProposeAdmitted(&b.proposal, func(admission *raftfsm.Admission) bool {
		left := a.queue[:0]
		for _, x := range a.queue {
			switch {
			case x.session.closed:
				ended = append(ended, x)
			case !x.exclusive && watches.Holding.Load() > 0 || b.full() || !b.hasRoomFor(entrySize(x.logged.Args())):
				left = append(left, x)
			case x.admit(admission, b):
			// read after Admission.Free, so that applied entries have marked the watcher
			case x.watcher.Dirty.Load() || admission.Term != x.watcher.Term:
				ended = append(ended, x)
			default:
				x.attempts++
				x.session.timing.NameWait(waits.OtherCommand)
				left = append(left, x)
			}
		}
		clear(a.queue[len(left):])
		a.queue = left
		if b.hasFills {
			ls.shard.Leases.Judge(&b.commands, admission.Term)
		}
		if len(b.pending) == 0 {
			return false
		}
		b.spend()
		return true
	})
	ls.shard.Lanes[ls.loop.id].Store(len(a.queue) > 0)
	for _, x := range a.queue {
		if x.attempts >= attemptsBeforeExclusive && !x.exclusive {
			x.exclusive = true
			watches.Holding.Add(1)
		}
	}
	resuming := make([]*session, 0, len(b.pending)+len(ended))
	if proposed {
		a.inFlight, b.fromLane = true, true
		ls.inFlight++
		for i := range b.pending {
			if b.pending[i].isInternal {
				continue
			}
			x := b.pending[i].exec
			x.showToMonitors(true)
			x.leaveLane()
			if x.serverSteps != multi.BlockingSteps {
				x.session.unblock()
			}
			resuming = append(resuming, x.session)
		}
	} else {
		ls.loop.releaseBatch(b)
	}
	for _, x := range ended {
		x.leaveLane()
		x.abort()
		resuming = append(resuming, x.session)
	}
	ls.loop.resumeLater(resuming)
}

// resumeLater resumes the sessions in the next event loop iteration.
func (l *Loop) resumeLater(list []*session) {
	if len(list) == 0 {
		return
	}
	l.transport.Post(func() {
		for _, s := range list {
			s.resumeCommands()
		}
	})
}

// abortLane aborts all transactions in the lane of a closing shard.
func (ls *loopShard) abortLane() {
	queue := ls.lane.queue
	ls.lane.queue = nil
	ls.shard.Lanes[ls.loop.id].Store(false)
	resuming := make([]*session, 0, len(queue))
	for _, x := range queue {
		x.leaveLane()
		x.abort()
		resuming = append(resuming, x.session)
	}
	ls.loop.resumeLater(resuming)
}

// admit adds x to b if none of its watched keys was modified or can be modified by an entry in flight. It reports
// whether it did.
func (x *execution) admit(admission *raftfsm.Admission, b *batch) bool {
	if !admission.Free(x.watcher.Cells) || x.watcher.Dirty.Load() || admission.Term != x.watcher.Term {
		return false
	}
	b.addWrite(&x.permit, new(x.asWrite(x.session.issue(&x.session.req))))
	var f engine.Footprint
	f.Add(command.Exec(), x.logged.Args())
	admission.Admit(f)
	return true
}

// leaveLane unwatches the keys of x, and ends its hold on other writers.
func (x *execution) leaveLane() {
	x.session.unwatch()
	if x.exclusive {
		x.session.host.releaseWriters(x.watcher.Shard)
	}
}

// abort finishes a transaction whose watched keys were modified while it was in the lane.
func (x *execution) abort() {
	s, ls := x.session, x.permit.shard
	if x.permit.release(); x.permit.growth > 0 { // no batch may be left whose completion would wake the writes behind it
		s.loop.transport.Post(ls.wakeStalled)
	}
	if s.unblock(); !s.closed {
		x.showToMonitors(false)
		s.abortExec(&s.req)
	}
}
