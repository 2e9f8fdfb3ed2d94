package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/condition"
)

// Options holds the dependencies and settings of an Agent.
type Options struct {
	Self     metadata.NodeID
	Meta     *control.Meta
	Client   *control.Client
	Replicas control.Replicas
	Planner  plan.Planner
	// ReplaceAfter, if set, supplies Planner.ReplaceAfter for each planning run.
	ReplaceAfter func() time.Duration
	// Balance, if set, reports whether shards return to the preferred leaders that the planner has chosen. By default they do.
	Balance func() bool
	// Successor, if set, returns the fittest of the candidates for a group's leadership, or "" if none may take over. optional
	// is true if this node could keep leading. By default the first candidate takes over.
	Successor func(ctx context.Context, group uint32, candidates []metadata.NodeID, optional bool) metadata.NodeID
	// Sizes, if set, measures this node. Without it, the planner counts replicas, and a reshard makes no progress.
	Sizes control.SizesFunc
	// Traffic, if set, lets the agent check its moves of databases like those of an operator.
	Traffic control.TrafficFunc
	// EvictForReplicas, if set, reports whether keys may be evicted to make room for the replicas that shards lack.
	EvictForReplicas func() bool
	// BalanceAfter, if set, returns how long an imbalance must last before automatic balancing acts.
	BalanceAfter func() time.Duration
	// BackupPending, if set, reports whether a backup is running, or waits for a gap between migrations.
	BackupPending func() bool
	// Elected, if set, receives a value when this node begins to lead a group. The metadata then records that at once.
	Elected <-chan struct{}
	// Clock returns the wall clock time with a monotonic reading.
	Clock func() time.Time
	// Tick is the interval at which the agent polls when the metadata does not change.
	Tick time.Duration
	// Call is the timeout of a request to another node.
	Call time.Duration
	// Rest is the minimum time between two leadership transfers of a group, successful or not. The group accepts no
	// writes during a transfer.
	Rest   time.Duration
	Logger *slog.Logger
}

