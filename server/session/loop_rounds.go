package session

import "time"

// A loop may hold its open batch until the clients of the previous one are back. Package rounds has the rules.

// noteAnswered is called when the calls of a batch have been answered.
func (ls *loopShard) noteAnswered(b *batch) {
	if b.err != nil || b.proposedAt == 0 || ls.maxInFlight() > 1 {
		return
	}
	now := ls.loop.readClock()
	ls.schedule.Complete(now, now-b.proposedAt, len(b.pending))
	for i := range b.pending {
		if s := b.pending[i].session; s != ls.loop.discard && s.unfinished() == 0 {
			ls.schedule.Answered(&s.returns, s.origin != nil)
		}
	}
}

// awaitsClients reports whether the open batch is held. If so, the loop has another iteration when the hold is over.
func (ls *loopShard) awaitsClients() bool {
	if ls.open == nil || ls.inFlight > 0 || !ls.schedule.MayHold() && !ls.hasAlarm || ls.open.commands.Writes() == 0 {
		return false
	}
	hold := ls.schedule.Hold(ls.loop.readClock())
	switch {
	case hold > 0:
		if ls.alarm == nil {
			ls.alarm = time.AfterFunc(hold, func() { ls.loop.transport.Post(func() {}) })
		}
		ls.alarm.Reset(hold)
	case ls.hasAlarm:
		ls.alarm.Stop()
	}
	ls.hasAlarm = hold > 0
	return hold > 0
}
