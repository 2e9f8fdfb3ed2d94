package raftfsm

import (
	"math"
	"sync/atomic"
	"time"
)

// A StarvationMeter measures the time in which the process did not run, and lengthens the election timeout of a node that
// runs unreliably.
//
// A process that is starved of CPU time or suspended has not looked at its sockets and files, so that time is no evidence
// against a peer or a disk. It also suggests that the peers, which often share the machine or its load, are late too.

const (
	// A pause counts from a fortieth of the election timeout on, and lengthens the timeout from an eighth on.
	slackDivisor, pauseDivisor = 40, 8
	// maxExtension and extensionHalfLife are in election timeouts: by default, 4 s and 20 s.
	maxExtension      = 10
	extensionHalfLife = 50
	// The process is starved from when it has lost starvedShare of its recent time, until that share has halved.
	starvedShare  = 0.2
	shareHalfLife = 3 * time.Second
	// Neither interval divides the 100 ms in which the kernel hands out CPU quotas.
	shortInterval, longInterval = 37 * time.Millisecond, 87 * time.Millisecond
	// calmShare is the share of lost time below which longInterval suffices.
	calmShare = 0.001
)

// StarvationMeter is the measurement of one process. One goroutine calls Tick and Stop; the other methods may be called concurrently,
// and take no lock.
type StarvationMeter struct {
	timeout  time.Duration
	now      func() time.Duration
	state    atomic.Pointer[starvationState]
	needless atomic.Bool // NoteNeedlessElection was called since the latest Tick that counted one
}

// starvationState is the result of a Tick.
type starvationState struct {
	at, due    time.Duration // of this Tick, and when the next is late
	paused     time.Duration // in total
	extension  time.Duration
	share      float64
	starved    bool
	needlessAt time.Duration // when a needless election last counted
}

// NewStarvationMeter returns a StarvationMeter for the configured election timeout. now is a monotonic clock. The StarvationMeter sees no pauses before the
// first Tick.
func NewStarvationMeter(timeout time.Duration, now func() time.Duration) *StarvationMeter {
	m := &StarvationMeter{timeout: timeout, now: now}
	m.state.Store(&starvationState{due: math.MaxInt64, needlessAt: -timeout})
	return m
}

// Tick records that the process runs, and that the caller will sleep for the given time before it calls Tick again.
func (m *StarvationMeter) Tick(sleep time.Duration) {
	s, now := *m.state.Load(), m.now()
	pause, elapsed := max(now-s.due, 0), float64(max(now-s.at, 1))
	s.extension = time.Duration(float64(s.extension) * math.Exp2(-elapsed/float64(extensionHalfLife*m.timeout)))
	if pause >= m.timeout/pauseDivisor {
		s.extension += 2 * min(pause, m.timeout) // one long suspension says little about the future
	}
	if now-s.needlessAt >= m.timeout && m.needless.Swap(false) { // those of many shards have one cause
		s.extension, s.needlessAt = s.extension+m.timeout, now
	}
	s.extension = min(s.extension, maxExtension*m.timeout)

	counted := float64(min(pause, m.timeout))
	elapsed = max(elapsed-float64(pause)+counted, 1)
	kept := math.Exp2(-elapsed / float64(shareHalfLife))
	s.share = kept*s.share + (1-kept)*counted/elapsed
	s.starved = s.share >= starvedShare || s.starved && s.share >= starvedShare/2

	s.at, s.due, s.paused = now, now+sleep+m.timeout/slackDivisor, s.paused+pause
	m.state.Store(&s)
}

// Interval returns the sleep for the next Tick. A pause is measured only from the end of that sleep, so it is short after recent
// pauses. Otherwise it is longer, which saves an idle process wake-ups.
func (m *StarvationMeter) Interval() time.Duration {
	if s := m.state.Load(); s.share > calmShare || m.now() > s.due || longInterval > m.timeout/4 {
		return shortInterval
	}
	return longInterval
}

// Stop records that no further Tick is due.
func (m *StarvationMeter) Stop() {
	s := *m.state.Load()
	s.due = math.MaxInt64
	m.state.Store(&s)
}

// Running returns the time of a clock that stands still while the process does not run.
func (m *StarvationMeter) Running() time.Duration {
	s := m.state.Load()
	return min(m.now(), s.due) - s.paused
}

// Paused returns the total time in which the process did not run.
func (m *StarvationMeter) Paused() time.Duration {
	s := m.state.Load()
	return s.paused + max(m.now()-s.due, 0)
}

// Extension returns how much longer than configured the election timeout is now.
func (m *StarvationMeter) Extension() time.Duration { return m.state.Load().extension }

// Starved reports whether the process has recently lost much of its time.
func (m *StarvationMeter) Starved() bool { return m.state.Load().starved }

// NoteNeedlessElection records that an election has deposed a leader that was still running.
func (m *StarvationMeter) NoteNeedlessElection() { m.needless.Store(true) }
