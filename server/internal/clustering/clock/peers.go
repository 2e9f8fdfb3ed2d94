package clock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/server/internal/local"
)

const (
	maxPeers = 6
	// pollTimeout also limits the error of a sample, to half of it.
	pollTimeout = time.Second
	// firstPollTimeout replaces pollTimeout for the poll that delays the node's start.
	firstPollTimeout = 250 * time.Millisecond
	// tieTimeout is how long starting nodes whose clocks differ wait for another node to decide.
	tieTimeout = 5 * time.Second
)

// sample is the result of asking a peer: by how much its clocks are ahead of this node's.
type sample struct {
	machine, slewed time.Duration
	checked         bool
}

// CheckBriefly is Check with a short timeout.
func (m *Monitor) CheckBriefly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, firstPollTimeout)
	defer cancel()
	m.Check(ctx)
}

// Check compares the machine's clock with those of the peers. The first time that any answers, the node also takes over their
// time if its own differs.
func (m *Monitor) Check(ctx context.Context) {
	select {
	case m.polling <- struct{}{}:
		defer func() { <-m.polling }()
	case <-ctx.Done():
		return
	}
	v := m.node.View()
	if v == nil {
		return
	}
	peers := m.choosePeers(v)
	asked := time.Now()
	machine := m.machine(asked)
	samples := m.poll(ctx, peers)
	if len(samples) == 0 && len(peers) > 0 {
		return
	}
	m.followMajority(samples, asked, machine)
	if m.Checked() {
		return
	}
	if m.split.Load() && !slices.ContainsFunc(samples, func(s sample) bool { return s.checked }) {
		if m.splitSince.IsZero() {
			m.splitSince = time.Now()
		}
		if time.Since(m.splitSince) < tieTimeout {
			return
		}
	}
	applied := time.UnixMilli(0)
	m.node.EachShard(func(sh *local.Shard) {
		applied = time.UnixMilli(max(applied.UnixMilli(), sh.Engine.Clock()+sh.Engine.Keys().ClockOffset()))
	})
	if d := startingTime(samples, applied.Sub(m.slewed(time.Now()))); d.Abs() > control.ClockTolerance {
		if i := slices.IndexFunc(samples, func(s sample) bool { return s.slewed == d }); i >= 0 && m.split.Load() {
			m.offset.Store(int64(-samples[i].machine)) // a replica's clock would not start beyond the wall clock
		}
		m.clock.Set(d)
	}
	m.checked.Store(true)
}

// choosePeers returns up to maxPeers other nodes. Those that share a shard with this one come first, because it needs them to lead.
func (m *Monitor) choosePeers(v *metadata.View) (peers []metadata.Node) {
	self, shares := m.node.ID(), map[metadata.NodeID]bool{}
	for _, s := range v.Metadata.Shards {
		if slices.Contains(s.Replicas, self) {
			for _, id := range s.Replicas {
				shares[id] = true
			}
		}
	}
	for _, wanted := range []bool{true, false} {
		for _, n := range v.Metadata.Nodes {
			if n.ID != self && n.State != metadata.NodeGone && shares[n.ID] == wanted {
				peers = append(peers, n)
			}
		}
	}
	for _, n := range m.node.MetaMembers() { // the view of a starting node is that of its last checkpoint
		if n.ID != self && v.Metadata.Node(n.ID) == nil {
			peers = append(peers, n)
		}
	}
	if len(peers) > maxPeers && m.Checked() { // until then, any answer will do
		peers = peers[:maxPeers]
	}
	return peers
}

// poll asks the peers concurrently.
func (m *Monitor) poll(ctx context.Context, peers []metadata.Node) (samples []sample) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	results := make(chan sample, len(peers))
	var calls sync.WaitGroup
	for _, n := range peers {
		calls.Go(func() {
			sent := time.Now()
			r, err := m.node.ReadClock(ctx, n.Peer, n.ID)
			if err != nil || time.Since(sent) > pollTimeout { // or this process was suspended
				return
			}
			now := time.Now()
			transit := now.Sub(sent) / 2
			s := sample{time.UnixMilli(r.Wall).Add(transit).Sub(m.machine(now)), time.UnixMilli(r.Slewed).Add(transit).Sub(m.slewed(now)), r.Checked}
			results <- s
			if !m.Checked() && s.checked && max(s.machine.Abs(), s.slewed.Abs()) <= control.ClockTolerance/2 {
				cancel() // a peer that is down must not delay an election
			}
		})
	}
	calls.Wait()
	close(results)
	for s := range results {
		samples = append(samples, s)
	}
	return samples
}

// followMajority corrects the wall clock by the samples, and logs changes. Without a majority, the correction stays as long
// as a peer confirms it. The poll began at asked, when the machine's clock showed machine.
func (m *Monitor) followMajority(samples []sample, asked, machine time.Time) {
	before := time.Duration(m.offset.Load())
	offset, ok := majorityOffset(samples)
	if !ok && slices.ContainsFunc(samples, func(s sample) bool { return (s.machine + before).Abs() <= control.ClockTolerance }) {
		offset = before
	}
	m.offset.Store(int64(offset))
	wasSplit := m.split.Swap(!ok) // first, or isConfirmed could take a tie for a majority
	if len(samples) > 0 {
		m.compared.Store(&comparison{asked, machine.Add(-offset)})
	} else {
		m.compared.Store(nil)
	}
	switch {
	case !ok && !wasSplit:
		m.log.Warn("the clocks of this node and its peers differ, and no time has a majority: correct the clocks", "event", "clock")
	case (offset - before).Abs() <= control.ClockTolerance:
	case offset != 0:
		m.log.Warn("this machine's clock differs from that of most nodes, so the node uses their time: correct the clock",
			"event", "clock", "offset", status.ShardClock{Offset: offset.Milliseconds()}.Describe())
	default:
		m.log.Info("this machine's clock agrees with that of most nodes again", "event", "clock")
	}
}

// majorityOffset returns by how much this machine's clock is ahead of the time on which more than half of the nodes agree, or 0
// if it is among them. ok is false if there is no such time.
func majorityOffset(samples []sample) (offset time.Duration, ok bool) {
	clocks := []time.Duration{0}
	for _, s := range samples {
		clocks = append(clocks, s.machine)
	}
	for _, c := range clocks {
		agreeing := 0
		for _, other := range clocks {
			if (c - other).Abs() <= control.ClockTolerance {
				agreeing++
			}
		}
		if 2*agreeing > len(clocks) && (c == 0 || c.Abs() > control.ClockTolerance) {
			return -c, true
		} else if 2*agreeing > len(clocks) {
			ok = true
		}
	}
	return 0, ok
}

// startingTime returns by how much a starting node must advance its clock: to the median of the peers that have been running, or
// else of all nodes. Of two medians it takes the earlier, because a time that is too late expires keys for good, unless
// that precedes the last applied entry. applied is that entry's time, relative to the node's clock.
func startingTime(samples []sample, applied time.Duration) time.Duration {
	var running []time.Duration
	all := []time.Duration{0}
	for _, s := range samples {
		if all = append(all, s.slewed); s.checked {
			running = append(running, s.slewed)
		}
	}
	if len(running) > 0 {
		all = running
	}
	slices.Sort(all)
	if earlier := all[(len(all)-1)/2]; earlier >= applied-control.ClockTolerance {
		return earlier
	}
	return all[len(all)/2]
}
