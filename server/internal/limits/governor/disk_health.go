package governor

import (
	"slices"
	"time"
)

// DiskState is the verdict on a disk's speed.
type DiskState int

const (
	// DiskHealthy includes a disk that is as slow as those of the other voters, or has none to be compared with.
	DiskHealthy DiskState = iota
	// DiskSlow means much slower than most other voters' disks, for seconds, and by enough to matter to clients.
	DiskSlow
	// DiskStalled means that an operation is overdue.
	DiskStalled
)

func (s DiskState) String() string { return [...]string{"healthy", "slow", "stalled"}[s] }

// Thresholds relative to IOObservation.Timeout, with their values for its default of 0.8 s.

// slowLatency is the latency below which no disk is slow: 20 ms.
func slowLatency(timeout time.Duration) time.Duration { return timeout / 40 }

// readTimeout is 2 s. Reads queue behind each other on a disk that is merely saturated.
func readTimeout(timeout time.Duration) time.Duration { return timeout * 5 / 2 }

// backgroundTimeout is 10 s. No client waits for those operations at first.
func backgroundTimeout(timeout time.Duration) time.Duration { return timeout * 25 / 2 }

const (
	// A disk becomes slow at slowFactor times the latency of the others, and stays slow down to half of that.
	slowFactor = 4

	// Latencies are averaged over periods. Those without operations do not count, so a light load only delays the verdict.
	latencyPeriod  = 500 * time.Millisecond
	latencyPeriods = 5                // all of which must be slow
	latencyMaxAge  = 30 * time.Second // of a period
	peakMaxAge     = 2 * time.Second
)

// IOStats describes the operations of one kind.
type IOStats struct {
	Count  int64         // completed so far
	Total  time.Duration // of those
	Oldest time.Duration // age of the oldest in flight
}

// IOObservation is the input of JudgeDisk.
type IOObservation struct {
	Now     time.Duration // positive
	Timeout time.Duration // after which an append is overdue

	Appends, Reads   IOStats
	OldestBackground time.Duration

	Leads bool // the node leads a group that has other voters
	// Peers has the other voters that have answered. It is valid if Polled is true, which it must soon be while the disk is
	// DiskHealth.Suspect.
	Peers  []PeerDisk
	Polled bool
}

// PeerDisk is another voter's DiskHealth.
type PeerDisk struct {
	Stalled       bool
	Latency, Peak time.Duration
	Resigned      Resignation // At is in this node's time
}

// DiskHealth is the judgement of a node's disk. The zero value is that of a new node.
type DiskHealth struct {
	State DiskState
	// A node that Resigns transfers its leaderships if its disk is slow, and lets itself be deposed if it is stalled.
	Standing
	// Suspect is true if the verdict depends on the other voters, or may soon.
	Suspect bool

	Latency time.Duration // the median of the recent periods, of appends or of reads
	Peak    time.Duration // the maximum of the latest periods and Oldest
	Oldest  time.Duration // age of the oldest operation in flight

	appends, reads latencyHistory
	stalledAt      time.Duration // when the latest stall was first seen
}

