package session

import (
	"sync"

	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/server/internal/scriptcache"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session/internal/replies"
)

// nodeSessions gives the node access to the event loops. It implements node.Sessions.
type nodeSessions []*Loop

// Forget implements node.Sessions. It removes a closing shard from all loops and waits until that is done.
func (d nodeSessions) Forget(sh *node.Shard) {
	var dropped sync.WaitGroup
	for _, l := range d {
		dropped.Add(1)
		if !l.transport.Post(func() {
			defer dropped.Done()
			l.dropShard(sh)
		}) {
			dropped.Done() // the loop has stopped
		}
	}
	dropped.Wait()
	d[0].host.Tracking.table.InvalidateAll() // changes to the shard's keys are no longer reported
}

// Room implements node.Sessions. It makes the loops propose the batches that were held back. Loops without writes keep sleeping.
func (d nodeSessions) Room() {
	for _, l := range d {
		if l.awaitsRoom.Swap(false) {
			l.transport.Post(l.sealAll)
		}
	}
}

// Unread implements node.Sessions. It returns the memory of unread replies, excluding the part of maxmemory that is
// reserved for the spool.
func (d nodeSessions) Unread() int64 {
	h := d[0].host
	return h.Net.UnreadInHeap() + max(h.Spool.InMemory()-replies.SpoolReserve(h.Config.Load()), 0)
}

// ConnectionMemory returns the estimated memory of all connections without their input and replies, for the node's budget.
func (d nodeSessions) ConnectionMemory() int64 {
	net := d[0].host.Net
	return int64(net.Connections())*int64(sessionBytes+sessionOverhead) + net.LinkMemory()
}

// Tables returns the sessions' tables that clients can grow, for the node's budget.
func (d nodeSessions) Tables() []tables.Table {
	h := d[0].host
	return []tables.Table{
		h.Tracking.table.KeyMemory(),
		h.Tracking.table.PrefixMemory(),
		{Kind: tables.EvalScripts, Bytes: h.Scripts.HeapBytes(scriptcache.Evaluated), SetLimit: h.Scripts.LimitMemory},
		{Kind: tables.LoadedScripts, Bytes: h.Scripts.HeapBytes(scriptcache.Loaded)},
		{Kind: tables.Fieldsets, Bytes: h.fieldsetMemory.Bytes()},
		{Kind: tables.QueuedCommands, Bytes: d.queuedBytes()},
		h.Messages.Table(),
	}
}

// Mapped implements node.Sessions. It returns the memory that the transport has mapped outside the Go heap.
func (d nodeSessions) Mapped() int64 { return d[0].host.Net.Mapped() }

// Idle implements node.Sessions. It reports whether all loops are asleep.
func (d nodeSessions) Idle() bool {
	for _, l := range d {
		if !l.transport.Asleep() {
			return false
		}
	}
	return true
}

// Wake implements node.Sessions. It makes the loops recheck the transactions that wait in their lanes for sh.
func (d nodeSessions) Wake(sh *node.Shard) {
	for _, l := range d {
		if sh.Lanes[l.id].Load() {
			l.transport.Post(func() {
				if ls := l.findShardState(sh); ls != nil {
					ls.lane.wake()
				}
			})
		}
	}
}
