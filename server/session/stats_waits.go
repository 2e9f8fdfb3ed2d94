package session

import (
	"time"

	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/node"
)

// This file connects sessions, loops and batches to package responses.

// timedLoop adapts a loop to responses.Host.
type timedLoop struct{ l *Loop }

func (timedLoop) ReadClock() time.Duration   { return process.Uptime() }
func (t timedLoop) TurnStart() time.Duration { return process.UptimeAt(t.l.transport.Now()) }

func (t timedLoop) NoteResponses(took time.Duration, count uint64) {
	t.l.host.Node.Scheduler().NoteResponses(t.l.id, took, count)
}

// now returns the latest time that the loop knows without reading the clock.
func (l *Loop) now() time.Duration { return l.timing.Now() }

// readClock updates and returns now.
func (l *Loop) readClock() time.Duration { return l.timing.ReadClock() }

// lap returns the time since the previous lap or the start of the current reads, and starts a new lap.
func (l *Loop) lap() time.Duration { return l.timing.Lap(process.Uptime()) }

// timedClient adapts a session to responses.Client.
type timedClient struct{ s *session }

func (c timedClient) Identify() waits.Client {
	return stats.Identify(Client(c).Addr(), c.s.client.Name)
}

func (c timedClient) InLongEntries(w waits.Wait, from, to time.Duration) (longest time.Duration) {
	s := c.s
	awaited, _ := s.waits.state.(*node.Shard)
	for _, sh := range s.host.Node.Local() {
		if w == waits.CPU || sh == awaited { // a proof includes the application of earlier entries
			longest = max(longest, sh.Stages().InLongEntries(from, to))
		}
	}
	return longest
}

// position returns the sequence number under which the response of a call or request is found. issued is the number of the session's
// calls.
func (c *call) position(issued uint64) uint64 {
	if c.delivery == inSequence {
		return c.seq
	}
	return issued
}

// batchTiming is a batch's state for response times.
type batchTiming struct {
	waits.Commit
	firstCall time.Duration // when its first call began
	loading   time.Duration // for how long Apply had loaded cold data by then
}

func (b *batch) stages() *waits.Stages { return b.owner.shard.Stages() }

// noteFirstCall is called when the first call of the batch begins.
func (b *batch) noteFirstCall(now time.Duration) {
	b.timing.firstCall, b.timing.loading = now, 0
	if !b.onLoop {
		b.timing.loading = b.stages().Loaded(now)
	}
}

// beginCommit starts the timing of a new batch.
func (b *batch) beginCommit() {
	idle := waits.Quorum
	if b.owner.shard.Group.ServesAlone() {
		idle = waits.CPU
	}
	b.timing.Begin(b.stages(), b.loop.readClock(), idle)
}

// chargeSessions charges the time of a completed batch to its calls, and to the sessions that wait for its end.
func (b *batch) chargeSessions() {
	b.timing.End(b.loop.readClock())
	for i := range b.pending {
		n := &b.pending[i]
		n.session.timing.ChargeBatch(n.seq, n.took, &b.timing.Commit)
	}
	for _, w := range b.owner.stalled {
		w.session.timing.ChargeStopped(&b.timing.Commit)
	}
	for _, x := range b.owner.lane.queue {
		x.session.timing.ChargeStopped(&b.timing.Commit)
	}
	if b.err == nil && b.lastCallEnd-b.timing.firstCall+b.timing.loading >= waits.MinLongCommand {
		b.reportLongestCall()
	}
}
