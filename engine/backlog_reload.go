package engine

import "fmt"

// reloadFromLog empties a backlog whose file has failed with cause. It returns to the last checkpoint, and applies all entries since
// then in log order. Other operations wait until it has finished.
func (b *backlog) reloadFromLog(cause error) error {
	ks := b.engine.keys
	ks.Lock()
	defer ks.Unlock()
	for c := ks.CheckpointInProgress(); c != nil && b.spill != nil; c = ks.CheckpointInProgress() { // it began before the backlog
		ks.Unlock()
		c.Cancel() // see returnToCheckpoint
		<-c.Done()
		ks.Lock()
	}
	if b.spill == nil || b.err != nil { // another caller was first
		return b.err
	}
	optionsOf(b.engine).Logger.Warn("cannot read a temporary file, so the replay of the log starts again", "error", cause)
	if err := b.reapplyAllLocked(); err != nil {
		b.err = fmt.Errorf("read the temporary file of the log's backlog: %w; replay the log again: %w", cause, err)
		b.engine.broken.Store(true)
		return b.err
	}
	b.left, b.spillFailed = 0, true
	b.releaseIfEmptyLocked()
	return nil
}

// reapplyAllLocked rebuilds the state at the applied index from the store and the log.
func (b *backlog) reapplyAllLocked() error {
	e := b.engine
	history := e.history()
	if history == nil {
		return errNoHistory
	}
	from, _, _, _, _ := e.Durable()
	// Apply may be preparing an entry, for which it uses the buffers of e without the lock.
	replayer := &Engine{options: e.options, store: e.store, fatal: e.fatal, runner: runner{keys: e.keys, done: e.done}}
	replayer.hints.restartAt(from)
	e.saved.store(e.done.load())
	return e.keys.ReloadLocked(func() error { return history(from, e.applied.Load(), replayer.reapply) })
}
