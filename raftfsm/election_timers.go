package raftfsm

import (
	"reflect"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

// minRaftTimeout is the shortest timeout that Raft accepts.
const minRaftTimeout = 5 * time.Millisecond

// raftTimers serializes the changes of an instance's timeouts.
type raftTimers struct {
	lock.Leaf
	stopped bool // the replica must not become a candidate (vote_abstain.go)
}

// setTimersStopped stops or restarts the election timers of an instance.
func (g *Group) setTimersStopped(i *instance, stopped bool) {
	i.timers.Lock()
	i.timers.stopped = stopped
	i.timers.Unlock()
	g.updateTimers(i)
}

// updateTimers gives an instance the timeouts that the replica's state requires.
//
// From the loss of the leader until a vote is requested, the heartbeat timeout is minimal. Raft then forgets the leader and
// becomes a candidate at once, and does so again if it still had a message of that leader to process. The timeout is restored
// before Raft sends or sees the request, so a leader never has it.
func (g *Group) updateTimers(i *instance) {
	i.timers.Lock()
	defer i.timers.Unlock()
	old := i.raft.ReloadableConfig()
	c := old
	c.HeartbeatTimeout, c.ElectionTimeout = g.opts.Timeouts.Heartbeat, g.opts.Timeouts.Heartbeat
	if i.timers.stopped {
		c.HeartbeatTimeout, c.ElectionTimeout = never, never
	} else if g.awaitsCampaign() {
		c.HeartbeatTimeout = minRaftTimeout
	}
	if c == old {
		return
	}
	setLease(i.raft, min(g.opts.Timeouts.Lease, c.HeartbeatTimeout)) // so that the configuration is valid
	_ = i.raft.ReloadConfig(c)                                       // Open has validated the timeouts
	setLease(i.raft, never)
}

// awaitsCampaign reports whether the leader has just been lost, and no election has begun.
func (g *Group) awaitsCampaign() bool {
	loss := g.watch.loss.Load()
	return g.quickElectionLeft(loss) > 0 && !loss.contested.Load() && g.sentry.fence.term.Load() <= loss.leader.term
}

// setLease sets the LeaderLeaseTimeout of a running instance. Raft reads it for each check, but neither lets it exceed the
// heartbeat timeout nor reloads it, so the configuration is replaced by reflection.
func setLease(r *raft.Raft, lease time.Duration) {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Value]() {
		return // Raft then keeps its own check; TestPausedProcessesKeepTheirLeader fails
	}
	stored := (*atomic.Value)(field.Addr().UnsafePointer())
	if c, ok := stored.Load().(raft.Config); ok {
		c.LeaderLeaseTimeout = lease
		stored.Store(c)
	}
}
