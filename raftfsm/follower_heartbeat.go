package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/tick"
)

// Raft has a random timer for the heartbeats to each follower of each group, and each expiry wakes the process. The transport
// therefore keeps Raft's goroutine, and repeats its heartbeat on the grid of package tick. The heartbeats of all groups then
// leave together, with the node's other periodic work, and reach each peer together.

const (
	// heartbeatsPerTimeout is the number of heartbeats that are due in Timeouts.Heartbeat.
	heartbeatsPerTimeout = 4
	// maxRepeatedHeartbeats limits the repetitions for one call, after which Raft may pass another address.
	maxRepeatedHeartbeats = 50
)

// sendHeartbeats sends Raft's heartbeat q, and repeats it until one fails, or this replica no longer leads the follower in that term.
func (t *instanceTransport) sendHeartbeats(f *follower, to raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	g := t.group
	period := g.opts.Timeouts.Heartbeat / heartbeatsPerTimeout
	next := time.NewTimer(tick.Until(period)) // it runs during the round trip, so a distant follower gets as many
	defer next.Stop()
	for repeated, previous := 0, g.Uptime(); ; repeated++ {
		err := f.roundTrip(pathPlain, to, q, a)
		now := g.Uptime()
		// After a restart or a silence, the follower needs the commit index again. Raft learns of a later term only from such a request.
		if err != nil || !a.Success || now-previous >= g.opts.Timeouts.Heartbeat {
			g.followers.endIdlePauses()
		}
		// Raft's backoff grows with each failure until it sees a success.
		followsFailure := f.heartbeatFailed.Swap(err != nil)
		if err != nil || !a.Success || followsFailure || repeated == maxRepeatedHeartbeats || g.opts.Timeouts.Beat <= 0 {
			return err
		}
		previous = now
		select {
		case <-next.C:
			next.Reset(tick.Until(period))
		case <-t.instance.context.Done():
			return nil
		}
		if term, leads := g.electedTerm(); !leads || term != q.Term || f.progress().state() == stateRemoved {
			return nil
		}
	}
}
