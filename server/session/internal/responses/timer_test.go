package responses

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/observe/waits"
)

const ms = time.Millisecond

// fixture is an event loop with a manual clock. It is also a client, and its input.
type fixture struct {
	Timer
	shared   Loop
	recorder waits.Recorder

	now, longEntry time.Duration
	inSocket       time.Duration
	clockReads     int
	scheduled      []time.Duration
	name           string
}

func newFixture() *fixture {
	x := &fixture{now: time.Minute}
	x.shared.Init(x, x.recorder.NewMeter())
	x.Init(&x.shared, x, false)
	x.clockReads = 0
	return x
}

func (x *fixture) ReadClock() time.Duration {
	x.clockReads++
	return x.now
}

func (x *fixture) NoteResponses(took time.Duration, count uint64) {
	x.scheduled = append(x.scheduled, slices.Repeat([]time.Duration{took}, int(count))...)
}

func (x *fixture) TurnStart() time.Duration { return x.now }
func (x *fixture) Identify() waits.Client   { return waits.Client{Name: x.name} }

func (x *fixture) InLongEntries(_ waits.Wait, _, _ time.Duration) time.Duration { return x.longEntry }
func (x *fixture) InputDelay() (paused, least, most time.Duration)              { return 0, x.inSocket, x.inSocket }

// start receives and starts one command.
func (x *fixture) start(class waits.Class) {
	x.Open(x)
	x.Add(class, 10)
}

// wantWaited checks the total times of all recorded responses.
func (x *fixture) wantWaited(t *testing.T, want waits.Times) {
	t.Helper()
	for w, seconds := range x.recorder.Stats().Waited {
		if math.Abs(seconds-want[w].Seconds()) > 1e-7 {
			t.Errorf("%v: got %v s, want %v", waits.Wait(w), seconds, want[w])
		}
	}
}

func TestQuickResponsesReadNoClock(t *testing.T) {
	x := newFixture()
	for range 3 {
		x.now += ms
		x.start(waits.Read)
		x.shared.Lap(x.now + time.Microsecond)
		if x.FinishCall(0, time.Microsecond, false, ms) != nil {
			t.Error("a quick response needs a diagnosis")
		}
		x.Suspend(Progress{})
	}
	if x.clockReads != 0 || len(x.scheduled) != 0 {
		t.Errorf("the responses have read the clock %d times, and told the scheduler %v", x.clockReads, x.scheduled)
	}
	x.shared.EndIteration()
	x.shared.EndIteration()
	if sampled := x.shared.Sampled(); sampled != (stats.ResponseTimes{3}) || len(x.scheduled) != 3 {
		t.Errorf("the samples are %v, and the scheduler has %v; want three quick ones", sampled, x.scheduled)
	}
	x.wantWaited(t, waits.Times{waits.Execution: 3 * time.Microsecond})
}

func TestWaitsAreCharged(t *testing.T) {
	x := newFixture()
	x.start(waits.Write)
	x.BeginWait(waits.WriteAdmission, "pause")
	x.Suspend(Progress{Stopped: true})
	x.now += 30 * ms
	x.EndWait(false)
	if got := x.Current().Cause; got != "pause" {
		t.Errorf("the cause is %q, want pause", got)
	}
	x.now += 20 * ms
	x.ChargeWorker(0, 15*ms)
	if x.FinishCall(0, stats.Untimed, false, 50*ms) == nil {
		t.Error("a slow response needs no diagnosis")
	}
	x.Suspend(Progress{})
	x.wantWaited(t, waits.Times{waits.WriteAdmission: 30 * ms, waits.DiskRead: 15 * ms, waits.CPU: 5 * ms})
	if !slices.Equal(x.scheduled, []time.Duration{50 * ms}) {
		t.Errorf("the scheduler has %v, want 50ms", x.scheduled)
	}
}

func TestRequestedWaitsDoNotCount(t *testing.T) {
	x := newFixture()
	x.start(waits.Write)
	x.BeginWait(waits.CPU, "keys")
	x.now += time.Minute
	x.EndWait(true)
	x.Suspend(Progress{})
	x.wantWaited(t, waits.Times{})
	if sampled := x.shared.Sampled(); sampled != (stats.ResponseTimes{}) {
		t.Errorf("the samples are %v, want none", sampled)
	}
}

func TestOverlappingResponsesAreSampledOnce(t *testing.T) {
	x := newFixture()
	for issued := range uint64(2) {
		x.start(waits.Write)
		x.Suspend(Progress{Issued: issued + 1})
		x.now += 10 * ms
	}
	x.ChargeLeader(0, false)
	x.Close(2) // the second one has waited for the first
	x.shared.EndIteration()
	x.wantWaited(t, waits.Times{waits.Leader: 30 * ms})
	if !slices.Equal(x.scheduled, []time.Duration{0}) {
		t.Errorf("the scheduler has %v, want one sample without the leader's time", x.scheduled)
	}
}

func TestBatchIsChargedOnce(t *testing.T) {
	x := newFixture()
	x.start(waits.Write)
	x.Add(waits.Write, 10)
	x.Suspend(Progress{Issued: 2})
	var commit waits.Commit
	commit.Begin(new(waits.Stages), x.now, waits.Quorum)
	x.now += 2 * ms
	commit.End(x.shared.ReadClock())
	x.ChargeBatch(0, 0, &commit)
	x.ChargeBatch(1, 0, &commit)
	x.Close(2)
	x.wantWaited(t, waits.Times{waits.Quorum: 2 * ms})
}

func TestTimeInTheSocketCounts(t *testing.T) {
	x := newFixture()
	x.inSocket, x.longEntry = 100*ms, 80*ms
	x.start(waits.Read)
	x.Suspend(Progress{})
	x.wantWaited(t, waits.Times{waits.OtherCommand: 80 * ms, waits.CPU: 20 * ms})
}

func TestActivityNamesTheBusiestClient(t *testing.T) {
	x, heavy := newFixture(), &fixture{name: "heavy"}
	heavy.Init(&x.shared, heavy, false)
	for _, c := range []*fixture{heavy, heavy, x} {
		c.start(waits.Read)
		c.Suspend(Progress{})
	}
	if got := x.shared.TakeActivity().Classes[waits.Read]; got.Busiest.Name != "heavy" || got.Busiest.Commands != 2 || got.Total.Commands != 3 {
		t.Errorf("the activity is %+v, want 2 of 3 commands from heavy", got)
	}
	heavy.start(waits.Read)
	heavy.Suspend(Progress{})
	if got := x.shared.TakeActivity().Classes[waits.Read]; got.Busiest.Commands != 1 {
		t.Errorf("the next tick's activity is %+v, want one command", got)
	}
}