// JudgeDisk returns the next judgement. It must be called several times per latencyPeriod.
func JudgeDisk(before DiskHealth, o IOObservation) DiskHealth {
	h := before
	h.appends.observe(o.Now, o.Appends)
	h.reads.observe(o.Now, o.Reads)
	appends, reads := h.appends.summarize(o.Now), h.reads.summarize(o.Now)
	h.Oldest = max(o.Appends.Oldest, o.Reads.Oldest, o.OldestBackground)
	h.Latency, h.Peak = max(appends.median, reads.median), max(appends.peak, reads.peak, h.Oldest)

	sustained, overdue := max(appends.sustained, reads.sustained), o.overdue(1)
	if sustained < slowLatency(o.Timeout) {
		sustained = 0
	}
	h.Suspect = sustained > 0 || o.overdue(2) > 0
	troubledFor := overdue
	if sustained > 0 {
		troubledFor = max(overdue, (latencyPeriods-1)*latencyPeriod)
	}
	var resignations []Resignation
	for _, p := range o.Peers {
		resignations = append(resignations, p.Resigned)
	}
	h.updateBackOff(o.Now, troubledFor, o.Leads && o.Polled, resignations)

	factor := time.Duration(slowFactor)
	if before.State != DiskHealthy {
		factor /= 2
	}
	slow := sustained > 0 && o.mostPeers(func(p PeerDisk) bool { return !p.Stalled && factor*p.Latency < sustained })
	exceeds := func(latency time.Duration) bool { return !h.BacksOff || latency > h.backOff.tolerated }
	switch {
	case overdue > 0:
		// Without a healthy quorum, deposing the leader would only add an election that slow disks cannot complete.
		othersWork := o.Polled && len(o.Peers) == 0 || o.mostPeers(func(p PeerDisk) bool { return !p.Stalled && slowFactor*p.Peak < overdue })
		if h.State, h.Resigns = DiskStalled, othersWork && exceeds(overdue); before.State != DiskStalled {
			h.stalledAt = o.Now
		}
	case slow && before.State == DiskStalled && before.Resigns && o.Now-h.stalledAt < 2*o.Timeout:
		// A disk whose every operation is overdue stays stalled for long enough to let the others elect a leader.
	case slow:
		h.State, h.Resigns = DiskSlow, exceeds(sustained)
	default:
		h.State, h.Resigns = DiskHealthy, false
	}
	h.settle(o.Now, max(sustained, overdue), h.Resigns && !before.Resigns && o.Leads, h.State == DiskHealthy)
	return h
}

// overdue returns the age of the oldest operation that has exceeded its timeout divided by divisor, or 0.
func (o *IOObservation) overdue(divisor time.Duration) (age time.Duration) {
	for _, op := range [...]struct{ age, timeout time.Duration }{
		{o.Appends.Oldest, o.Timeout}, {o.Reads.Oldest, readTimeout(o.Timeout)}, {o.OldestBackground, backgroundTimeout(o.Timeout)},
	} {
		if op.age > op.timeout/divisor {
			age = max(age, op.age)
		}
	}
	return age
}

// mostPeers reports whether more than half of the peers satisfy is.
func (o *IOObservation) mostPeers(is func(PeerDisk) bool) bool {
	count := 0
	for _, p := range o.Peers {
		if is(p) {
			count++
		}
	}
	return o.Polled && 2*count > len(o.Peers)
}

// latencyHistory has the mean latency of one kind of operation in the latest periods in which any completed, or one
// was in flight throughout.
type latencyHistory struct {
	periods [latencyPeriods]struct{ end, mean time.Duration } // newest first; end is 0 for none
	began   time.Duration                                     // the current period
	before  IOStats                                           // at that time
}

func (l *latencyHistory) observe(now time.Duration, s IOStats) {
	length := now - l.began
	if length < latencyPeriod*9/10 { // a call may be slightly early
		return
	}
	if n := s.Count - l.before.Count; n > 0 {
		l.add(now, (s.Total-l.before.Total)/time.Duration(n))
	} else if length <= s.Oldest && s.Oldest < 2*length { // only once, so that a single stall does not make a disk slow
		l.add(now, s.Oldest)
	}
	l.began, l.before = now, s
}

func (l *latencyHistory) add(end, mean time.Duration) {
	copy(l.periods[1:], l.periods[:])
	l.periods[0].end, l.periods[0].mean = end, mean
}

type latencySummary struct {
	sustained time.Duration // the minimum; 0 unless there are latencyPeriods
	median    time.Duration
	peak      time.Duration // the maximum within peakMaxAge
}

func (l *latencyHistory) summarize(now time.Duration) (s latencySummary) {
	means := make([]time.Duration, 0, latencyPeriods)
	for _, p := range l.periods {
		if p.end == 0 || now-p.end > latencyMaxAge {
			break
		}
		if means = append(means, p.mean); now-p.end <= peakMaxAge {
			s.peak = max(s.peak, p.mean)
		}
	}
	if slices.Sort(means); len(means) > 0 {
		s.median = means[len(means)/2]
	}
	if len(means) == latencyPeriods {
		s.sustained = means[0]
	}
	return s
}
