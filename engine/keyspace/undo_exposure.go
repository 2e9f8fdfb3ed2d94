package keyspace

import "sync/atomic"

// An undo releases the lock while it waits for a checkpoint, which exposes the writes of the stopped script. Detached reads,
// Each and Holdings wait for the end of that. Any other read for a client checks IsExposed under the lock, or calls AwaitUndo first
// and discards what it has seen if Exposures has changed since.

// exposure tracks those periods.
type exposure struct {
	ended atomic.Pointer[chan struct{}] // set during one, and closed at its end
	count atomic.Uint64
}

// Expose begins a period in which the lock does not hide the writes of a stopped script. The caller holds the lock, also when it
// calls end.
func (ks *Keyspace) Expose() (end func()) {
	ended := make(chan struct{})
	ks.exposure.ended.Store(&ended)
	ks.exposure.count.Add(1)
	return func() {
		ks.exposure.ended.Store(nil)
		close(ended)
	}
}

// IsExposed reports whether such a period is in progress.
func (ks *Keyspace) IsExposed() bool { return ks.exposure.ended.Load() != nil }

// Exposures returns the number of those periods that have begun.
func (ks *Keyspace) Exposures() uint64 { return ks.exposure.count.Load() }

// AwaitUndo returns once the state has no writes of a stopped script that a reader could see. That holds for as long as Exposures
// equals the result. The undo is waiting for a commit, so a goroutine for which Checkpoint.Commit waits must not call it.
func (ks *Keyspace) AwaitUndo() (exposures uint64) {
	exposures, _ = ks.AwaitUndoWith(nil) // a nil Waiter never gives up
	return exposures
}

// AwaitUndoWith is AwaitUndo for a caller that may give up.
func (ks *Keyspace) AwaitUndoWith(wait Waiter) (exposures uint64, err error) {
	exposures = ks.Exposures()
	switch ended := ks.exposure.ended.Load(); {
	case ended == nil:
	case wait == nil:
		<-*ended
	default:
		err = wait(*ended)
	}
	return exposures, err
}

// lockUnexposed takes the exclusive lock between log entries, outside such a period.
func (ks *Keyspace) lockUnexposed() {
	for {
		ks.AwaitUndo()
		ks.mu.Lock()
		if !ks.IsExposed() {
			return
		}
		ks.mu.Unlock()
	}
}
