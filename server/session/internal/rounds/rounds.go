// Package rounds decides when an event loop proposes its next batch for a shard, if only one may be in flight.
//
// Clients that write again as soon as they have their reply would form two groups that take turns: each returns just after the other's
// batch has left, and so waits for two commits. The loop therefore holds the next batch until the clients that it has just answered
// are back. They then share one commit, which saves up to half of their time, and half of the messages and syncs.
//
// # Invariants
//
//   - A batch is held only for clients that have recently returned within the time of a commit. Others cause no delay. The client of
//     another node has that time again for the round trip between the nodes, which a commit includes too.
//   - A batch is held for at most that long, and maxHold. Among the clients of one node, one that returns at once is therefore no slower
//     than in two groups.
//   - The owner's timer may be late by more than that. Holds then pause, so that they lose at most a hundredth of the time to it.
//
// Times are uptimes. Only the loop's goroutine may call the methods.
package rounds

import "time"

const (
	// A client's score rises by one with each prompt return, and falls by lateReturnCost with each other one.
	awaitedScore, maxScore = 4, 8
	lateReturnCost         = 2
	// maxCalls is the size of a batch beyond which the next one is not held. Its clients then take so long to return that the
	// CPUs are better used by two groups.
	maxCalls = 64
	// maxHold keeps other clients from paying twice for a commit that a script or a stalled disk has delayed.
	maxHold = 5 * time.Millisecond
	// pauseFactor is the length of a pause, relative to the time by which a hold has overrun its limit.
	pauseFactor = 100
	maxPause    = time.Second
)

// Client is the record of one client. The zero value is a new client.
type Client struct {
	answeredBy *Schedule // nil unless the client has been answered, and has not written since
	round      uint64
	dueAt      time.Duration
	score      int8
}

// Schedule is the state of one loop and shard. The zero value holds no batch.
type Schedule struct {
	round       uint64
	awaited     int // clients of this round
	completedAt time.Duration
	took        time.Duration // the last commit
	dueAt       time.Duration // when all awaited clients are late
	pausedUntil time.Duration
	isHolding   bool
}

// Complete begins a round, because a batch with the given number of calls has been committed. took is the time for that.
func (s *Schedule) Complete(now, took time.Duration, calls int) {
	s.round, s.awaited, s.completedAt, s.took, s.dueAt, s.isHolding = s.round+1, 0, now, took, now, false
	if calls > maxCalls {
		s.pausedUntil = max(s.pausedUntil, s.deadline(true))
	}
}

// deadline returns when a client of this round is late.
func (s *Schedule) deadline(isForwarded bool) time.Duration {
	if isForwarded {
		return s.completedAt + min(2*s.took, maxHold)
	}
	return s.completedAt + min(s.took, maxHold)
}

// Answered records that a client of the completed batch has all its replies.
func (s *Schedule) Answered(c *Client, isForwarded bool) {
	if c.answeredBy == s && c.round == s.round {
		return
	}
	if c.answeredBy, c.round, c.dueAt = s, s.round, s.deadline(isForwarded); c.score >= awaitedScore {
		s.awaited, s.dueAt = s.awaited+1, max(s.dueAt, c.dueAt)
	}
}

// Writes records that a client's write has joined the open batch.
func (s *Schedule) Writes(c *Client, now time.Duration) {
	by := c.answeredBy
	if by == nil {
		return
	}
	if c.answeredBy = nil; c.score >= awaitedScore && c.round == by.round {
		by.awaited--
	}
	if by == s && now <= c.dueAt {
		c.score = min(c.score+1, maxScore)
	} else {
		c.score = max(c.score-lateReturnCost, 0)
	}
}

// MayHold reports whether a client is awaited. It saves reading the clock for Hold.
func (s *Schedule) MayHold() bool { return s.awaited > 0 }

// Hold returns for how much longer the open batch should be held, or 0. The caller asks again by then, and after each write.
func (s *Schedule) Hold(now time.Duration) time.Duration {
	if s.awaited > 0 && now < s.dueAt && now >= s.pausedUntil {
		s.isHolding = true
		return s.dueAt - now
	}
	if s.isHolding && s.awaited > 0 {
		s.pausedUntil = now + min(pauseFactor*max(now-s.dueAt, 0), maxPause)
	}
	s.isHolding = false
	return 0
}