// EnsureDefaults sets default values for unset options.
func (o *Options) EnsureDefaults() {
	o.Planner.EnsureDefaults()
	if o.Tick == 0 {
		o.Tick = 500 * time.Millisecond
	}
	if o.Call == 0 {
		o.Call = 2 * time.Second
	}
	if o.Rest == 0 {
		o.Rest = 5 * time.Second
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// Validate returns an error that lists all invalid options.
func (o *Options) Validate() error {
	var f metadata.Problems
	f.Check(metadata.IsHexID(string(o.Self)), "cluster options: Self is not a valid node ID")
	f.Check(o.Meta != nil, "cluster options: no Meta")
	f.Check(o.Client != nil, "cluster options: no Client")
	f.Check(o.Replicas != nil, "cluster options: no Replicas")
	f.Check(o.Clock != nil, "cluster options: no Clock")
	f.Check(o.Tick > 0 && o.Call > 0, "cluster options: Tick or Call is not positive")
	return errors.Join(f...)
}

// Agent performs this node's share of bringing the cluster into the state that the metadata describes. It runs the
// planner while the node leads the meta group, and changes the membership of the groups that the node leads.
type Agent struct {
	opts     Options
	ctx      context.Context
	cancel   context.CancelFunc
	loops    sync.WaitGroup
	lastSeen liveness
	unplaced atomic.Int64 // see UnplacedReplicas
	sizes    *sizeMonitor // nil without Options.Sizes

	needsNode atomic.Bool // see NeedsNode

	mu struct {
		lock.Leaf
		busy         map[uint32]bool      // groups for which manageGroup is running
		nextTransfer map[uint32]time.Time // by group: no leadership transfer before this time
	}
}

// Start starts an agent.
func Start(o Options) (*Agent, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	a := &Agent{opts: o}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	a.mu.busy, a.mu.nextTransfer = map[uint32]bool{}, map[uint32]time.Time{}
	a.lastSeen.mu.lastAnswer = map[metadata.NodeID]time.Time{}
	if a.sizes = newSizeMonitor(&a.opts); a.sizes != nil {
		a.loops.Go(a.reshardLoop)
		a.loops.Go(a.balanceLoop)
		a.loops.Go(a.mergeLoop)
	}
	a.loops.Go(a.planLoop)
	a.loops.Go(a.membershipLoop)
	return a, nil
}

// Close stops the agent and waits for its goroutines. It waits for membership changes in progress, unless their groups
// have been closed first.
func (a *Agent) Close() {
	a.cancel()
	a.loops.Wait()
}

// planLoop pings all nodes and runs the planner, while this node leads the meta group.
func (a *Agent) planLoop() {
	var pings sync.WaitGroup
	defer pings.Wait()
	var awaited <-chan struct{}
	if a.sizes != nil {
		defer a.sizes.polls.Wait()
		awaited = a.sizes.awaited
	}
	led := false
	for v := range a.opts.Meta.ViewsOrWake(a.ctx, a.opts.Tick, awaited) {
		leads := a.opts.Meta.Leads()
		if leads && !led {
			a.lastSeen.reset() // contact times from an earlier leadership are outdated
			a.sizes.reset()
		}
		led = leads
		if !leads {
			a.unplaced.Store(0)
			continue
		}
		for _, n := range v.Metadata.Nodes {
			a.startPing(&pings, n)
		}
		now := a.opts.Clock()
		silence := a.lastSeen.silence(v.Metadata, a.opts.Self, now)
		sizes := a.sizes.poll(a.ctx, v.Metadata)
		if sizes != nil {
			a.unplaced.Store(int64(len(plan.UnplacedReplicas(v.Metadata, sizes, a.planner()))))
		}
		_, err := a.opts.Meta.Update(a.ctx, func(d metadata.Cluster) (metadata.Cluster, error) {
			return plan.WithCombined(a.planner().PlanWithSizes(d, silence.WithoutNewlyGone(v.Metadata, &d), sizes, now.UnixMilli()), sizes), nil
		})
		a.logError("plan", err)
	}
}

// UnplacedReplicas returns the number of shards that lack a replica because no node has room for it. It is 0 unless this node
// leads the meta group.
func (a *Agent) UnplacedReplicas() int { return int(a.unplaced.Load()) }

// planner returns the planner with the current settings.
func (a *Agent) planner() *plan.Planner {
	p := a.opts.Planner
	p.EvictForReplicas = a.opts.EvictForReplicas != nil && a.opts.EvictForReplicas()
	if a.opts.ReplaceAfter != nil {
		p.ReplaceAfter = a.opts.ReplaceAfter()
		p.EnsureDefaults()
	}
	return &p
}

// logError logs the failure of an operation, except for the errors expected from shutdown and loss of leadership.
func (a *Agent) logError(operation string, err error) {
	if err == nil || a.ctx.Err() != nil || errors.Is(err, raftfsm.ErrNotLeader) || errors.Is(err, raftfsm.ErrClosed) {
		return
	}
	a.opts.Logger.Warn("cluster: "+operation, "error", err)
}

// startPing pings a node in the background, unless a ping is in flight or the last one was recent.
func (a *Agent) startPing(pings *sync.WaitGroup, n metadata.Node) {
	if n.ID == a.opts.Self || !a.lastSeen.beginPing(n.ID, a.opts.Clock(), a.opts.Tick/2) {
		return
	}
	pings.Go(func() {
		ctx, cancel := context.WithTimeout(a.ctx, a.opts.Call)
		defer cancel()
		p, err := a.opts.Client.Ping(ctx, n.Peer)
		a.lastSeen.endPing(n.ID, err == nil && p.Node == n.ID, a.opts.Clock())
	})
}

// liveness tracks when each node last answered this leader of the meta group.
type liveness struct {
	mu struct {
		lock.Leaf
		lastAnswer map[metadata.NodeID]time.Time
		lastPing   map[metadata.NodeID]time.Time
		busy       map[metadata.NodeID]bool
		wasGone    map[metadata.NodeID]bool // at the last call of silence
	}
}

// reset forgets all contact times.
func (l *liveness) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.mu.lastAnswer)
}

