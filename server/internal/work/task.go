package work

import (
	"io"
	"sync/atomic"
	"time"
)

// Task is one activity. It holds no resources, so it needs no end. Several goroutines may share one, which makes its CPU time
// less accurate.
type Task struct {
	scheduler *Scheduler
	kind      Kind
	urgency   func() Urgency // or nil

	sliceStart atomic.Int64 // uptime
	overrun    atomic.Int64 // how much longer than intended the last pause took
	hasPaused  atomic.Bool
	sliceBytes atomic.Int64

	thread     atomic.Int64 // on which the slice began, or 0
	threadTime atomic.Int64 // that thread's CPU time then
	lastCost   atomic.Int64 // of the last slice that stayed on its thread
}

// NewTask returns a task whose first slice begins now. urgency, which may be nil, is called often, and must take no locks.
func (s *Scheduler) NewTask(kind Kind, urgency func() Urgency) *Task {
	t := &Task{scheduler: s, kind: kind, urgency: urgency}
	t.sliceStart.Store(int64(s.node.Uptime()))
	t.lastCost.Store(int64(maxStep))
	return t
}

// Step yields or sleeps if the task's slice has ended.
func (t *Task) Step() { t.StepWith(0, Routine) }

// StepBytes is Step for a task that has read or written n bytes.
func (t *Task) StepBytes(n int) { t.StepWith(n, Routine) }

// StepWith is StepBytes with a lower bound for the urgency.
func (t *Task) StepWith(bytes int, u Urgency) {
	s, p := t.scheduler, &policies[t.kind]
	if bytes != 0 {
		s.kinds[t.kind].bytes.Add(int64(bytes))
		t.sliceBytes.Add(int64(bytes))
	}
	now := s.node.Uptime()
	elapsed := now - time.Duration(t.sliceStart.Load())
	if elapsed < minWorkSlice || elapsed < p.grace && !t.HasPaused() {
		return
	}
	s.noteAwaited(p.priority, now)
	share := s.share(now)
	u = max(u, t.currentUrgency())
	slice := t.slice(share, u)
	if elapsed < slice {
		return
	}
	cost := t.measure(elapsed, slice)
	t.count(cost, u)
	diskCost := p.diskByteCost * time.Duration(t.sliceBytes.Swap(0))
	var sleep time.Duration
	if u == Routine && !share.unlimited() {
		sleep = s.charge(share, p.priority, now, cost+p.remoteFactor*cost+diskCost)
	}
	if sleep == 0 && !share.idle {
		s.YieldCPU()
	}
	s.pause(t.kind, sleep)
	t.beginSlice(now + sleep)
	t.backlog().notePause(time.Duration(t.sliceStart.Load()) - now)
}

func (t *Task) currentUrgency() Urgency {
	u := Urgent.If(policies[t.kind].unblocksWrites && t.scheduler.node.WritesAwaitUpkeep())
	u = max(u, t.backlog().urgency())
	if t.urgency != nil {
		u = max(u, t.urgency())
	}
	return u
}

// slice returns how long the task works between two pauses.
func (t *Task) slice(share cpuShare, u Urgency) time.Duration {
	overrun := time.Duration(t.overrun.Load())
	if policies[t.kind].priority != reading {
		return share.slice(overrun, u)
	}
	// Clients can start dozens of reads, which prolong each other's pauses. So they divide one slice among them.
	readers := 1 + time.Duration(t.scheduler.kinds[t.kind].paused.Load())
	return max(share.slice(overrun, max(u, Urgent))/readers, minWorkSlice)
}

// measure estimates the CPU time of a slice that has taken elapsed, which includes the task's waits. Go has no clock per goroutine,
// and a thread's clock includes the goroutines that it has run during those waits, so the result is bounded by the intended slice.
func (t *Task) measure(elapsed, intended time.Duration) time.Duration {
	if read := t.scheduler.machine.Load().threadTime; read != nil {
		thread, used := read()
		if thread != 0 && int64(thread) == t.thread.Load() {
			used -= time.Duration(t.threadTime.Load())
			t.lastCost.Store(int64(min(max(used, 0), intended+maxStep)))
		}
	}
	return min(elapsed, time.Duration(t.lastCost.Load()))
}

// count adds a slice to the statistics.
func (t *Task) count(cost time.Duration, u Urgency) {
	s := t.scheduler
	s.kinds[t.kind].cpu.Add(int64(cost))
	if u > Routine {
		s.kinds[t.kind].urgentSlices.Add(1)
	}
	if policies[t.kind].priority == upkeep {
		s.upkeep.Add(int64(cost))
	}
}

// beginSlice is called after a pause that should have ended at the uptime due.
func (t *Task) beginSlice(due time.Duration) {
	if read := t.scheduler.machine.Load().threadTime; read != nil {
		thread, used := read()
		t.thread.Store(int64(thread))
		t.threadTime.Store(int64(used))
	}
	now := t.scheduler.node.Uptime()
	t.overrun.Store(int64(now - due))
	t.sliceStart.Store(int64(now))
	t.hasPaused.Store(true)
}

// HasPaused reports whether the task has run long enough to be scheduled.
func (t *Task) HasPaused() bool { return t.hasPaused.Load() }

// NoteWait excludes a wait from the current slice.
func (t *Task) NoteWait(d time.Duration) {
	t.sliceStart.Store(min(t.sliceStart.Load()+int64(d), int64(t.scheduler.node.Uptime())))
}

// Admit waits until the share allows work of the given cost, which other goroutines will do for the task.
func (t *Task) Admit(cost time.Duration) {
	s := t.scheduler
	t.count(cost, Routine)
	now := s.node.Uptime()
	if share := s.share(now); !share.unlimited() {
		s.pause(t.kind, s.charge(share, policies[t.kind].priority, now, cost))
	}
}

// EndRound replaces Step for work that measures its own cost, and that nothing waits for. It returns the kind's rest, for which
// the caller must sleep.
func (t *Task) EndRound(cost time.Duration, bytes int) time.Duration {
	c, rest := &t.scheduler.kinds[t.kind], t.kind.RestAfter(cost)
	t.count(cost, Routine)
	c.bytes.Add(int64(bytes))
	c.rest.Add(int64(rest))
	return rest
}

// Writer returns a writer that takes a step after each write to w. Its Step method serves encoders that work long between writes.
func (t *Task) Writer(w io.Writer) io.Writer { return steppingWriter{w, t} }

type steppingWriter struct {
	to   io.Writer
	task *Task
}

func (w steppingWriter) Step() { w.task.Step() }

func (w steppingWriter) Write(b []byte) (int, error) {
	n, err := w.to.Write(b)
	w.task.StepBytes(n)
	return n, err
}
