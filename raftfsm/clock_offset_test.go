package raftfsm

import (
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
)

// clockReplica is a replica's clock with a fake machine and state machine.
type clockReplica struct {
	*slewedClock
	at              time.Time // monotonic
	step, suspended time.Duration
	steady, offset  int64 // applied
	confirmed       bool
	standby         bool
}

func (*clockReplica) Setbacks() []time.Duration { return nil }

func (r *clockReplica) Offset() int64            { return r.offset }
func (r *clockReplica) Enabled() bool            { return true }
func (r *clockReplica) IsStandby() bool          { return r.standby }
func (r *clockReplica) Confirmed(time.Time) bool { return r.confirmed }

var clockTestStart = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// openClockReplica opens a replica some time after clockTestStart, with a wall clock that is ahead by step.
func openClockReplica(after, step time.Duration, tail *logTail) *clockReplica {
	r := &clockReplica{at: clockTestStart.Add(after), step: step}
	node := new(NodeClock)
	node.CountSuspensions(func() time.Duration { return r.suspended })
	r.slewedClock = newSlewedClock(func() time.Time { return r.at }, func(time.Time) time.Duration { return r.step + r.suspended }, node)
	r.applied = func() int64 { return r.steady }
	r.useOffsets(r, tail)
	return r
}

func (r *clockReplica) propose() engine.Header { return r.stamp(r.read(), func() bool { return true }) }
func (r *clockReplica) apply(h engine.Header)  { r.steady, r.offset = h.Clock-h.Offset, h.Offset }

func (r *clockReplica) wantSteady(t *testing.T, what string, want time.Duration) {
	t.Helper()
	for range 2 {
		if got := time.UnixMilli(r.millis()).Sub(clockTestStart); got != want {
			t.Errorf("%s, offset %d ms: the steady time has advanced by %v, want %v", what, r.offset, got, want)
		}
		r.tick()
	}
}

func TestCorrectionKeepsTheSteadyTime(t *testing.T) {
	for _, step := range []time.Duration{5 * time.Second, -2 * time.Hour, 1000 * time.Hour, -1000 * time.Hour} {
		leader, follower := openClockReplica(0, 0, nil), openClockReplica(0, 0, nil)
		leader.step = step
		if h := leader.propose(); h.Correction != 0 {
			t.Errorf("got %+v without a majority", h)
		}
		leader.confirmed = true
		h := leader.propose()
		if h.Correction != step.Milliseconds() {
			t.Fatalf("got %+v after a step of %v", h, step)
		}
		leader.apply(h)
		leader.wantSteady(t, "the leader", 0)
		follower.apply(h)
		follower.wantSteady(t, "a follower before its own step", 0)
		follower.step, follower.confirmed = step, true
		follower.wantSteady(t, "a follower after its own step", 0)

		standby := openClockReplica(0, 0, nil)
		standby.standby, standby.confirmed = true, true
		standby.apply(h)
		standby.wantSteady(t, "a standby whose own clock has not stepped", 0)

		tail := &logTail{h, func() bool { return false }}
		openClockReplica(time.Minute, step, tail).wantSteady(t, "during a replay", time.Minute)
		late := openClockReplica(time.Minute, step, nil)
		late.apply(h)
		late.tick()
		late.confirmed = true
		late.wantSteady(t, "a replica that has missed the step", time.Minute)
		if step < 0 {
			openClockReplica(time.Minute, 0, tail).wantSteady(t, "after a reboot has undone the step", time.Minute)
		}

		leader.step, leader.at = 3*time.Millisecond, leader.at.Add(time.Minute)
		leader.wantSteady(t, "after the step is undone", time.Minute)
		if h := leader.propose(); h.Offset != 0 || h.Correction != -step.Milliseconds() {
			t.Errorf("got %+v after a step of %v was undone", h, step)
		}
	}
}

func TestSuspensionCountsAsElapsedTime(t *testing.T) {
	r := openClockReplica(0, 0, nil)
	r.confirmed, r.suspended = true, time.Hour
	r.wantSteady(t, "after a suspension", time.Hour)
	r.suspended, r.step = 2*time.Hour, time.Minute
	r.wantSteady(t, "after a suspension and a step", 2*time.Hour)
	if h := r.propose(); h.Correction != time.Minute.Milliseconds() {
		t.Errorf("got %+v, want a correction of a minute", h)
	}
}

func TestPlausibleStart(t *testing.T) {
	const hour = time.Hour
	for _, c := range []struct {
		name              string
		offset, gap, want time.Duration // gap and want are relative to the last entry
		setbacks          []time.Duration
	}{
		{name: "downtime", gap: 3 * hour, want: 3 * hour},
		{name: "downtime after a step forward", offset: 2 * hour, gap: 3 * hour, want: 3 * hour},
		{name: "short downtime after a step back", offset: -2 * hour, gap: hour, want: hour},
		{name: "a repair of seconds", offset: -10 * time.Second, gap: 15 * time.Second, want: 5 * time.Second},
		{name: "a repair of hours", offset: -2 * hour, gap: 3 * hour, want: hour},
		{name: "most of a repair", offset: -2 * hour, gap: 2*hour - time.Minute},
		{name: "a repair in a shard that is newer than the step", gap: 3 * hour, want: hour, setbacks: []time.Duration{2 * hour}},
		{name: "a repair of the last of two steps", offset: -102 * hour, gap: 3 * hour, want: hour, setbacks: []time.Duration{102 * hour, 2 * hour}},
	} {
		o, last := offsetState{setbacks: c.setbacks}, clockTestStart.UnixNano()
		if got := time.Duration(o.plausibleStart(last+int64(c.gap), last, c.offset.Milliseconds()) - last); got != c.want {
			t.Errorf("%s: the clock starts %v after the last entry, want %v", c.name, got, c.want)
		}
	}
}
