package work

import (
	"sync/atomic"
	"time"
)

// Streaming work must keep up with a log, which may take more than its share. Its owner reports when it has a backlog, but cannot
// know the cause. The scheduler therefore adds up its own part: the pauses of the stream's tasks since the backlog began. Waits for
// slow storage are no pauses, so they make nothing urgent.

// A stream with a backlog is Urgent and Critical once its tasks have paused for these times.
const (
	urgentBacklogDelay   = 500 * time.Millisecond
	criticalBacklogDelay = 2 * time.Second
)

// backlog is the state of a stream. The zero value has none.
type backlog struct {
	exists atomic.Bool
	delay  atomic.Int64 // the total of the pauses since it began
}

// SetBacklog reports whether more work is waiting for the stream of a task.
func (t *Task) SetBacklog(exists bool) {
	if b := t.backlog(); b.exists.Swap(exists) != exists {
		b.delay.Store(0)
	}
}

// backlog returns the state that the task shares with all others of its stream.
func (t *Task) backlog() *backlog {
	if t.kind == Upload { // the later stage of Archiving
		return &t.scheduler.backlogs[Archiving]
	}
	return &t.scheduler.backlogs[t.kind]
}

func (b *backlog) notePause(d time.Duration) {
	if b.exists.Load() {
		b.delay.Add(int64(d))
	}
}

func (b *backlog) urgency() Urgency {
	if !b.exists.Load() {
		return Routine
	}
	delay := time.Duration(b.delay.Load())
	return max(Urgent.If(delay >= urgentBacklogDelay), Critical.If(delay >= criticalBacklogDelay))
}
