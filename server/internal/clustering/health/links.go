package health

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/tick"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/platform/background"
)

const (
	// maxLinks is the number of nodes that a node probes.
	maxLinks = 12
	// A probe is larger than an Ethernet packet in both directions. While a follower lacks entries, its probes are larger than
	// a jumbo frame, and long enough to show a lack of bandwidth.
	probeBytes, largeProbeBytes = 2 << 10, 10 << 10
)

// Durations relative to the election timeout, with their values for its default.

// probeInterval is 250 ms for each link, so that a node sends four probes per second while all are well.
func (t *Tracker) probeInterval(links int) time.Duration {
	return t.electionTimeout * 5 / 8 * time.Duration(max(links, 2))
}

// hurriedInterval is 50 ms. It applies to an unsettled link, and for hurryTime to all once a good link has had a slow probe.
func (t *Tracker) hurriedInterval() time.Duration { return t.electionTimeout / 8 }
func (t *Tracker) hurryTime() time.Duration       { return 10 * t.electionTimeout }

// probeMargin is 150 ms, which is less than TCP's shortest retransmission timeout.
func (t *Tracker) probeMargin() time.Duration  { return t.electionTimeout * 3 / 8 }
func (t *Tracker) probeTimeout() time.Duration { return 2 * t.electionTimeout }

// link is the state of the probes of one peer. Tracker.links guards it.
type link struct {
	governor.Link
	stop context.CancelFunc
	wake chan struct{}

	large      bool         // the peer is a follower that lacks entries
	report     *plan.Health // nil unless the peer has answered the latest probe, or a smaller one
	reportAt   time.Duration
	answeredAt time.Duration // when the peer last answered a probe of any size, or the link was created
	heardAt    time.Duration // when a probe of the peer last arrived
	// oldTroubles is the peer's count of troubles with this node from before this node could reach it, or -1 if that is not
	// known yet. Those may date from when this node was not running.
	oldTroubles int
}

// networkVerdict is the result of judgeLinks.
type networkVerdict struct {
	governor.NetworkHealth
	links []plan.Link
	unfit []metadata.NodeID // peers that report to be no better than a node with bad links
	down  []metadata.NodeID // peers whose link is down in either direction
	stuck int               // followers on responsive nodes that acknowledge no entries
}

// watchLinks probes the node's peers and judges the results, until ctx ends.
func (t *Tracker) watchLinks(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	stuck, nextReview := 0, time.Duration(0)
	for range background.Every(ctx, t.electionTimeout, t.wakeLinks) {
		if now := t.now(); now >= nextReview {
			nextReview = now + t.electionTimeout/2
			var waiting, silent nodeSet
			waiting, silent, stuck = t.reviewFollowers()
			t.reviewMissed(silent, now)
			t.updateLinks(ctx, &probes, t.linkPeers(), waiting)
		}
		t.judgeLinks(stuck)
	}
}

