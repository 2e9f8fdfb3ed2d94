package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/server/node"
)

// slowestSafeRate is the lowest rate of one lease clock relative to another at which lease reads are linearizable.
const slowestSafeRate = 0.9

// driftingClock is a machine's lease clock. The zero value runs at the rate of simulated time.
type driftingClock struct {
	mu      sync.Mutex
	drift   float64 // the rate minus one
	since   time.Time
	reading time.Duration // at the time since
}

func (c *driftingClock) now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nowLocked()
}

func (c *driftingClock) nowLocked() time.Duration {
	if c.since.IsZero() {
		c.since = time.Now()
	}
	return c.reading + time.Duration(float64(time.Since(c.since))*(1+c.drift))
}

// setRate makes the clock advance by rate seconds per simulated second.
func (c *driftingClock) setRate(rate float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reading = c.nowLocked()
	c.since, c.drift = time.Now(), rate-1
}

// useLeaseReads turns lease reads on, and makes each node's lease clock either slow or fast, as far apart as the margin
// allows. It must be called before the servers start.
func (c *Cluster) useLeaseReads(seed uint64) {
	c.leaseReads = true
	rng := rand.New(rand.NewPCG(seed, 0x6c65617365))
	fast := 1 + rng.Float64()/10
	for _, n := range c.Members {
		n.leaseClock.setRate([]float64{fast, fast * slowestSafeRate}[rng.IntN(2)])
	}
}

// suspension approximates a suspended process. Timers cannot be stopped for a part of the simulation, so goroutines
// are held where they would act on them: Raft logs a warning before a leader without a quorum steps down, and is held
// in that call. The event loops may be held too. If they are not, the node behaves as it does right after it resumes,
// when reads are served before Raft has noticed anything.
type suspension struct {
	raftUntil, loopsUntil atomic.Int64 // Unix nanoseconds
	peersUntil            atomic.Int64 // a start, at node.PointPeers
}

// holdUntil sleeps until the time in deadline.
func holdUntil(deadline *atomic.Int64) {
	if d := time.Until(time.Unix(0, deadline.Load())); d > 0 {
		time.Sleep(d)
	}
}

// suspendedLog is a log handler that holds Raft's warnings and errors during a suspension.
type suspendedLog struct {
	slog.Handler
	suspension *suspension
	isRaft     bool
}

// Enabled implements slog.Handler.
func (l suspendedLog) Enabled(ctx context.Context, level slog.Level) bool {
	if l.isRaft && level >= slog.LevelWarn {
		holdUntil(&l.suspension.raftUntil)
	}
	return l.Handler.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (l suspendedLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	l.isRaft = l.isRaft || slices.ContainsFunc(attrs, slog.String("component", "raft").Equal)
	l.Handler = l.Handler.WithAttrs(attrs)
	return l
}

// late is the node's server.Options.Late.
func (n *Node) late(at node.Point) {
	switch at {
	case node.PointTurn:
		holdUntil(&n.suspension.loopsUntil)
	case node.PointPeers:
		holdUntil(&n.suspension.peersUntil)
	}
	n.cluster.latency.late(at)
}

// suspend holds the node's Raft goroutines for the given time, and cuts it off from the other nodes until reconnect is
// called.
func (n *Node) suspend(length time.Duration) (reconnect func()) {
	c := n.cluster
	n.suspension.raftUntil.Store(time.Now().Add(length).UnixNano())
	return c.setLinks(LinkState{Cut: true}, c.links(n.index, c.others(n), true, true)...)
}

// suspend suspends a node. Its event loops resume at a random time before Raft does.
func suspend(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, loops := c.Members[s.Nodes[0]], time.Duration(rng.Int64N(int64(s.Duration)))
	n.suspension.loopsUntil.Store(time.Now().Add(loops).UnixNano())
	return fmt.Sprintf("suspend %s, its event loops for %v", n.name(), loops), n.suspend(s.Duration)
}

// configureReads applies the features of reads and replicas to a new cluster, and returns their directives.
func (r *Run) configureReads(c *Cluster) (directives []string) {
	if c.voters = r.voterCount(); r.Features.hasAny("lease-reads", "follower-leases") {
		c.useLeaseReads(r.Seed)
	}
	for _, d := range [][3]string{
		{"follower-leases", "--follower-leases", "yes"}, {"read-replica", "--read-replicas", "1"},
		{"link-compression", "--link-compression", "yes"},
	} {
		if r.Features[d[0]] {
			directives = append(directives, d[1:]...)
		}
	}
	return directives
}
