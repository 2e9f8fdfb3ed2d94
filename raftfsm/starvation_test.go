package raftfsm

import (
	"testing"
	"time"
)

const meterTimeout, sleep = 400 * time.Millisecond, 40 * time.Millisecond

type testMeter struct {
	*StarvationMeter
	clock time.Duration
}

func newTestMeter() *testMeter {
	m := new(testMeter)
	m.StarvationMeter = NewStarvationMeter(meterTimeout, func() time.Duration { return m.clock })
	m.Tick(sleep)
	return m
}

// run ticks for the given time, each tick late by the same amount.
func (m *testMeter) run(duration, late time.Duration) {
	for end := m.clock + duration; m.clock < end; m.Tick(sleep) {
		m.clock += sleep + late
	}
}

func TestPunctualProcessKeepsItsTimeout(t *testing.T) {
	m := newTestMeter()
	m.run(time.Minute, 5*time.Millisecond)
	if m.Running() != m.clock || m.Extension() != 0 || m.Starved() {
		t.Errorf("after %v, the process has run for %v, the extension is %v, and starved is %t", m.clock, m.Running(), m.Extension(), m.Starved())
	}
}

func TestSuspensionDoesNotCountEvenBeforeTheNextTick(t *testing.T) {
	m := newTestMeter()
	m.clock += time.Hour
	before := m.Running()
	m.Tick(sleep)
	if before > meterTimeout/4 || m.Running() != before || m.Paused()+before != time.Hour {
		t.Errorf("the process has run for %v before the tick, and for %v after it; it was paused for %v", before, m.Running(), m.Paused())
	}
	if m.Extension() > 2*meterTimeout || m.Starved() {
		t.Errorf("after one suspension, the extension is %v, and starved is %t", m.Extension(), m.Starved())
	}
}

func TestStarvationLengthensTheTimeoutForAWhile(t *testing.T) {
	m := newTestMeter()
	m.run(10*time.Second, 100*time.Millisecond)
	if m.Extension() != maxExtension*meterTimeout || !m.Starved() {
		t.Errorf("the extension is %v, and starved is %t", m.Extension(), m.Starved())
	}
	m.run(3*time.Minute, 0)
	if m.Extension() > meterTimeout/20 || m.Starved() {
		t.Errorf("minutes later, the extension is %v, and starved is %t", m.Extension(), m.Starved())
	}
}

func TestSimultaneousElectionsCountOnce(t *testing.T) {
	m := newTestMeter()
	for range 64 {
		m.NoteNeedlessElection()
	}
	m.run(time.Second, 0)
	if got := m.Extension(); got < meterTimeout*9/10 || got > meterTimeout {
		t.Errorf("the extension is %v, want about %v", got, meterTimeout)
	}
}

// TestIntervalNoticesAQuota lets the process run for only the first quarter of every 100 ms, beginning at each phase.
func TestIntervalNoticesAQuota(t *testing.T) {
	const period = 100 * time.Millisecond
	for phase := time.Duration(0); phase < period; phase += time.Millisecond {
		now := phase
		m := NewStarvationMeter(400*time.Millisecond, func() time.Duration { return now })
		run := func(d, quota time.Duration) {
			for end := now + d; now < end; {
				sleep := m.Interval()
				m.Tick(sleep)
				if now += sleep; now%period > quota {
					now += period - now%period
				}
			}
		}
		if run(3*time.Second, period/4); !m.Starved() || m.Interval() != shortInterval {
			t.Fatalf("phase %v, with the quota: got starved %v and the interval %v, want true and %v", phase, m.Starved(), m.Interval(), shortInterval)
		}
		if run(time.Minute, period); m.Interval() != longInterval {
			t.Fatalf("phase %v, after the quota: got the interval %v, want %v", phase, m.Interval(), longInterval)
		}
	}
}