// beginPing reports whether a node should be pinged now, and if so marks the ping as in flight. pause is the minimum
// time between pings.
func (l *liveness) beginPing(id metadata.NodeID, now time.Time, pause time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.busy == nil {
		l.mu.busy, l.mu.lastPing = map[metadata.NodeID]bool{}, map[metadata.NodeID]time.Time{}
	}
	if at, ok := l.mu.lastPing[id]; l.mu.busy[id] || ok && now.Sub(at) < pause {
		return false
	}
	l.mu.busy[id], l.mu.lastPing[id] = true, now
	return true
}

// endPing records the result of a ping.
func (l *liveness) endPing(id metadata.NodeID, answered bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.mu.busy, id)
	if answered {
		l.mu.lastAnswer[id] = now
	}
}

// silence returns for how long each node has been unresponsive. For a node that has not answered during this
// leadership, the time starts now. A gone node is omitted until it has answered in that state, so that it stays gone.
func (l *liveness) silence(d *metadata.Cluster, self metadata.NodeID, now time.Time) plan.Silence {
	l.mu.Lock()
	defer l.mu.Unlock()
	s, gone := plan.Silence{self: 0}, map[metadata.NodeID]bool{}
	defer func() { l.mu.wasGone = gone }()
	for _, n := range d.Nodes {
		if n.State == metadata.NodeGone {
			gone[n.ID] = true
			if l.mu.wasGone != nil && !l.mu.wasGone[n.ID] { // an operator may have given it up right after its last answer
				delete(l.mu.lastAnswer, n.ID)
			}
		}
		at, heard := l.mu.lastAnswer[n.ID]
		switch {
		case n.ID == self:
		case heard:
			s[n.ID] = now.Sub(at)
		case n.State != metadata.NodeGone:
			s[n.ID], l.mu.lastAnswer[n.ID] = 0, now
		}
	}
	return s
}

// membershipLoop starts manageGroup for each group that this node leads and that may need a change.
func (a *Agent) membershipLoop() {
	for v := range a.opts.Meta.ViewsOrWake(a.ctx, a.opts.Tick, a.opts.Elected) {
		for group, r := range a.opts.Replicas() {
			if !r.CanRead() || !a.mayNeedWork(v, group, r) || !a.tryLockGroup(group) {
				continue
			}
			a.loops.Go(func() {
				defer a.unlockGroup(group)
				a.manageGroup(group, r)
			})
		}
	}
}

// tryLockGroup marks a group as being managed. It returns false if it already is.
func (a *Agent) tryLockGroup(group uint32) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.busy[group] {
		return false
	}
	a.mu.busy[group] = true
	return true
}

func (a *Agent) unlockGroup(group uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.mu.busy, group)
}

// mayNeedWork reports whether a group's configuration, leader or metadata entry may need a change. It makes no requests
// to other nodes.
func (a *Agent) mayNeedWork(v *metadata.View, group uint32, r control.Replica) bool {
	g := a.groupView(v, group, r)
	if len(g.Voters) == 0 {
		return false // the group is not in the metadata
	}
	if !g.Settled() || g.Voters[0] != a.opts.Self && !a.inTransferCooldown(group) {
		return true
	}
	s := v.Shard(group)
	return s != nil && (v.Metadata.ActiveMove(group) != nil || s.Leader != a.opts.Self || s.Term < r.Stats().Term)
}

// groupView returns a group's desired and actual membership from local information. Ready is left unset.
func (a *Agent) groupView(v *metadata.View, group uint32, r control.Replica) plan.GroupView {
	g := plan.GroupView{Self: a.opts.Self, Paused: v.Metadata.ShardPaused(group), Members: map[metadata.NodeID]bool{}}
	g.Voters, g.Learners = v.Metadata.Desired(group)
	if at := slices.Index(g.Voters, a.opts.Self); at > 0 && a.keepsLeading(v, group) {
		g.Voters[0], g.Voters[at] = g.Voters[at], g.Voters[0]
	}
	servers, index := r.Configuration()
	g.Index = index
	for _, s := range servers {
		g.Members[metadata.NodeID(s.ID)] = s.Suffrage == raft.Voter
	}
	return g
}

