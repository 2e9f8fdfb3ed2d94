// Package clock keeps a wrong wall clock from harming a node's shards (see DESIGN.md).
//
//	monitor.go  tracks the node's own time, and reports how far the clocks are off
//	peers.go    compares the machine's clock with those of other nodes, and follows the majority
//	boot.go     carries the node's time over a restart of the process
//	reboot.go   doubts the downtime after a reboot until the machine's clock is synchronized
//	correct.go  makes the dates of shards follow a step of the wall clock
//
// The wall clock is the machine's clock, corrected by the majority of its peers. The node's clock (raftfsm.NodeClock) and the
// shards' steady times follow it without jumps.
package clock

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Node is what a Monitor needs of its node.
type Node interface {
	ID() metadata.NodeID
	// View returns the cluster metadata, or nil.
	View() *metadata.View
	// MetaMembers returns the IDs and cluster addresses in the meta group's latest Raft configuration.
	MetaMembers() []metadata.Node
	// EachShard calls visit for each open shard except the meta group, and keeps the shard open during the call.
	EachShard(visit func(*local.Shard))
	// ReadClock is control.Client.ReadClock.
	ReadClock(ctx context.Context, address string, id metadata.NodeID) (*control.ClockReading, error)
	// Skipped returns raftfsm.Options.SkippedTime.
	Skipped() time.Duration
}

const (
	tickInterval = time.Second
	// checkInterval replaces tickInterval until the node's clock is checked. It is also the shortest time between polls.
	checkInterval = 50 * time.Millisecond
	// pollInterval is how often the peers are asked while the machine's clock agrees with them, and does not jump.
	pollInterval = 10 * time.Second
	// warnInterval is the time between warnings of the same shard's clock.
	warnInterval = time.Hour
)

// Monitor watches the clocks of a node. It implements control.Clocks, and is safe for concurrent use.
type Monitor struct {
	node  Node
	clock *raftfsm.NodeClock
	fault func(time.Time) time.Duration // simulated error of the machine's clock
	log   *slog.Logger

	offset  atomic.Int64 // time.Duration by which the machine's clock is ahead of the majority
	split   atomic.Bool  // status.ClockStatus.Split
	checked atomic.Bool
	polling chan struct{} // semaphore; held during Check
	// pollWanted makes Run ask the peers, and wake makes it do so at once.
	pollWanted atomic.Bool
	wake       chan struct{}
	// compared is the wall clock at the last comparison with peers, or nil if there are none.
	compared atomic.Pointer[comparison]
	// splitSince is when the unchecked node first found no majority. Only Check uses it.
	splitSince time.Time

	// Only Resume and Run change the rest.
	boot bootRecord
	sync syncRecord
	led  map[uint32]shardWatch
}

// comparison is the wall clock at a result of time.Now.
type comparison struct{ at, wall time.Time }

// New returns the Monitor of a node. fault returns an error that is added to the machine's clock, for tests.
func New(node Node, clock *raftfsm.NodeClock, fault func(time.Time) time.Duration, log *slog.Logger) *Monitor {
	m := &Monitor{node: node, clock: clock, fault: fault, log: log, polling: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	m.sync.isSynchronized = process.IsClockSynchronized
	return m
}

// WallShift implements raftfsm.Options.WallShift.
func (m *Monitor) WallShift(t time.Time) time.Duration {
	return m.fault(t) - time.Duration(m.offset.Load())
}

// machine, wall and slewed return the machine's clock, the wall clock and the node's clock at t, a result of time.Now.
func (m *Monitor) machine(t time.Time) time.Time { return t.Round(0).Add(m.fault(t)) }
func (m *Monitor) wall(t time.Time) time.Time    { return t.Round(0).Add(m.WallShift(t)) }
func (m *Monitor) slewed(t time.Time) time.Time  { return m.clock.Read(t, m.wall(t)) }

// Now returns the time with which the node dates backups: the wall clock, unless that has jumped ahead.
func (m *Monitor) Now() time.Time {
	t := time.Now()
	if slewed := m.slewed(t); slewed.Before(m.wall(t)) {
		return slewed
	}
	return m.wall(t)
}

// Checked reports whether the node has compared its clock with that of a peer, or has no peers. Until then it must not
// lead a shard that has other voters.
func (m *Monitor) Checked() bool { return m.checked.Load() }

// Disagrees reports whether the machine's clock differs from that of most peers.
func (m *Monitor) Disagrees() bool { return m.offset.Load() != 0 }

// Run watches the clocks until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	polledAt := time.Now()
	machine := m.machine(polledAt)
	for !m.Checked() && ctx.Err() == nil {
		m.Check(ctx)
		if !m.Checked() {
			<-background.Shortly(ctx, checkInterval).Done()
		}
	}
	for range background.Every(ctx, tickInterval, m.wake) {
		if early := checkInterval - time.Since(polledAt); early > 0 {
			<-background.Shortly(ctx, early).Done()
		}
		now := time.Now()
		jumped := (m.machine(now).Sub(machine) - now.Sub(polledAt)).Abs() > control.ClockTolerance/2
		if m.pollWanted.Swap(false) || jumped || m.Disagrees() || m.split.Load() || now.Sub(polledAt) >= pollInterval {
			polledAt, machine = now, m.machine(now)
			m.Check(ctx)
		}
		m.followShards()
		m.saveBoot()
		m.saveSync()
		m.watchShards()
	}
}

