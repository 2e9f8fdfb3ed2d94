package replica

import (
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/search/budget"
)

// idleTimers has a timer for each temporary index. Only the leader sees searches, so the timers are no part of the shard's state, and
// restart with each term.
type idleTimers struct {
	mu     lock.Leaf
	term   uint64
	byName map[string]idleTimer
}

type idleTimer struct {
	lifetime time.Duration
	lastUse  time.Time
}

// setLifetimes starts the timers of new indexes, and removes those of the indexes that are not listed.
func (t *idleTimers) setLifetimes(lifetimes map[string]time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	timers := make(map[string]idleTimer, len(lifetimes))
	for name, lifetime := range lifetimes {
		timer, exists := t.byName[name]
		if !exists || timer.lifetime != lifetime {
			timer = idleTimer{lifetime, time.Now()}
		}
		timers[name] = timer
	}
	t.byName = timers
}

// NoteUse restarts the timer of an index, if it is temporary. The indexer does so for each document that it adds or updates.
func (r *Replica) NoteUse(name string) {
	t := &r.queue.timers
	t.mu.Lock()
	defer t.mu.Unlock()
	if timer, exists := t.byName[name]; exists {
		t.byName[name] = idleTimer{timer.lifetime, time.Now()}
	}
}

// IsTemporary reports whether the named index is temporary.
func (r *Replica) IsTemporary(name string) bool {
	t := &r.queue.timers
	t.mu.Lock()
	defer t.mu.Unlock()
	_, exists := t.byName[name]
	return exists
}

// TimesLeft returns for how much longer each temporary index may stay unused. A time of 0 or less means that it is idle. term is the one
// in which this replica leads, or 0 if the indexes may be in use elsewhere.
func (r *Replica) TimesLeft(term uint64) map[string]time.Duration {
	t := &r.queue.timers
	t.mu.Lock()
	defer t.mu.Unlock()
	restarts := term == 0 || term != t.term
	t.term = term
	if len(t.byName) == 0 {
		return nil
	}
	now, times := time.Now(), make(map[string]time.Duration, len(t.byName))
	for name, timer := range t.byName {
		if restarts {
			timer.lastUse = now
			t.byName[name] = timer
		}
		times[name] = timer.lifetime - now.Sub(timer.lastUse)
	}
	return times
}

// AwaitUses waits until the timer of an index reflects all writes so far.
func (r *Replica) AwaitUses(name string, b *budget.Budget) error {
	v, _, err := r.awaitView(name, built, b)
	if err == nil {
		v.Release()
	}
	return err
}
