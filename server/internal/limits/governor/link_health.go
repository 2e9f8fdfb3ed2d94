package governor

import "time"

// LinkState is the verdict on the probes that one node sends to another. Worse states are greater.
type LinkState int

const (
	// LinkGood means that hardly any recent probe was slow.
	LinkGood LinkState = iota
	// LinkDoubtful is neither good enough to show that another link is worse, nor bad enough to act on.
	LinkDoubtful
	// LinkSlow means that many probes are slow: the link loses packets, or is congested.
	LinkSlow
	// LinkDown means that the latest probes have failed.
	LinkDown
)

func (s LinkState) String() string { return [...]string{"good", "doubtful", "slow", "down"}[s] }

// IsBad reports whether clients would notice the state.
func (s LinkState) IsBad() bool { return s >= LinkSlow }

const (
	// A link is slow from when slowProbes of shortWindow probes were slow, until none of them is. It is doubtful if two of
	// longWindow probes were. The gap between the two keeps equally bad links from seeming different by chance.
	slowProbes  = 4
	shortWindow = 32
	longWindow  = 128
	// downProbes is the number of failures in a row at which a link is down.
	downProbes = 2
	// A link's usual round trip is the fastest of the current and the previous baselinePeriod.
	baselinePeriod = 5 * time.Minute
)

// Link is the history of the probes of one peer. The zero value is a good link.
type Link struct {
	// Troubles counts the probes that were slow or have failed.
	Troubles int

	probes   int             // that have succeeded or timed out
	slowAt   [slowProbes]int // the numbers of the latest slow probes, newest first; 0 for none
	failures int             // in a row
	timeouts int             // in a row
	slow     bool
	fastest  [2]time.Duration // in the current and the previous period; 0 for none
	period   time.Duration    // the number of the current period
}

// RecordRoundTrip records a probe that has succeeded. It is slow if it took margin longer than usual.
func (l *Link) RecordRoundTrip(now, took, margin time.Duration) {
	took = max(took, 1)
	if period := now / baselinePeriod; l.fastest[0] == 0 {
		l.fastest, l.period = [2]time.Duration{took, took}, period
	} else if period != l.period {
		l.fastest, l.period = [2]time.Duration{took, l.fastest[0]}, period
	}
	l.fastest[0], l.failures, l.timeouts = min(l.fastest[0], took), 0, 0
	l.record(took > min(l.fastest[0], l.fastest[1])+margin)
}

// RecordFailure records a probe that has failed. A quick failure means that the peer is not running, which says nothing
// about the link once the peer is back.
func (l *Link) RecordFailure(timedOut bool) {
	if l.failures++; timedOut {
		l.timeouts++
		l.record(true)
	} else {
		l.timeouts = 0
		l.Troubles++
	}
}

func (l *Link) record(slow bool) {
	if l.probes++; slow {
		copy(l.slowAt[1:], l.slowAt[:])
		l.slowAt[0] = l.probes
		l.Troubles++
	}
	l.slow = l.hasSlow(slowProbes, shortWindow) || l.slow && l.hasSlow(1, shortWindow)
}

// hasSlow reports whether count of the latest probes were slow.
func (l *Link) hasSlow(count, latest int) bool {
	at := l.slowAt[count-1]
	return at > 0 && l.probes-at < latest
}

// State returns the verdict.
func (l *Link) State() LinkState {
	switch {
	case l.failures >= downProbes:
		return LinkDown
	case l.slow:
		return LinkSlow
	case l.hasSlow(2, longWindow):
		return LinkDoubtful
	}
	return LinkGood
}

// IsUnsettled reports whether the verdict depends on further probes, which should then follow quickly.
func (l *Link) IsUnsettled() bool {
	s := l.State()
	return s != LinkDown && (s != LinkGood || l.failures > 0 || l.hasSlow(1, shortWindow))
}

// TimesOut reports whether the link is down because probes vanish, and not because they are refused.
func (l *Link) TimesOut() bool { return l.timeouts >= downProbes }

// PeerLink is what a node knows of its link to another voter.
type PeerLink struct {
	State    LinkState // the worse of both directions
	TimesOut bool
	// Reports is true if the peer has answered the latest probe, or a smaller one. The remaining fields are then valid.
	Reports bool
	// WellConnected is true if at least half of the peer's other links are good, and at least one.
	WellConnected bool
	Resigned      Resignation // because of its links; At is in this node's time
	// Vouched is true if the peer's own probes arrive, or another peer reports a good link to it. It is valid without Reports.
	Vouched bool
}

// NetworkHealth is the judgement of a node's links. The zero value is that of a new node.
type NetworkHealth struct {
	Standing
	// Bad is true if the node's own connection is the likely cause of its bad links.
	Bad bool
	// BadLinks is the number of bad links to peers that seem to be running.
	BadLinks int
}

// JudgeNetwork returns the next judgement. leads is true if the node leads a group that has other voters.
func JudgeNetwork(before NetworkHealth, now time.Duration, leads bool, peers []PeerLink) NetworkHealth {
	h := before
	h.BadLinks = 0
	var running, down, wellConnected, vanished int
	var resignations []Resignation
	for _, p := range peers {
		if p.TimesOut && !p.Reports {
			vanished++
		}
		if !p.Reports && !p.Vouched && p.State == LinkDown { // no node reaches it, so it is no evidence against this one
			continue
		}
		if running++; p.State.IsBad() {
			h.BadLinks++
		}
		if p.State == LinkDown {
			down++
		}
		if p.Reports && p.WellConnected {
			wellConnected++
		}
		resignations = append(resignations, p.Resigned)
	}
	// A node that still leads gets answers to its heartbeats. If no probe does, the link passes only small packets or old
	// connections.
	alone := len(peers) > 0 && vanished == len(peers) && (leads || before.Bad)
	if alone {
		h.BadLinks = vanished
	}
	h.Bad = alone || 2*h.BadLinks > running && (before.Bad || 2*wellConnected > running)

	troubledFor := time.Duration(0)
	if h.Bad {
		troubledFor = 1
	}
	h.updateBackOff(now, troubledFor, leads && !before.Bad, resignations)
	h.Resigns = h.Bad && (!h.BacksOff || alone || 2*down > running)
	h.settle(now, time.Millisecond, h.Resigns && !before.Resigns && leads, !h.Bad) // links have no latency to compare
	return h
}