// linkPeers returns the nodes to probe: the other voters, and the leaders of this node's replicas.
func (t *Tracker) linkPeers() []metadata.NodeID {
	ids := t.otherVoters()
	for _, sh := range t.node.Groups() {
		_, leader := sh.Group.Leader()
		if id := metadata.NodeID(leader); id != "" && id != t.self && len(ids) < maxLinks && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// reviewFollowers returns the nodes on which a follower of this node has not advanced for an election timeout, those on
// which one has been silent for as long, and the number of stuck followers on responsive nodes.
func (t *Tracker) reviewFollowers() (waiting, silent nodeSet, stuck int) {
	waiting, silent = nodeSet{}, nodeSet{}
	for _, sh := range t.node.Groups() {
		for _, f := range sh.Group.Followers() {
			if f.Stuck >= t.electionTimeout {
				waiting[metadata.NodeID(f.ID)] = true
			}
			if f.Silent >= t.electionTimeout {
				silent[metadata.NodeID(f.ID)] = true
			}
		}
		if len(waiting) == 0 {
			continue
		}
		for _, id := range sh.Group.StuckFollowers() {
			if !slices.Contains(t.node.Unresponsive(), metadata.NodeID(id)) {
				stuck++
			}
		}
	}
	return waiting, silent, stuck
}

// updateLinks starts and stops the goroutines that probe, so that there is one for each peer.
func (t *Tracker) updateLinks(ctx context.Context, probes *sync.WaitGroup, peers []metadata.NodeID, waiting nodeSet) {
	t.links.Lock()
	defer t.links.Unlock()
	maps.DeleteFunc(t.links.to, func(id metadata.NodeID, l *link) bool {
		gone := !slices.Contains(peers, id)
		if gone {
			l.stop()
		}
		return gone
	})
	for _, id := range peers {
		l := t.links.to[id]
		if l == nil {
			probing, stop := context.WithCancel(ctx)
			l = &link{stop: stop, wake: make(chan struct{}, 1), oldTroubles: -1, answeredAt: t.now()}
			t.links.to[id] = l
			probes.Go(func() { t.probeLink(probing, id, l) })
		}
		if waiting[id] && !l.large {
			background.Signal(l.wake)
		}
		l.large = waiting[id] || l.large && l.State().IsBad() // small probes might pass a link on which large ones have failed
	}
}

// probeLink probes a peer until ctx ends.
func (t *Tracker) probeLink(ctx context.Context, id metadata.NodeID, l *link) {
	for ctx.Err() == nil {
		t.links.Lock()
		padding := probeBytes
		if l.large {
			padding = largeProbeBytes
		}
		t.links.Unlock()
		results := []probeResult{t.probe(ctx, id, padding)}
		if results[0].timedOut { // the peer's report is needed all the more
			results = append(results, t.probe(ctx, id, 0))
		}
		pause := t.recordProbes(l, results)
		background.Signal(t.wakeLinks)
		earliest := t.now() + t.hurriedInterval()
		select {
		case <-time.After(tick.Delay(max(pause, t.hurriedInterval()))):
		case <-l.wake:
			_ = backoff.Sleep(ctx, earliest-t.now()) // the loop checks ctx
		case <-ctx.Done():
		}
	}
}

// probeResult is the outcome of a probe.
type probeResult struct {
	answer
	took     time.Duration // while this process was running
	timedOut bool
}

func (t *Tracker) probe(ctx context.Context, id metadata.NodeID, padding int) (r probeResult) {
	v := t.node.View()
	if v == nil || v.Address(id) == "" {
		r.err = errNoAddress
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, t.probeTimeout())
	defer cancel()
	began := t.Patience.Running()
	r.health, r.err = t.client.Probe(ctx, v.Address(id), t.self, id, padding)
	r.took = t.Patience.Running() - began
	r.timedOut = r.err != nil && r.took >= t.probeTimeout()*3/4
	if r.err != nil && !r.timedOut && ctx.Err() != nil {
		r.err = errPaused
	}
	return r
}

var errPaused = errors.New("the process was paused for much of the probe's time")

// recordProbes records the results of a probe and of the smaller one that may have followed it. It returns the pause before
// the next. Time in which either process did not run does not count.
func (t *Tracker) recordProbes(l *link, results []probeResult) (pause time.Duration) {
	now, first, last := t.now(), results[0], results[len(results)-1]
	t.links.Lock()
	defer t.links.Unlock()
	var peerPaused time.Duration
	if l.report != nil && last.health != nil {
		peerPaused = max(micros(last.health.Paused-l.report.Paused), 0)
	}
	wasCalm := l.State() == governor.LinkGood && !l.IsUnsettled()
	switch {
	case errors.Is(first.err, errPaused):
		return 0
	case first.err == nil && (t.Patience.Starved() || last.health != nil && last.health.Starved): // the pauses are only sampled
		l.RecordRoundTrip(now, first.took, t.probeTimeout())
	case first.err == nil:
		l.RecordRoundTrip(now, first.took, t.probeMargin()+peerPaused)
	case peerPaused < t.probeTimeout()/4:
		if l.RecordFailure(first.timedOut); len(results) > 1 && last.timedOut {
			l.RecordFailure(true)
		}
	}
	if l.report, l.reportAt = last.health, now; last.err != nil && l.State() == governor.LinkDown {
		l.oldTroubles = -1
	} else if l.report != nil && l.report.Links != nil {
		troubles := cmp.Or(l.report.Links.To(t.self), new(plan.Link)).Troubles
		if l.oldTroubles < 0 || troubles < l.oldTroubles {
			l.oldTroubles = troubles
		}
	}
	if last.err == nil {
		l.answeredAt = now
	}
	if wasCalm && (l.IsUnsettled() || l.State() != governor.LinkGood) {
		t.links.hurryUntil = now + t.hurryTime()
		for _, other := range t.links.to {
			background.Signal(other.wake)
		}
	}
	if l.IsUnsettled() || now < t.links.hurryUntil {
		return t.hurriedInterval()
	}
	return t.probeInterval(len(t.links.to))
}

// judgeLinks renews the verdict on the node's links.
func (t *Tracker) judgeLinks(stuck int) {
	before, v := t.network.Load(), &networkVerdict{stuck: stuck}
	var peers []governor.PeerLink
	troubled := false
	t.links.Lock()
	for _, id := range slices.Sorted(maps.Keys(t.links.to)) {
		l := t.links.to[id]
		p := t.peerLinkLocked(id, l)
		peers, troubled = append(peers, p), troubled || p.State.IsBad()
		v.links = append(v.links, plan.Link{Node: id, State: l.State().String(), Troubles: l.Troubles, Running: p.Reports || p.Vouched})
		if p.State == governor.LinkDown {
			v.down = append(v.down, id)
		}
		if l.report != nil && !l.report.Fitness.MayReplace(plan.UnfitBadLinks, false) {
			v.unfit = append(v.unfit, id)
		}
	}
	t.links.Unlock()
	v.NetworkHealth = governor.JudgeNetwork(before.NetworkHealth, t.now(), troubled && len(t.ledGroups()) > 0, peers)
	t.network.Store(v)
	if v.Resigns {
		background.Signal(t.wakeResign)
	}
	if v.Bad != before.Bad || v.BacksOff != before.BacksOff {
		background.Signal(t.wakeLog)
	}
}

// peerLinkLocked combines this node's probes of a peer with the peers' reports.
func (t *Tracker) peerLinkLocked(id metadata.NodeID, l *link) governor.PeerLink {
	good := governor.LinkGood.String()
	p := governor.PeerLink{State: l.State(), TimesOut: l.TimesOut(), Reports: l.report != nil}
	// Evidence of the peer counts only if it cannot date from before the peer has stopped, and is recent.
	lag := 2*t.probeInterval(len(t.links.to)) + t.probeTimeout()
	since := max(l.answeredAt+lag, t.now()-2*lag)
	p.Vouched = l.heardAt > since
	for _, other := range t.links.to {
		if other.report != nil && other.reportAt > since {
			to := other.report.Links.To(id)
			p.Vouched = p.Vouched || to != nil && to.State == good
		}
	}
	if l.report == nil || l.report.Links == nil {
		return p
	}
	others, goodOthers := 0, 0
	for _, theirs := range l.report.Links.Peers {
		if theirs.Node != t.self {
			if others++; theirs.State == good {
				goodOthers++
			}
			continue
		}
		for _, s := range []governor.LinkState{governor.LinkSlow, governor.LinkDown} {
			if theirs.State == s.String() && theirs.Troubles >= l.oldTroubles+2 { // one probe may have been in flight
				p.State = max(p.State, s)
			}
		}
	}
	p.WellConnected, p.Resigned = goodOthers > 0 && 2*goodOthers >= others, resignationAt(l.reportAt, l.report.Links.Resigned)
	return p
}

// NoteProbe implements control.Options.Probed.
func (t *Tracker) NoteProbe(from metadata.NodeID) {
	t.links.Lock()
	defer t.links.Unlock()
	if l := t.links.to[from]; l != nil {
		if l.heardAt = t.now(); l.State() == governor.LinkDown && !l.TimesOut() {
			background.Signal(l.wake) // the peer has probably just started
		}
	}
}

// IsUnreachable implements raftfsm.Options.IsUnreachable.
func (t *Tracker) IsUnreachable(id raft.ServerID) bool {
	return slices.ContainsFunc(t.network.Load().links, func(l plan.Link) bool {
		return l.Node == metadata.NodeID(id) && l.State == governor.LinkDown.String()
	})
}
