// Package health judges a node's disk, its links and its fitness to lead, and acts on the verdict.
//
//	tracker.go  observes the disk with package diskwatch, has package governor judge it, and reports the result
//	links.go    probes the links to other nodes, and has package governor judge them
//	cut_link.go gives a leadership to a voter that reaches a follower which this node does not
//	peers.go    asks other nodes for their reports, and chooses the successors of a leader by cluster.Fitness
//	resign.go   gives leaderships away while the node is stopping or mismatched, its disk is slow, or its links are bad
//
// Nothing on the way to a verdict or a report waits for the disk, or for a lock whose holder may do so. That includes the
// server's own log, which may be on the same disk.
package health

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/sys/diskwatch"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/condition"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Node is what a Tracker needs of its node.
type Node interface {
	// Groups returns the open replicas, including the meta group's, which comes last.
	Groups() []*local.Shard
	// View returns the cluster metadata, or nil.
	View() *metadata.View
	// Unresponsive returns the nodes that are flagged as failed.
	Unresponsive() []metadata.NodeID
}

const (
	observeInterval = 100 * time.Millisecond
	// restartHoldDown is how long a restarted node serves clients before shards return to it.
	restartHoldDown = 5 * time.Second
)

// Tracker keeps the verdict on a node's health. It is safe for concurrent use.
type Tracker struct {
	// Disk times the node's I/O.
	Disk *diskwatch.Monitor
	// Patience measures the pauses of the process.
	Patience *raftfsm.StarvationMeter
	// WrongClock, if set, reports whether the machine's clock disagrees with most peers.
	WrongClock func() bool
	// Mismatched, if set, reports whether the node differs from most others in a directive that must be the same on all.
	Mismatched func() bool

	node            Node
	log             *slog.Logger
	electionTimeout time.Duration
	timeout         time.Duration // raftfsm.Timeouts.Disk
	created         time.Time

	// Start sets these.
	client    *control.Client
	self      metadata.NodeID
	restarted bool

	disk       atomic.Pointer[governor.DiskHealth]
	network    atomic.Pointer[networkVerdict]
	stepsAside atomic.Bool // follows from disk; every read checks it
	stopping   atomic.Bool
	exiting    atomic.Bool  // see HandOverNow
	mismatched atomic.Bool  // the latest result of Mismatched
	trustedAt  atomic.Int64 // the end of restartHoldDown; 0 until the node serves clients
	peers      atomic.Pointer[peerDisks]
	reasons    sync.Map // by group: why the agent is about to transfer its leadership

	flagged struct {
		lock.Leaf
		at map[metadata.NodeID]time.Duration // when each node was last seen flagged as failed, within flagHoldDown
	}

	links struct {
		lock.Leaf
		to         map[metadata.NodeID]*link
		hurryUntil time.Duration
	}
	stepDowns stepDowns // only resign uses it

	missed       atomic.Pointer[nodeSet]           // the nodes that have been silent or unreachable for an election timeout
	missedSince  map[metadata.NodeID]time.Duration // only watchLinks uses it
	cutTrustedAt atomic.Int64                      // the end of the hold-down after a hand-over for a cut link
	cutHandOvers stepDowns                         // only avoidCutLinks uses it, and cutFailures
	cutFailures  int                               // rounds in a row in which a transfer has failed

	loops                                             background.Group
	wakePoll, wakeLinks, wakeResign, wakeCut, wakeLog chan struct{}
	resigning                                         chan struct{} // semaphore; held during transferAll
}

// New returns the Tracker of a starting node. timeouts are those of its groups.
func New(node Node, log *slog.Logger, timeouts raftfsm.Timeouts) *Tracker {
	t := &Tracker{node: node, log: log, electionTimeout: timeouts.Heartbeat, timeout: timeouts.Disk, created: time.Now(), wakeLinks: make(chan struct{}, 1),
		wakePoll: make(chan struct{}, 1), wakeResign: make(chan struct{}, 1), wakeLog: make(chan struct{}, 1), resigning: make(chan struct{}, 1)}
	t.Patience = raftfsm.NewStarvationMeter(t.electionTimeout, t.now)
	t.Disk = diskwatch.New(t.Patience.Running)
	t.network.Store(new(networkVerdict))
	t.stepDowns, t.cutHandOvers = stepDowns{}, stepDowns{}
	t.missedSince, t.wakeCut = map[metadata.NodeID]time.Duration{}, make(chan struct{}, 1)
	t.links.to = map[metadata.NodeID]*link{}
	t.disk.Store(new(governor.DiskHealth))
	t.flagged.at = map[metadata.NodeID]time.Duration{}
	return t
}

// now returns a positive monotonic time.
func (t *Tracker) now() time.Duration { return time.Since(t.created) + 1 }

