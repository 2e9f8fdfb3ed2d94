// Package embedded connects a server to the test in whose process it runs. Package lardertest is its only user, so the
// server's exported API need not have these hooks.
package embedded

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

// Clock is the time that a test has skipped. All nodes of a cluster share one. The zero value has skipped none.
type Clock struct{ skipped atomic.Int64 }

// maxSkipped keeps all times within the range of a time.Duration since 1970.
const maxSkipped = 100 * 365 * 24 * time.Hour

// Skip adds d to the skipped time, and one millisecond more unless d is zero. A key lives through the millisecond of its
// deadline, so without that, skipping its exact TTL would expire it only if real time had also ticked.
func (c *Clock) Skip(d time.Duration) error {
	switch {
	case d < 0:
		return errors.New("the clock cannot go back")
	case d == 0:
		return nil
	case d > maxSkipped-time.Duration(c.skipped.Load()):
		return errors.New("the clock can advance by at most 100 years in all")
	}
	c.skipped.Add(int64(d + time.Millisecond))
	return nil
}

// Fault is an error with which a node answers commands instead of running them.
type Fault struct {
	Text     string
	Commands []string // lowercase names; empty for all commands
}

// Process is one run of an embedded server. Such a server changes no setting of the real process, and never ends it.
// The methods may be called on nil, which stands for a server with a process of its own.
type Process struct {
	Clock *Clock
	// Fault holds the node's injected error, or nil.
	Fault *atomic.Pointer[Fault]
	// SentinelPorts, if not nil, maps each client port of the cluster to the Sentinel port of the same node. The Sentinel
	// ports then need no login.
	SentinelPorts map[int]int
	// Server is set by the server when it has started.
	Server Server

	killed atomic.Bool
}

// Skipped returns how far the time that clients observe is ahead of the machine's.
func (p *Process) Skipped() time.Duration {
	if p == nil {
		return 0
	}
	return time.Duration(p.Clock.skipped.Load())
}

// Now returns the time that clients observe.
func (p *Process) Now() time.Time { return time.Now().Add(p.Skipped()) }

// InjectedError returns the error with which the node must answer a command, given by its lowercase name, or "".
func (p *Process) InjectedError(command string) string {
	if p == nil {
		return ""
	}
	if f := p.Fault.Load(); f != nil && (len(f.Commands) == 0 || slices.Contains(f.Commands, command)) {
		return f.Text
	}
	return ""
}

// HasOpenSentinel reports whether the Sentinel ports need no login.
func (p *Process) HasOpenSentinel() bool { return p != nil && p.SentinelPorts != nil }

// Kill records that the server has lost its network for good. Its stop then only releases resources.
func (p *Process) Kill() { p.killed.Store(true) }

// Killed reports whether Kill has been called.
func (p *Process) Killed() bool { return p != nil && p.killed.Load() }

// Server is the test's view of a running server.
type Server interface {
	// CatchUp does the work that has become due because the Clock has skipped d.
	CatchUp(ctx context.Context, d time.Duration) error
	// Leads reports whether the node serves the shard of a key as its leader.
	Leads(key string) bool
	// LedShards returns the IDs of the shards that the node serves as their leader, and the number of all shards.
	LedShards() (led []uint32, total int)
	// Dial opens an in-process connection with all permissions, to which no injected error applies.
	Dial() (net.Conn, error)
	// Password returns the current value of requirepass.
	Password() string
	// IsBalanced reports whether the node leads the shards that it should, so that no transfer of leadership is due.
	IsBalanced() bool
	// CheckFormed returns an error until a cluster of so many nodes has placed all replicas, and those of this node could
	// take part in a failover.
	CheckFormed(nodes int) error
	// InClusterMode reports whether the node has cluster-enabled yes.
	InClusterMode() bool
	// Place starts a move or a spread. It returns the target of a move, and the version of the metadata that has the change.
	Place(ctx context.Context, p Placement) (shard int, version uint64, err error)
	// HasPlaced reports whether the node has seen the end of the change that Place has started in a version.
	HasPlaced(version uint64) bool
}

// Placement is the goal of a move or a spread of a database.
type Placement struct {
	DB    int
	Shard int // the target of a move, or 0 for a new shard

	Spread            bool
	Shards            int
	SplitTransactions bool
}