// keepsLeading reports whether this node, a voter of the group, keeps leading it although another voter is preferred. Without
// balancing, a shard still goes to a leader that an operator has chosen, and leaves a node that should lead nothing.
func (a *Agent) keepsLeading(v *metadata.View, group uint32) bool {
	if group == metadata.MetaGroup {
		return true
	}
	if a.opts.Balance == nil || a.opts.Balance() {
		return false
	}
	self := v.Metadata.Node(a.opts.Self)
	return !v.Shard(group).Pinned && self != nil && self.State == metadata.NodeUp && !self.ReadsOnly
}

// chooseSuccessor returns the target of a transfer that Next has proposed, or "" if no voter is fit to lead.
func (a *Agent) chooseSuccessor(group uint32, g *plan.GroupView, proposed metadata.NodeID) metadata.NodeID {
	switch {
	case a.opts.Successor == nil:
		return proposed
	case slices.Contains(g.Voters, g.Self):
		return a.opts.Successor(a.ctx, group, []metadata.NodeID{proposed}, true)
	}
	return a.opts.Successor(a.ctx, group, g.Filter(g.Voters, func(id metadata.NodeID) bool { return g.Members[id] && g.Ready[id] }), false)
}

// inTransferCooldown reports whether the group's last leadership transfer was less than Rest ago.
func (a *Agent) inTransferCooldown(group uint32) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.opts.Clock().Before(a.mu.nextTransfer[group])
}

// startTransferCooldown prevents further leadership transfers of the group for Options.Rest.
func (a *Agent) startTransferCooldown(group uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.nextTransfer[group] = a.opts.Clock().Add(a.opts.Rest)
}

// manageGroup applies membership changes to a group until none is possible, an error occurs, or leadership is
// transferred. Before each change it calls reportGroupState.
func (a *Agent) manageGroup(group uint32, r control.Replica) {
	for a.ctx.Err() == nil && r.CanRead() {
		v := a.reportGroupState(a.opts.Meta.View(), group, r)
		if v == nil {
			return
		}
		g := a.groupView(v, group, r)
		if g.NeedsReady() { // costs one request per member, and the meta group contains all nodes
			g.Ready = a.caughtUpReplicas(v, group, r, &g)
		}
		action := g.Next()
		if action.Kind == plan.ActNone || action.Kind == plan.ActTransfer && a.inTransferCooldown(group) {
			return
		}
		if action.Kind == plan.ActTransfer {
			if action.Node = a.chooseSuccessor(group, &g, action.Node); action.Node == "" {
				return
			}
			a.startTransferCooldown(group)
			a.opts.Logger.Info("transferring the leadership", "event", "transfer", "shard", group, "to", action.Node, "reason", "this node is not the preferred leader")
		}
		a.opts.Logger.Info("cluster: membership", "group", group, "change", action.Kind.String(), "node", action.Node)
		if err := changeMembership(r, action, configAddress(v, action.Node, r), g.Index); err != nil {
			a.logError("membership", err)
			return
		}
		if action.Kind == plan.ActTransfer {
			return
		}
	}
}

// changeMembership executes a membership change, conditional on the index of the configuration.
func changeMembership(r control.Replica, action plan.Action, address raft.ServerAddress, index uint64) error {
	id := raft.ServerID(action.Node)
	switch action.Kind {
	case plan.ActAddLearner:
		return r.AddNonvoter(id, address, index)
	case plan.ActPromote:
		return r.AddVoter(id, address, index)
	case plan.ActDemote:
		return r.DemoteVoter(id, index)
	case plan.ActRemove:
		return r.RemoveServer(id, index)
	case plan.ActTransfer:
		return r.TransferLeadership(id, address)
	}
	return nil
}