// Start starts the background work, before any group opens.
func (t *Tracker) Start(client *control.Client, self metadata.NodeID, restarted bool) {
	t.client, t.self, t.restarted = client, self, restarted
	t.loops.Start(t.measurePauses, t.observe, t.watchLinks, onWake(t.wakePoll, t.pollPeers), onWake(t.wakeResign, t.resign),
		onWake(t.wakeCut, t.avoidCutLinks), t.logChanges)
}

// onWake returns a loop that calls do after each signal.
func onWake(wake <-chan struct{}, do func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		for {
			select {
			case <-wake:
				do(ctx)
			case <-ctx.Done():
				return
			}
		}
	}
}

// Close stops the background work.
func (t *Tracker) Close() {
	t.loops.Cancel()
	t.loops.Wait()
}

// MarkServing records that the node accepts clients.
func (t *Tracker) MarkServing() {
	at := t.now()
	if t.restarted {
		at += restartHoldDown
	}
	t.trustedAt.Store(int64(at))
}

// measurePauses drives Patience until ctx ends. It does nothing else, so that only the scheduler can delay it.
func (t *Tracker) measurePauses(ctx context.Context) {
	defer t.Patience.Stop()
	background.Repeat(ctx, func() time.Duration {
		sleep := t.Patience.Interval()
		t.Patience.Tick(sleep)
		return sleep
	})
}

// observe renews the verdict on the disk until ctx ends.
func (t *Tracker) observe(ctx context.Context) {
	for range background.Every(ctx, observeInterval, nil) {
		now := t.now()
		t.judge(now)
		t.noteFlagged(now)
	}
}

func (t *Tracker) judge(now time.Duration) {
	before := t.disk.Load()
	o := governor.IOObservation{Now: now, Timeout: t.timeout, Appends: t.stats(diskwatch.Append), Reads: t.stats(diskwatch.Read),
		OldestBackground: max(t.Disk.Oldest(diskwatch.Sync), t.Disk.Oldest(diskwatch.Bulk))}
	if p := t.peers.Load(); p != nil && now-p.at < 2*t.timeout {
		o.Peers, o.Polled, o.Leads = p.list, true, len(t.ledGroups()) > 0
	}
	h := governor.JudgeDisk(*before, o)
	t.disk.Store(&h)
	t.stepsAside.Store(h.State == governor.DiskStalled && h.Resigns)
	if h.Suspect {
		background.Signal(t.wakePoll)
	}
	t.mismatched.Store(t.Mismatched != nil && t.Mismatched())
	if t.avoidsLeading() {
		background.Signal(t.wakeResign)
	}
	if h.State != before.State || h.BacksOff != before.BacksOff {
		background.Signal(t.wakeLog)
	}
}

func (t *Tracker) stats(kind diskwatch.Kind) (s governor.IOStats) {
	s.Count, s.Total = t.Disk.Totals(kind)
	s.Oldest = t.Disk.Oldest(kind)
	return s
}

// minLogInterval limits the log lines about a disk whose state keeps changing.
const minLogInterval = time.Second

// logChanges logs changes of the verdict until ctx ends.
func (t *Tracker) logChanges(ctx context.Context) {
	var logged governor.DiskHealth
	var loggedNetwork governor.NetworkHealth
	onWake(t.wakeLog, func(ctx context.Context) {
		h := *t.disk.Load()
		switch {
		case h.State == logged.State:
		case h.State == governor.DiskHealthy:
			t.log.Info("the disk is healthy again", "event", "disk")
		case h.State == governor.DiskSlow && t.Patience.Starved():
			t.log.Warn("the process lacks CPU time; check its CPU limit and the machine's load", "latency", h.Latency.Round(time.Millisecond))
		case h.State == governor.DiskSlow:
			t.log.Warn("the disk is slow, compared with those of the other voters; check the disk", "event", "disk", "latency", h.Latency.Round(time.Millisecond))
		default:
			t.log.Warn("the disk is stalled; check the disk", "event", "disk", "oldest_operation", h.Oldest.Round(time.Millisecond))
		}
		if h.BacksOff && !logged.BacksOff {
			t.log.Warn("the disk became slow when this node took over from a slow leader, so the load is the likely cause; keeping leadership",
				"event", "disk", "latency", h.Latency.Round(time.Millisecond))
		}
		n := t.network.Load().NetworkHealth
		switch {
		case n.BacksOff && !loggedNetwork.BacksOff:
			t.log.Warn("the links became slow when this node took over, so the load is the likely cause; keeping leadership", "event", "network")
		case n.Bad && !loggedNetwork.Bad:
			t.log.Warn("most links to the other voters are bad; check this node's network", "event", "network", "bad_links", n.BadLinks)
		case !n.Bad && loggedNetwork.Bad:
			t.log.Info("the links to the other voters are good again", "event", "network")
		}
		logged, loggedNetwork = h, n
		<-background.Shortly(ctx, minLogInterval).Done()
	})(ctx)
}