// Offset returns by how much a shard's clock is ahead of the wall clock.
func (m *Monitor) Offset(g *raftfsm.Group) time.Duration { return m.timeOf(g).Sub(m.wall(time.Now())) }

func (m *Monitor) timeOf(g *raftfsm.Group) time.Time {
	return time.UnixMilli(g.Date()).Add(-m.node.Skipped())
}

// followShards moves the node's clock toward the wall clock, as far as the clocks of all its shards are. Those come closer by
// corrections, and by the timestamps of other leaders.
func (m *Monitor) followShards() {
	var lowest, highest time.Duration
	t, shards := time.Now(), 0
	wall := m.wall(t) // read once, because it may jump
	own := m.clock.Read(t, wall).Sub(wall)
	m.node.EachShard(func(sh *local.Shard) {
		offset := m.timeOf(sh.Group).Sub(wall) - time.Since(t)
		lowest, highest, shards = min(lowest, offset), max(highest, offset), shards+1
	})
	if d := min(max(own, lowest), highest) - own; shards > 0 && d.Abs() > control.ClockTolerance/2 {
		m.clock.Adjust(d)
	}
}

// eachWrongShard calls visit for the shards that this node leads and whose clocks are off. A standby has its source's clocks.
func (m *Monitor) eachWrongShard(visit func(*local.Shard, status.ShardClock)) {
	m.node.EachShard(func(sh *local.Shard) {
		if offset := m.Offset(sh.Group); offset.Abs() > control.ClockTolerance && sh.Group.CanRead() && sh.Engine.Keys().Following() == nil {
			visit(sh, status.ShardClock{Shard: sh.ID, Offset: offset.Milliseconds()})
		}
	})
}

// Reading implements control.Clocks.
func (m *Monitor) Reading() control.ClockReading {
	t := time.Now()
	return control.ClockReading{Wall: m.machine(t).UnixMilli(), Slewed: m.slewed(t).UnixMilli(), Checked: m.Checked()}
}

// Status implements control.Clocks.
func (m *Monitor) Status() status.ClockStatus {
	s := status.ClockStatus{Offset: time.Duration(m.offset.Load()).Milliseconds(), Split: m.split.Load()}
	m.eachWrongShard(func(_ *local.Shard, c status.ShardClock) { s.Shards = append(s.Shards, c) })
	return s
}

// Info returns the lines of INFO about the clocks.
func (m *Monitor) Info() string {
	var worst time.Duration
	m.eachWrongShard(func(_ *local.Shard, c status.ShardClock) {
		if offset := time.Duration(c.Offset) * time.Millisecond; offset.Abs() > worst.Abs() {
			worst = offset
		}
	})
	disagrees := 0
	if m.Disagrees() || m.split.Load() {
		disagrees = 1
	}
	return fmt.Sprintf("larder_shard_clock_offset_ms:%d\r\nlarder_node_clock_offset_ms:%d\r\nlarder_node_clock_disagrees:%d\r\n",
		worst.Milliseconds(), time.Duration(m.offset.Load()).Milliseconds(), disagrees)
}
