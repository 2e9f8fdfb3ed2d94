package node

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/lock"
)

// Modes of CLIENT PAUSE. A higher mode includes the lower ones.
const (
	pausedNothing int32 = iota
	PausedWrites        // also suspends active expiry and eviction
	PausedAll
)

// pause is the state of CLIENT PAUSE. Paused commands stay queued in their sessions.
type pause struct {
	mode atomic.Int32 // read for every command

	mu struct {
		lock.Leaf
		until time.Time
		timer *time.Timer
	}
}

// Holds reports whether the command is paused.
func (p *pause) Holds(desc *command.Command) bool {
	switch p.mode.Load() {
	case pausedNothing:
		return false
	case PausedWrites:
		return desc.Flags&(command.Write|command.MayReplicate) != 0
	}
	return true
}

// isActive reports whether writes are paused.
func (p *pause) isActive() bool { return p.mode.Load() != pausedNothing }

// HoldsAll reports whether read-only commands are paused too.
func (p *pause) HoldsAll() bool { return p.mode.Load() == PausedAll }

// Extend pauses commands in the given mode for length, and then calls ended. If a pause is already active, the higher
// mode and the later deadline apply.
func (p *pause) Extend(mode int32, length time.Duration, ended func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.mode.Load() == pausedNothing {
		p.mu.until = now
	}
	p.mode.Store(max(p.mode.Load(), mode))
	if until := now.Add(length); until.After(p.mu.until) {
		p.mu.until = until
	}
	if p.mu.timer != nil {
		p.mu.timer.Stop()
	}
	p.mu.timer = time.AfterFunc(p.mu.until.Sub(now), func() {
		if p.endIfExpired() {
			ended() // if another pause has started by now, the commands keep waiting
		}
	})
}

// endIfExpired ends the pause and returns true, unless it was extended while its timer fired.
func (p *pause) endIfExpired() (ended bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.mu.until) {
		return false
	}
	p.mode.Store(pausedNothing)
	return true
}

// End ends the pause. The caller then wakes the waiting sessions.
func (p *pause) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mode.Store(pausedNothing)
	if p.mu.timer != nil {
		p.mu.timer.Stop()
	}
}
