// Package liveness determines whether the other end of a link is running now. Heartbeats take seconds to reveal a frozen
// node, and every element that is popped for its clients in that time is lost.
//
// Any input except a heartbeat is a sign of life. It counts for a few round trips, after which the state is Unknown until a
// probe has been answered. Probes are sent only on demand, so an idle link costs nothing.
package liveness

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/lock"
)

// State is the current knowledge about a peer.
type State uint8

const (
	Responsive State = iota // it has sent something within the last few round trips
	Unknown                 // it has been quiet for longer, and no probe is overdue
	Silent                  // a probe is overdue, or the link has ended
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

// Monitor tracks one peer. Any goroutine may call its methods.
type Monitor struct {
	sendProbe func()
	created   time.Time

	answersProbes atomic.Bool
	heardAt       atomic.Int64 // time since created
	roundTrip     atomic.Int64 // a time.Duration
	silent        atomic.Bool
	probing       atomic.Bool // written under mu

	mu struct {
		lock.Leaf
		probedAt time.Duration
		timeout  *time.Timer
		watchers []func(State)
		closed   bool
	}
}

// NewMonitor returns a Monitor that calls sendProbe, which must not block, to make the peer send something.
func NewMonitor(sendProbe func()) *Monitor {
	return &Monitor{sendProbe: sendProbe, created: time.Now()}
}

func (m *Monitor) now() time.Duration { return time.Since(m.created) }

// Enable declares that the peer answers probes. Releases before 0.10.0 do not, and always count as Responsive.
func (m *Monitor) Enable() { m.answersProbes.Store(true) }

// State returns the peer's state. It takes no lock. A nil Monitor is Responsive.
func (m *Monitor) State() State {
	if m == nil || !m.answersProbes.Load() {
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

func (m *Monitor) afterRoundTrips(minimum time.Duration) time.Duration {
	return max(roundTrips*time.Duration(m.roundTrip.Load()), minimum)
}

// Watch returns the current state. If that is still seen, which must be Unknown or Silent, it sends a probe unless one is
// unanswered, and calls notify once when the state has changed.
func (m *Monitor) Watch(seen State, notify func(State)) State {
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
func (m *Monitor) Await() State {
	if s := m.State(); s != Unknown {
		return s
	}
	outcome := make(chan State, 1)
	if s := m.Watch(Unknown, func(s State) { outcome <- s }); s != Unknown {
		return s
	}
	return <-outcome
}

// NoteInput records a sign of life. The caller must call Notify once it has handled the input, which may reveal that a
// client has left.
func (m *Monitor) NoteInput() { m.heardAt.Store(int64(m.now())) }

// Notify ends an unanswered probe after NoteInput, and calls the watchers.
func (m *Monitor) Notify() {
	if !m.probing.Load() {
		return
	}
	m.mu.Lock()
	var watchers []func(State)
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
func (m *Monitor) recordRoundTrip(sample time.Duration) {
	ceiling := 2*time.Duration(m.roundTrip.Load()) + time.Millisecond
	m.roundTrip.Store(int64(min(sample, ceiling, maxRoundTrip)))
}

func (m *Monitor) expireProbe() {
	m.mu.Lock()
	var watchers []func(State)
	if m.probing.Load() { // otherwise the answer has overtaken the timer
		m.silent.Store(true)
		watchers, m.mu.watchers = m.mu.watchers, nil
	}
	m.mu.Unlock()
	notifyAll(watchers, Silent)
}

// Close makes the peer Silent for good.
func (m *Monitor) Close() {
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

func notifyAll(watchers []func(State), s State) {
	for _, notify := range watchers {
		notify(s)
	}
}
