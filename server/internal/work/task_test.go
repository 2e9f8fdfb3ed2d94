package work

import (
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type fakeNode struct {
	start      time.Time
	writesWait bool
}

func (n *fakeNode) Uptime() time.Duration      { return time.Since(n.start) }
func (n *fakeNode) IsMoving() bool             { return false }
func (n *fakeNode) WritesAwaitUpkeep() bool    { return n.writesWait }
func (n *fakeNode) OperatorAwaitsUpkeep() bool { return false }

// simulate runs a test on two CPUs in simulated time, where a sleep stands for work.
func simulate(t *testing.T, test func(*testing.T, *Scheduler, *fakeNode)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{start: time.Now()}
		test(t, NewScheduler(n), n)
	})
}

// runTasks runs tasks of a kind for a second, and calls client once per millisecond. It returns the CPUs that they have used.
func runTasks(s *Scheduler, k Kind, count int, u Urgency, client func()) float64 {
	before, end := s.Stats(k).CPU, time.Now().Add(time.Second)
	var tasks sync.WaitGroup
	for range count {
		tasks.Go(func() {
			for task := s.NewTask(k, func() Urgency { return u }); time.Now().Before(end); task.Step() {
				time.Sleep(maxStep / 2)
			}
		})
	}
	for ; time.Now().Before(end); time.Sleep(time.Millisecond) {
		client()
	}
	tasks.Wait()
	return (s.Stats(k).CPU - before).Seconds()
}

func TestEveryKindBesideClients(t *testing.T) {
	names := map[string]bool{"": true}
	for k, p := range policies {
		if names[p.name] {
			t.Errorf("kind %d has no name of its own: %q", k, p.name)
		}
		names[p.name] = true
		for _, c := range []struct {
			name               string
			responses, entries int // per millisecond
			urgency            Urgency
			writesWait, rests  bool
		}{
			{name: "idle"},
			{name: "leader", responses: 6, entries: 1, rests: true},
			{name: "follower", entries: 1, rests: true},
			{name: "urgent", responses: 6, urgency: Urgent},
			{name: "writes wait", responses: 6, writesWait: true, rests: p.priority != upkeep || Kind(k) == HotKeys},
		} {
			simulate(t, func(t *testing.T, s *Scheduler, n *fakeNode) {
				n.writesWait = c.writesWait
				used := runTasks(s, Kind(k), 2, c.urgency, func() {
					for loop := range c.responses {
						s.NoteResponses(loop, time.Millisecond, 1)
					}
					for range c.entries {
						s.NoteEntry()
					}
				})
				low, high := 1.9, 2.1
				if c.rests {
					low, high = 2*min(cpuFloors[p.priority], minUpkeepShare), 1.2
				}
				if rest := s.Stats(Kind(k)).Rest; used < low || used > high || (rest > 0) != c.rests {
					t.Errorf("%s, %s: used %.2f CPUs and rested for %v, want %.2f to %.2f CPUs", p.name, c.name, used, rest, low, high)
				}
				if got := s.TakeActive().Names(); !slices.Equal(got, []string{p.name}) || s.TakeActive() != 0 {
					t.Errorf("%s, %s: the active kinds are %q, or stay active", p.name, c.name, got)
				}
			})
		}
	}
}

func TestTasksSleepOnlyForTheirOwnHarm(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		task := s.NewTask(Backup, nil)
		var lastSleep time.Time
		for _, phase := range []struct {
			name          string
			latency, harm time.Duration // of the responses; harm is added unless the task has just slept
			wantThrottled bool
		}{
			{"no clients", 0, 0, false},
			{"delayed clients", time.Millisecond, 20 * time.Millisecond, true},
			{"the clients have left", 0, 0, false},
			{"slow syncs", 30 * time.Millisecond, 0, false},
		} {
			for step, end := 0, time.Now().Add(4*time.Second); time.Now().Before(end); step++ {
				if phase.latency > 0 && step%25 == 0 {
					took := phase.latency
					if time.Since(lastSleep) > 2*time.Millisecond {
						took += phase.harm
					}
					s.NoteResponses(17, took, 1)
				}
				time.Sleep(minWorkSlice)
				before := time.Now()
				task.Step()
				if time.Since(before) > 0 {
					lastSleep = time.Now()
				}
			}
			if throttled := time.Since(lastSleep) < time.Second; throttled != phase.wantThrottled {
				t.Errorf("%s: throttled is %t, want %t", phase.name, throttled, phase.wantThrottled)
			}
		}
	})
}

