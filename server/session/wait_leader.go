package session

import "time"

// A shard has no known leader for a few milliseconds during a leadership transfer, and for several hundred after a
// leader fails. In cluster mode, commands wait for the next leader as they wait for migrating slots (wait_slot.go).
// That applies both before they run and after their batch has failed because this node lost the leadership. Afterwards
// they run here or are redirected. Once a shard has been leaderless for too long, commands fail immediately. Without
// cluster mode, commands wait in the forwarding path instead (forward.go).

// leaderlessPeriod holds the first and the last time at which a loop found a shard without a leader.
type leaderlessPeriod struct {
	since time.Time
	last  time.Time
}

// shouldAwaitLeader records that the shard is leaderless at now, and reports whether it has been so for less than
// Host.retryTimeout. The loop has only these observations, so a longer gap between two of them starts a new period.
func (l *Loop) shouldAwaitLeader(shard uint32, now time.Time) bool {
	u := l.leaderless[shard]
	if now.Sub(u.last) > l.host.retryTimeout {
		u.since = now
	}
	u.last = now
	l.leaderless[shard] = u
	return now.Sub(u.since) < l.host.retryTimeout
}

// leaderFound records that the shard has a leader, which ends its leaderless period.
func (l *Loop) leaderFound(shard uint32) {
	if len(l.leaderless) > 0 {
		delete(l.leaderless, shard)
	}
}

// shouldAwaitLeader reports whether a command on slot whose routing failed with why should wait for a leader.
func (s *session) shouldAwaitLeader(slot int, why error) bool {
	if slot == noSlot || why != NoLeader || !s.inCluster() {
		return false
	}
	return s.loop.shouldAwaitLeader(s.host.Node.Routing.Load().OwnerIn(0, slot).Shard, time.Now())
}
