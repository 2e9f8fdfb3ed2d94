package session

import "time"

// A shard has no known leader for a few milliseconds during a leadership transfer, and for several hundred after a
// leader fails. In cluster mode, commands wait for the next leader as they wait for migrating slots (wait_slot.go).
// That applies both before they run and after their batch has failed because this node lost the leadership. Afterwards
// they run here or are redirected. Once a shard has been leaderless for too long, commands fail immediately. Without
// cluster mode, commands wait in the forwarding path instead (forward.go).

// shouldAwaitLeader reports whether a command on slot whose routing failed with why should wait for a leader.
func (l *Loop) shouldAwaitLeader(slot int, why error) bool {
	h := l.host
	if slot == noSlot || why != NoLeader || !h.Node.Clustered {
		return false
	}
	return l.leaderless.Observe(h.Node.Routing.Load().OwnerIn(0, slot).Shard, time.Now(), h.retryTimeout)
}
