// Package hotkeys tracks the most used keys, for HOTKEYS, INFO and the console. It has two modes: continuous tracking
// by access frequency (hotkeys-top-k), and tracking by command cost in a session between HOTKEYS START and STOP.
//
//	hotkeys.go   Settings: the configuration that all event loops share
//	counter.go   Counter: the statistics of one event loop, from a sample of its commands
//	summary.go   the keys with the highest sums, in bounded memory
//
// While both modes are off, the overhead is one atomic load per command.
package hotkeys

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
)

// Settings configures tracking. All event loops share one instance.
type Settings struct {
	modes       atomic.Uint32 // the active modes: Used, Charged, both or 0
	usageConfig atomic.Pointer[usageConfig]
	session     atomic.Pointer[Session]
}

// usageConfig holds the values of the hotkeys-* directives.
type usageConfig struct {
	topK       int
	sampleRate float64 // lowest fraction of commands that are sampled
	window     time.Duration
}

// Tracking modes, as bit flags.
const (
	Used    = 1 << iota // by access frequency: hotkeys-top-k
	Charged             // by cost: HOTKEYS START
)

// Session holds the options of HOTKEYS START. It is kept, with its results, until HOTKEYS RESET.
type Session struct {
	CPU, Net bool
	Most     int
	Ratio    int           // one in Ratio commands is sampled
	Slots    []uint16      // ascending; nil means all slots
	Duration time.Duration // 0 means until HOTKEYS STOP
	Begun    time.Time
	// System and User are the CPU seconds that the process had used when the session began.
	System, User float64

	selectedSlots *[front.Slots]bool // nil means all slots
	finalDuration atomic.Int64       // a time.Duration; 0 while the session is running
}

// Configure tracks the topK most used keys per window, sampling at least the fraction sampleRate of all commands. A
// topK of 0 disables this mode.
func (s *Settings) Configure(topK int, sampleRate float64, window time.Duration) {
	var r *usageConfig
	if topK > 0 {
		r = &usageConfig{topK, sampleRate, window}
	}
	s.usageConfig.Store(r)
	s.updateModes()
}

// updateModes recomputes modes. It retries until the value is stable, so that concurrent callers cannot leave a stale
// one.
func (s *Settings) updateModes() {
	for {
		modes := s.activeModes()
		if s.modes.Store(modes); modes == s.activeModes() {
			return
		}
	}
}

func (s *Settings) activeModes() (modes uint32) {
	if s.usageConfig.Load() != nil {
		modes |= Used
	}
	if x := s.session.Load(); x != nil && x.finalDuration.Load() == 0 {
		modes |= Charged
	}
	return modes
}

// Session returns the most recent session, or nil. It ends the session if its duration has elapsed.
func (s *Settings) Session() *Session {
	x := s.session.Load()
	if x != nil && x.Duration > 0 && x.finalDuration.Load() == 0 && time.Since(x.Begun) >= x.Duration {
		s.end(x, x.Duration)
	}
	return x
}

// Start starts a session. It returns false if another one is running.
func (s *Settings) Start(x *Session) bool {
	old := s.Session()
	if old != nil && old.finalDuration.Load() == 0 {
		return false
	}
	if x.Slots != nil {
		x.selectedSlots = new([front.Slots]bool)
		for _, slot := range x.Slots {
			x.selectedSlots[slot] = true
		}
	}
	ok := s.session.CompareAndSwap(old, x)
	s.updateModes()
	return ok
}

// Stop ends the running session. It returns false if there is none.
func (s *Settings) Stop() bool {
	x := s.Session()
	return x != nil && s.end(x, time.Since(x.Begun))
}

func (s *Settings) end(x *Session, elapsed time.Duration) bool {
	defer s.updateModes()
	return x.finalDuration.CompareAndSwap(0, int64(max(elapsed, 1)))
}

// Forget discards a finished session and its results.
func (s *Settings) Forget(x *Session) { s.session.CompareAndSwap(x, nil) }

// Took returns the session's elapsed time, and whether it is still running.
func (x *Session) Took() (d time.Duration, running bool) {
	if d = time.Duration(x.finalDuration.Load()); d > 0 {
		return d, false
	}
	return time.Since(x.Begun), true
}