// configAddress returns the address to use for a node in a group's Raft configuration. Raft requires unique addresses,
// so a node that has taken over the address of a gone member gets a disambiguated one.
func configAddress(v *metadata.View, id metadata.NodeID, r control.Replica) raft.ServerAddress {
	at := raft.ServerAddress(v.Address(id))
	servers, _ := r.Configuration()
	for _, s := range servers {
		if metadata.NodeID(s.ID) == id {
			return s.Address
		}
		if s.Address == at {
			at = raftfsm.PlaceAddress(at, raft.ServerID(id))
		}
	}
	return at
}

// dialAddress returns a node's cluster address from the metadata, or else from the group's configuration, or "".
func (a *Agent) dialAddress(v *metadata.View, id metadata.NodeID, r control.Replica) string {
	if at := v.Address(id); at != "" {
		return at
	}
	servers, _ := r.Configuration()
	for _, s := range servers {
		if metadata.NodeID(s.ID) == id {
			return raftfsm.DialAddress(s.Address)
		}
	}
	return ""
}

// caughtUpReplicas queries the members of a group, and returns the set of those that are available.
func (a *Agent) caughtUpReplicas(v *metadata.View, group uint32, r control.Replica, g *plan.GroupView) map[metadata.NodeID]bool {
	here := r.Stats()
	ready := map[metadata.NodeID]bool{a.opts.Self: true}
	var mu lock.Leaf
	var calls sync.WaitGroup
	for id := range g.Members {
		at := a.dialAddress(v, id, r)
		if id == a.opts.Self || at == "" {
			continue
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(a.ctx, a.opts.Call)
			defer cancel()
			s, err := a.opts.Client.Status(ctx, at)
			if err != nil || s.Node != id {
				return
			}
			replica := metadata.Find(s.Replicas, func(r *status.ReplicaStatus) bool { return r.Group == group })
			if replica == nil {
				return
			}
			// Applied counts only command entries, and Committed is 0 until a leader has reported it.
			lags := replica.Committed == 0 || replica.Committed+status.MaxBehind < here.Committed || replica.Applied+status.MaxBehind < here.Applied
			lags = lags || slices.Contains(here.Lagging, raft.ServerID(id))
			if (replica.Conditions() | condition.Lagging.When(lags) | condition.Stuck.When(slices.Contains(here.Stuck, raft.ServerID(id)))).Available() {
				mu.Lock()
				defer mu.Unlock()
				ready[id] = true
			}
		})
	}
	calls.Wait()
	return ready
}

// reportGroupState records a shard's leader in the metadata, ends its completed moves, and returns the resulting view.
// For the meta group it only fetches the latest view. It returns nil on failure, or if the shard is unknown.
func (a *Agent) reportGroupState(v *metadata.View, group uint32, r control.Replica) *metadata.View {
	ctx, cancel := context.WithTimeout(a.ctx, 5*a.opts.Call)
	defer cancel()
	if group == metadata.MetaGroup {
		v, err := a.opts.Meta.Latest(ctx)
		a.logError("read the metadata", err)
		return v
	}
	var s *metadata.Shard
	if v != nil {
		s = v.Shard(group)
	}
	if s == nil {
		return nil
	}
	var err error
	if term := r.Stats().Term; s.Term < term && r.CanRead() {
		if v, err = a.opts.Meta.DoIdempotent(ctx, metadata.SetLeader{Shard: group, Node: a.opts.Self, Term: term}); err != nil {
			a.logError("record the leader", err)
			return nil
		}
	}
	if g := a.groupView(v, group, r); !g.Settled() {
		return v
	}
	for _, m := range v.Metadata.Moves {
		if m.Shard != group {
			continue
		}
		if v, err = a.opts.Meta.Do(ctx, metadata.EndMove{Move: m.ID, To: m.To}); err != nil {
			a.logError("end a move", err)
			return nil
		}
	}
	return v
}
