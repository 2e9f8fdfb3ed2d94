package session

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/tracking"
	"github.com/larder-db/larder/server/node"
)

// Package tracking implements CLIENT TRACKING. This file connects its table to the shards and the event loops, tracking_client.go
// connects it to the commands of a client, and tracking_relay.go subscribes to the changes of shards without a local replica.

// Tracking records which clients cache which keys.
type Tracking struct {
	host       *Host
	table      *tracking.Table
	relay      changeRelay
	leaderless map[uint32]bool // by shard ID; used only by the first loop
}

func newTracking(h *Host, loops int) *Tracking {
	return &Tracking{host: h, table: tracking.NewTable(trackingHost{h}, loops, process.Uptime)}
}

// Figures returns the number of tracking clients, tracked keys, pairs of a key and a client, and BCAST prefixes.
func (t *Tracking) Figures() (clients, keys, items, broad int64) { return t.table.Figures() }

// trackingHost implements tracking.Host.
type trackingHost struct{ host *Host }

func (x trackingHost) MaxKeys() int64 { return x.host.Config.Load().TrackingTableMaxKeys }

func (x trackingHost) Post(loop int, f func()) { x.host.loops[loop].transport.Post(f) }

func (x trackingHost) Observe(on bool) {
	if !on {
		x.host.Node.ObserveShards(nil)
		return
	}
	x.host.Node.ObserveShards(func(sh *node.Shard) keyspace.Observer { return &shardTracker{table: x.host.Tracking.table, shard: sh} })
}

func (x trackingHost) Conn(loop int, id uint64) tracking.Conn {
	if s := x.host.loops[loop].sessions[id]; s != nil {
		return subscriber{s}
	}
	return nil
}

// tick does the periodic work. The first loop calls it.
func (t *Tracking) tick() {
	if t.table.HasClients() {
		t.table.SendRepeats(time.Now())
		t.checkLeaders()
	}
	t.table.StartSweepIfDue(t.host.Workers.Run, t.host.Workers.Ending)
}

// checkLeaders flushes all client caches when a shard has lost its leader, because this node may miss changes from then on.
func (t *Tracking) checkLeaders() {
	lost := false
	for _, sh := range t.host.Node.Local() {
		_, leader := sh.Group.Leader()
		if alone := leader == ""; alone != t.leaderless[sh.ID] {
			if t.leaderless == nil {
				t.leaderless = map[uint32]bool{}
			}
			t.leaderless[sh.ID], lost = alone, lost || alone
		}
	}
	if lost {
		t.table.InvalidateAll()
	}
}

// shardTracker is the keyspace.Observer that reports a shard's changes to the table. Only the applying goroutine calls
// it.
type shardTracker struct {
	table *tracking.Table
	shard *node.Shard
}

// Touched implements keyspace.Observer.
func (x *shardTracker) Touched(db int, key []byte) {
	if x.table.Invalidate(x.shard.ID, db, key, x.shard.Writer.Load()) && !x.shard.Leads() {
		x.table.RepeatLater(db, key, time.Now())
	}
}

// Reaped implements keyspace.Observer.
func (x *shardTracker) Reaped(db int, key []byte) { x.table.Invalidate(x.shard.ID, db, key, 0) }

// Flushing implements keyspace.Observer.
func (x *shardTracker) Flushing(int, keyspace.Look) { x.table.InvalidateAll() }

// FlushedNothing implements keyspace.EmptyFlushObserver. No key has changed, but clients expect the invalidation that Redis sends.
func (x *shardTracker) FlushedNothing() { x.table.InvalidateAll() }

// Swapping implements keyspace.Observer.
func (x *shardTracker) Swapping(int, int, keyspace.Look) { x.table.InvalidateAll() }

// Replaced implements keyspace.ReplacementObserver.
func (x *shardTracker) Replaced() { x.table.InvalidateAll() }
