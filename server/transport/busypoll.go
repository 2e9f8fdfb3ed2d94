package transport

import "time"

// Waking a thread takes longer than running a command. A loop whose last request arrived soon after its previous turn
// therefore polls its sockets for a moment before it parks. A poll that finds nothing ends the polling until a request
// arrives that quickly again, so a lightly loaded or idle server does not poll.
//
// A polling loop keeps its share of GOMAXPROCS, so it polls only while it is unlikely to delay other goroutines.

// maxPollingSpan is how long after it last parked a loop may poll. Parking lets the scheduler run waiting goroutines.
// It also wakes several of the runtime's threads, which takes about as long as a request, so a span must cover dozens of requests.
const maxPollingSpan = 2 * time.Millisecond

// busyPoller is a poller whose events can arrive while the loop's goroutine runs.
type busyPoller interface {
	// pollUntil collects events until there are some, or until stop returns true.
	pollUntil(stop func() bool)
	// hasEvents reports whether there are events to dispatch.
	hasEvents() bool
}

// busyPolling is a loop's state for busy polling.
type busyPolling struct {
	poller   busyPoller    // nil if the loop never polls
	stop     func() bool   // shouldStopPolling; allocated once
	deadline time.Time     // of the current poll
	lastGap  time.Duration // length of the last wait, or maxPollingSpan if a socket did not end it
	parkedAt time.Time     // when the loop last resumed after parking
	wakeups  uint64        // Server.wakeups at the end of the last wait
}

// busyPoll polls if that is likely to succeed, and reports whether the loop has work. idleSince is the current time.
func (l *Loop) busyPoll(idleSince time.Time) bool {
	s, b := l.server, &l.polling
	// A loop that was woken during this turn may be waiting for this goroutine's thread.
	if b.poller == nil || b.lastGap >= maxPollingSpan || idleSince.Sub(b.parkedAt) > maxPollingSpan || s.wakeups.Load() != b.wakeups {
		return false
	}
	timeout := s.opts.BusyPoll(l)
	if b.lastGap >= timeout {
		return false
	}
	defer s.pollingLoops.Add(-1)
	if s.pollingLoops.Add(1) > (s.busyLoops.Load()+1)/2 {
		return false
	}
	b.deadline = idleSince.Add(timeout)
	b.poller.pollUntil(b.stop)
	return b.poller.hasEvents() || l.hasPosted()
}

func (l *Loop) shouldStopPolling() bool { return l.hasPosted() || time.Since(l.polling.deadline) >= 0 }

// recordWait records a wait that began at idleSince and has just ended.
func (l *Loop) recordWait(idleSince time.Time, parked bool) {
	b := &l.polling
	if b.poller == nil {
		return
	}
	b.lastGap, b.wakeups = maxPollingSpan, l.server.wakeups.Load()
	if b.poller.hasEvents() {
		b.lastGap = l.now.Sub(idleSince)
	}
	if parked {
		b.parkedAt = l.now
	}
}
