package mux

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
)

// A LivenessMonitor determines whether the other end of a link is running now. Heartbeats take seconds to reveal a frozen
// node, and every element that is popped for its clients in that time is lost.
//
// Any input except a heartbeat is a sign of life. It counts for a few round trips, after which the state is Unknown until a
// probe has been answered. Probes are sent only on demand, so an idle link costs nothing.

// Liveness is the current knowledge about a peer.
type Liveness uint8

const (
	Responsive Liveness = iota // it has sent something within the last few round trips
	Unknown                    // it has been quiet for longer, and no probe is overdue
	Silent                     // a probe is overdue, or the link has ended
)

const (
	// A sign of life is valid for roundTrips round trips, but at least for minValidity. A probe is overdue after as many,
	// but at least after minProbeTimeout.
	roundTrips      = 4
	minValidity     = 10 * time.Millisecond
	minProbeTimeout = 100 * time.Millisecond
	// maxRoundTrip limits the estimate.
	maxRoundTrip = 250 * time.Millisecond
)

// LivenessMonitor tracks one peer. Any goroutine may call its methods.
type LivenessMonitor struct {
	sendProbe func()
	created   time.Time

	heardAt   atomic.Int64 // time since created
	roundTrip atomic.Int64 // a time.Duration
	silent    atomic.Bool
	probing   atomic.Bool // written under mu

	mu struct {
		lock.Leaf
		probedAt time.Duration
		timeout  *time.Timer
		watchers []func(Liveness)
		closed   bool
	}
}

// NewLivenessMonitor returns a LivenessMonitor that calls sendProbe, which must not block, to make the peer send something.
func NewLivenessMonitor(sendProbe func()) *LivenessMonitor {
	return &LivenessMonitor{sendProbe: sendProbe, created: time.Now()}
}

func (m *LivenessMonitor) now() time.Duration { return time.Since(m.created) }

// Liveness returns the peer's state. It takes no lock. A nil LivenessMonitor is Responsive.
func (m *LivenessMonitor) State() Liveness {
	if m == nil {
		return Responsive
	}
	if m.silent.Load() {
		return Silent
	}
	quiet := m.now() - time.Duration(m.heardAt.Load())
	if quiet > m.afterRoundTrips(minValidity) {
		return Unknown
	}
	return Responsive
}

func (m *LivenessMonitor) afterRoundTrips(minimum time.Duration) time.Duration {
	return max(roundTrips*time.Duration(m.roundTrip.Load()), minimum)
}

// Watch returns the current state. If that is still seen, which must be Unknown or Silent, it sends a probe unless one is
// unanswered, and calls notify once when the state has changed.
func (m *LivenessMonitor) Watch(seen Liveness, notify func(Liveness)) Liveness {
	m.mu.Lock()
	state := m.State()
	watching := state == seen && !m.mu.closed
	probe := watching && !m.probing.Load()
	if watching {
		m.mu.watchers = append(m.mu.watchers, notify)
	}
	if probe {
		m.probing.Store(true)
		m.mu.probedAt = m.now()
		m.mu.timeout = time.AfterFunc(m.afterRoundTrips(minProbeTimeout), m.expireProbe)
	}
	m.mu.Unlock()
	if probe {
		m.sendProbe()
	}
	return state
}

// Await returns Responsive or Silent. If the state is Unknown, it waits for the outcome of a probe.
func (m *LivenessMonitor) Await() Liveness {
	if s := m.State(); s != Unknown {
		return s
	}
	outcome := make(chan Liveness, 1)
	if s := m.Watch(Unknown, func(s Liveness) { outcome <- s }); s != Unknown {
		return s
	}
	return <-outcome
}

// NoteInput records a sign of life. The caller must call Notify once it has handled the input, which may reveal that a
// client has left.
func (m *LivenessMonitor) NoteInput() { m.heardAt.Store(int64(m.now())) }

// Notify ends an unanswered probe after NoteInput, and calls the watchers.
func (m *LivenessMonitor) Notify() {
	if !m.probing.Load() {
		return
	}
	m.mu.Lock()
	var watchers []func(Liveness)
	if m.probing.Swap(false) {
		m.mu.timeout.Stop()
		m.recordRoundTrip(m.now() - m.mu.probedAt)
		m.silent.Store(false)
		watchers, m.mu.watchers = m.mu.watchers, nil
	}
	m.mu.Unlock()
	notifyAll(watchers, Responsive)
}

// recordRoundTrip updates the estimate. It rises slowly, because a long sample may come from a pause of either process.
func (m *LivenessMonitor) recordRoundTrip(sample time.Duration) {
	ceiling := 2*time.Duration(m.roundTrip.Load()) + time.Millisecond
	m.roundTrip.Store(int64(min(sample, ceiling, maxRoundTrip)))
}

func (m *LivenessMonitor) expireProbe() {
	m.mu.Lock()
	var watchers []func(Liveness)
	if m.probing.Load() { // otherwise the answer has overtaken the timer
		m.silent.Store(true)
		watchers, m.mu.watchers = m.mu.watchers, nil
	}
	m.mu.Unlock()
	notifyAll(watchers, Silent)
}

// Close makes the peer Silent for good.
func (m *LivenessMonitor) Close() {
	m.mu.Lock()
	m.mu.closed = true
	m.silent.Store(true)
	if m.probing.Swap(false) {
		m.mu.timeout.Stop()
	}
	watchers := m.mu.watchers
	m.mu.watchers = nil
	m.mu.Unlock()
	notifyAll(watchers, Silent)
}

func notifyAll(watchers []func(Liveness), s Liveness) {
	for _, notify := range watchers {
		notify(s)
	}
}