func TestReadsLeaveHalfOfTheCPUsOrOfTheQuota(t *testing.T) {
	for quota, want := range map[float64]float64{0: 1, 1: 0.5} {
		simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
			s.machine.Store(&machine{quota: quota})
			client := func() { s.NoteResponses(0, 0, 1) }
			runTasks(s, LongRead, 1, Routine, client)
			if used := runTasks(s, LongRead, 10, Routine, client); used < 0.9*want || used > 1.1*want {
				t.Errorf("with a quota of %v, ten reads used %.2f CPUs, want %v", quota, used, want)
			}
		})
	}
}

func TestConcurrentReadsDivideOneSlice(t *testing.T) {
	s := NewScheduler(&fakeNode{})
	task := s.NewTask(LongRead, nil)
	task.overrun.Store(int64(time.Second))
	for others, want := range map[int64]time.Duration{0: maxWorkSlice, 9: maxWorkSlice / 10, 63: minWorkSlice} {
		s.kinds[LongRead].paused.Store(others)
		if got := task.slice(idleShare(), Critical); got != want {
			t.Errorf("beside %d other reads: got a slice of %v, want %v", others, got, want)
		}
	}
}

func TestWaitsAreNotCharged(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		var used time.Duration
		thread := 1
		s.machine.Store(&machine{threadTime: func() (int, time.Duration) { return thread, used }})
		read, backup := s.NewTask(LongRead, nil), s.NewTask(Backup, nil)
		for i := range 101 {
			time.Sleep(5 * time.Millisecond)
			used += 10 * time.Microsecond
			thread = 1 + i/3
			read.NoteWait(5 * time.Millisecond)
			read.Step()
			backup.StepBytes(2)
		}
		if read.HasPaused() {
			t.Error("a read that only waits for the disk has been scheduled")
		}
		if got, want := s.Stats(Backup), (Stats{CPU: maxStep + time.Millisecond, Bytes: 202, Slices: 101}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestNetYielderReturns(t *testing.T) {
	y := newNetYielder()
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for range 500 {
				y.yield()
			}
		})
	}
	workers.Wait()
	if err := y.reader.SetReadDeadline(time.Now().Add(time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if n, _ := y.reader.Read(make([]byte, 8)); n != 0 {
		t.Errorf("%d bytes are left in the pipe, which would fill up", n)
	}
	if err := y.close(); err != nil {
		t.Fatal(err)
	}
	y.yield() // a task may outlive the node's files
}

func TestTasksYieldTheCPUOnlyBesideClients(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		yields := 0
		s.machine.Store(&machine{yieldThread: func() { yields++ }})
		runTasks(s, Checkpoint, 1, Urgent, func() {})
		idle := yields
		runTasks(s, Checkpoint, 1, Urgent, s.NoteEntry)
		if idle != 0 || yields < 1000 {
			t.Errorf("got %d yields without clients and %d beside them, want none and one per millisecond", idle, yields)
		}
	})
}

func TestTasksYieldLittleToBusyProcesses(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		s.machine.Store(&machine{yieldThread: func() { time.Sleep(2 * slowYield) }})
		if used := runTasks(s, Checkpoint, 1, Urgent, s.NoteEntry); used < 0.85 {
			t.Errorf("the task has used %.2f CPUs, want at least 0.85", used)
		}
	})
}

func TestMigrationDoesNotRestForItsWaits(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		const steps, commitTime = 20, 30 * time.Millisecond
		task := s.NewTask(Migration, nil)
		for range steps {
			for range 1000 {
				s.NoteEntry()
			}
			time.Sleep(commitTime)
			task.Step()
		}
		if rest := s.Stats(Migration).Rest; rest > steps*maxCPUSleep {
			t.Errorf("the task has rested for %v, want at most %v", rest, steps*maxCPUSleep)
		}
	})
}

func TestScrubIsChargedForItsReads(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		const readSize = 1 << 20
		task := s.NewTask(Scrub, nil)
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); task.StepBytes(readSize) {
			for range 100 {
				s.NoteEntry()
			}
			time.Sleep(minWorkSlice)
		}
		// Its time alone would allow thousands of reads per second.
		if reads := s.Stats(Scrub).Bytes / readSize / 10; reads < 20 || reads > 250 {
			t.Errorf("the task has read %d MB per second, want 20 to 250", reads)
		}
	})
}