// DiskIsStalled reports whether an operation on the disk is overdue.
func (t *Tracker) DiskIsStalled() bool { return t.disk.Load().State == governor.DiskStalled }

// DiskIsHealthy reports whether the disk is neither slow nor stalled.
func (t *Tracker) DiskIsHealthy() bool { return t.diskState(t.disk.Load()) == governor.DiskHealthy }

// StepsAside implements raftfsm.Options.Stalled.
func (t *Tracker) StepsAside() bool { return t.stepsAside.Load() }

// Condition implements raftfsm.Options.NodeCondition.
func (t *Tracker) Condition() condition.Set {
	disk, network, trustedAt := t.disk.Load(), t.network.Load(), time.Duration(t.trustedAt.Load())
	return condition.Stopping.When(t.Stopping()) |
		condition.StalledDisk.When(disk.State == governor.DiskStalled) |
		condition.Starting.When(trustedAt == 0) |
		condition.BadLinks.When(network.Bad) |
		condition.Starved.When(disk.State != t.diskState(disk)) |
		condition.SlowDisk.When(t.diskState(disk) == governor.DiskSlow) |
		condition.WrongClock.When(t.WrongClock != nil && t.WrongClock()) |
		condition.Mismatched.When(t.mismatched.Load()) |
		condition.Recovering.When(disk.HeldDown || network.HeldDown || t.now() < max(trustedAt, time.Duration(t.cutTrustedAt.Load())))
}

// diskState returns the state to report. Operations on the disk include the wait for a CPU, so a starved process cannot tell
// that its disk is slow.
func (t *Tracker) diskState(h *governor.DiskHealth) governor.DiskState {
	if h.State == governor.DiskSlow && t.Patience.Starved() {
		return governor.DiskHealthy
	}
	return h.State
}

// fitness returns the node's fitness to lead a group, or plan.AllGroups.
func (t *Tracker) fitness(group uint32) plan.Fitness {
	c := t.Condition()
	if c.CompareFitness(condition.Indexing) < 0 { // otherwise the indexes do not matter, and asking them may wait for the disk
		c |= condition.Indexing.When(slices.ContainsFunc(t.node.Groups(), func(sh *local.Shard) bool {
			return (group == sh.ID || group == plan.AllGroups) && sh.Search != nil && sh.Search.Building()
		}))
	}
	return plan.FitnessOf(c)
}

// Report implements control.Options.Health.
func (t *Tracker) Report(group uint32) plan.Health {
	h, network := t.disk.Load(), t.network.Load()
	return plan.Health{
		Disk: t.diskState(h).String(), Fitness: t.fitness(group), Latency: h.Latency.Microseconds(), Peak: h.Peak.Microseconds(), Resigned: t.reportResignation(h.Resigned),
		Starved: t.Patience.Starved(), Paused: t.Patience.Paused().Microseconds(), Applied: t.reportApplying(group),
		Links: &plan.LinkReport{Peers: append([]plan.Link{}, network.links...), Resigned: t.reportResignation(network.Resigned)},
	}
}

// reportResignation returns the form in which other nodes learn of a resignation, or nil if it is not recent.
func (t *Tracker) reportResignation(r governor.Resignation) *plan.Resignation {
	if age := t.now() - r.At; r.At > 0 && age < governor.ResignationWindow {
		return &plan.Resignation{Age: age.Microseconds(), Latency: r.Latency.Microseconds(), Futile: r.Futile}
	}
	return nil
}

// resignationAt is the inverse of reportResignation, for a report that has arrived at the given time.
func resignationAt(now time.Duration, r *plan.Resignation) governor.Resignation {
	if r == nil {
		return governor.Resignation{}
	}
	return governor.Resignation{At: now - micros(r.Age), Latency: micros(r.Latency), Futile: r.Futile}
}

func micros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// Info returns the lines of INFO about the node's health.
func (t *Tracker) Info() string {
	flag := func(isSet bool) int {
		if isSet {
			return 1
		}
		return 0
	}
	h, network := t.disk.Load(), t.network.Load()
	state := t.diskState(h)
	return fmt.Sprintf("larder_disk_health:%s\r\nlarder_disk_slow:%d\r\nlarder_disk_stalled:%d\r\n"+
		"larder_disk_latency_usec:%d\r\nlarder_disk_oldest_usec:%d\r\nlarder_fitness:%s\r\n"+
		"larder_bad_links:%d\r\nlarder_stuck_replicas:%d\r\nlarder_failed_nodes:%d\r\nlarder_cpu_starved:%d\r\nlarder_election_timeout_msec:%d\r\n",
		state, flag(state == governor.DiskSlow), flag(state == governor.DiskStalled), h.Latency.Microseconds(), h.Oldest.Microseconds(), t.fitness(plan.AllGroups),
		network.BadLinks, network.stuck, len(t.node.Unresponsive()), flag(t.Patience.Starved()), (t.electionTimeout + t.Patience.Extension()).Milliseconds())
}
