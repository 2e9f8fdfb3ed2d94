package session

import (
	"sync"

	"github.com/larder-db/larder/server/node"
)

// nodeSessions gives the node access to the event loops. It implements node.Sessions.
type nodeSessions []*Loop

// Forget implements sessions.
func (d nodeSessions) Forget(sh *node.Shard) {
	var dropped sync.WaitGroup
	for _, l := range d {
		dropped.Add(1)
		if !l.transport.Post(func() {
			defer dropped.Done()
			l.drop(sh)
		}) {
			dropped.Done() // the loop has stopped
		}
	}
	dropped.Wait()
	d[0].host.Tracking.forgetAll() // nobody tells of the shard's keys any more
}

// Room implements sessions.
func (d nodeSessions) Room() {
	for _, l := range d {
		l.transport.Post(l.sealAll)
	}
}

// Unread implements sessions. It omits the spool's own part of maxmemory.
func (d nodeSessions) Unread() int64 {
	h := d[0].host
	return h.Net.UnreadInHeap() + max(h.Spool.InMemory()-spoolReserve(h.Config.Load()), 0)
}

// Mapped implements sessions.
func (d nodeSessions) Mapped() int64 { return d[0].host.Net.Mapped() }

// Idle implements sessions.
func (d nodeSessions) Idle() bool {
	for _, l := range d {
		if !l.transport.Asleep() {
			return false
		}
	}
	return true
}

// Wake implements sessions.
func (d nodeSessions) Wake(sh *node.Shard) {
	for _, l := range d {
		if sh.Lanes[l.id].Load() {
			l.transport.Post(func() {
				if ls := l.existing(sh); ls != nil {
					ls.lane.wake()
				}
			})
		}
	}
}
