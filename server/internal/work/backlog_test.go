package work

import (
	"testing"
	"time"
)

// runStream lets a stream follow a log for ten seconds, beside clients and within a quota of 0.3 CPUs. Each piece of the log takes
// cost to process, and then storage to store. It returns the longest lag, and the number of urgent slices.
func runStream(s *Scheduler, k Kind, interval, cost, storage time.Duration) (maxLag time.Duration, urgent uint64) {
	s.machine.Store(&machine{quota: 0.3})
	owner, task := s.NewTask(map[Kind]Kind{Upload: Archiving, Archiving: Archiving, StandbyReplay: StandbyReplay}[k], nil), s.NewTask(k, nil)
	for next, end := time.Now(), time.Now().Add(10*time.Second); time.Now().Before(end); next = next.Add(interval) {
		time.Sleep(time.Until(next))
		maxLag = max(maxLag, time.Since(next))
		owner.SetBacklog(time.Since(next) > interval)
		for range 20 {
			s.NoteResponses(0, time.Millisecond, 1)
			s.NoteEntry()
		}
		time.Sleep(cost)
		task.Step()
		time.Sleep(storage)
		task.NoteWait(storage)
	}
	return maxLag, s.Stats(k).UrgentSlices
}

func TestStreamsKeepUpBeyondTheirShare(t *testing.T) {
	for _, k := range []Kind{Archiving, Upload, StandbyReplay} {
		simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
			if lag, _ := runStream(s, k, 2*time.Millisecond, time.Millisecond, 0); lag > 2*urgentBacklogDelay {
				t.Errorf("%s lags by %v, want at most %v", k, lag, 2*urgentBacklogDelay)
			}
			if s.Stats(k).Rest == 0 {
				t.Errorf("%s has never rested, want it to hurry only while it lags", k)
			}
		})
	}
}

func TestSlowStorageMakesNoStreamUrgent(t *testing.T) {
	simulate(t, func(t *testing.T, s *Scheduler, _ *fakeNode) {
		if lag, urgent := runStream(s, Upload, 10*time.Millisecond, maxStep/2, 40*time.Millisecond); lag < 5*time.Second || urgent > 0 {
			t.Errorf("got a lag of %v and %d urgent slices, want a long lag and none", lag, urgent)
		}
	})
}
