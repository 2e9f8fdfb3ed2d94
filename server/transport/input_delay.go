package transport

import "time"

// Input can wait in the kernel before the loop reads it: while its connection is paused, and while the loop is held up by a long
// turn or by a pause of the process. The loop sees the first kind arrive. For the second, it asks the kernel.

const (
	// minHoldUp is the time without polling from which input counts as delayed. The kernel's clock for it may tick only every 10 ms.
	minHoldUp = 20 * time.Millisecond
	// maxAgeQueries limits the system calls per hold-up, because a loop with thousands of busy connections has only long turns.
	maxAgeQueries = 256
	// holdUpTurns is the number of turns that check for delayed input. The first may run only posted functions.
	holdUpTurns = 3
)

// holdUp describes the latest time in which the loop has not polled.
type holdUp struct {
	began     time.Time
	turnsLeft int // in which input may stem from that time
	queries   int
}

// beginTurn sets the time of a new turn. idle is how long the loop has just waited for events.
func (l *Loop) beginTurn(now time.Time, idle time.Duration) {
	gap := now.Sub(l.now)
	wasBusy := gap >= minHoldUp && idle < gap/2
	missedTick := gap >= minHoldUp+l.server.opts.TickInterval
	if wasBusy || missedTick {
		l.holdUp = holdUp{began: l.now, turnsLeft: holdUpTurns}
	} else if l.holdUp.turnsLeft > 0 {
		l.holdUp.turnsLeft--
	}
	l.now = now
}

// InputDelay describes how long before the turn the input of the current call of Handler.Data has arrived. paused is the time since
// its first byte, if that came during a pause. Otherwise its last byte has waited for least, and its first for at most most.
// Those two are 0 after a short turn, and need a TCP socket on Linux.
func (c *Conn) InputDelay() (paused, least, most time.Duration) {
	l := c.loop
	if !c.pausedInputAt.IsZero() {
		return l.now.Sub(c.pausedInputAt), 0, 0
	}
	if l.holdUp.turnsLeft == 0 || l.holdUp.queries == maxAgeQueries || c.sysfd < 0 {
		return 0, 0, 0
	}
	l.holdUp.queries++
	age, ok := lastInputAge(c.sysfd)
	if !ok {
		return 0, 0, 0
	}
	least = max(age-time.Since(l.now), 0)
	if l.holdUp.turnsLeft < holdUpTurns && least < minHoldUp { // it has probably arrived after the hold-up
		return 0, 0, 0
	}
	most = l.now.Sub(l.holdUp.began)
	return 0, min(least, most), most
}

// notePausedInput records that input has arrived while reading is paused.
func (c *Conn) notePausedInput() {
	if c.pausedInputAt.IsZero() {
		c.pausedInputAt = c.loop.now
	}
}
