package slotstats

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"
)

var everySlot = Scope{Owns: func(int, uint16) bool { return true }, BySlot: func(int) bool { return true }}

// testLoop is an event loop that flushes ten times a second.
type testLoop struct {
	Sampler
	meter   Meter
	now     time.Duration
	samples int
}

// run sends requests for a while. add is called for the sampled ones, with their number.
func (l *testLoop) run(duration time.Duration, perSecond int, add func(i int)) {
	for i, end := 0, l.now+duration; l.now < end; {
		for range perSecond / 10 {
			if i++; l.Due() {
				l.samples++
				add(i)
			}
		}
		l.now += 100 * time.Millisecond
		l.Flush(&l.meter, l.now)
	}
}

func wantNear(t *testing.T, name string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > 0.15*want {
		t.Errorf("%s: %.1f per second, want about %.1f", name, got, want)
	}
}

// The pattern has the period 4, which a fixed interval could alias.
func TestEstimatesAtAnyRate(t *testing.T) {
	for _, perSecond := range []int{40, 1000, 200_000} {
		var l testLoop
		l.run(time.Minute, perSecond, func(i int) {
			switch i % 4 {
			case 0:
				l.Add(0, 7, []byte("cart:{alice}:items"), true)
			case 1:
				l.Skip()
			default:
				l.Add(0, 9, []byte("plain{}"), false)
			}
		})
		loads := l.meter.Report(everySlot, l.now).Loads
		if len(loads) != 2 || loads[0].Tag != "alice" || loads[1].Tag != "plain{}" || loads[0].Reads+loads[1].Writes != 0 {
			t.Fatalf("at %d per second, the loads are %+v", perSecond, loads)
		}
		wantNear(t, "writes", loads[0].Writes, float64(perSecond)/4)
		wantNear(t, "reads", loads[1].Reads, float64(perSecond)/2)
		if limit := 60 * samplesPerSecond * 11 / 10; l.samples > limit {
			t.Errorf("at %d per second, %d requests were sampled, want at most %d", perSecond, l.samples, limit)
		}
	}
}

func TestBurstsCountInFull(t *testing.T) {
	var l testLoop
	for range 60 {
		l.run(100*time.Millisecond, 500_000, func(int) { l.Add(0, 1, nil, false) })
		l.run(900*time.Millisecond, 0, nil)
	}
	wantNear(t, "reads", l.meter.Report(everySlot, l.now).Loads[0].Reads, 50_000)
}

func TestLoadThatEndsIsForgotten(t *testing.T) {
	var l testLoop
	l.run(time.Second, 100_000, func(int) { l.Add(0, 1, nil, false) })
	l.run(5*time.Minute, 20, func(int) { l.Add(0, 2, []byte(strings.Repeat("k", 100)), false) })
	loads := l.meter.Report(everySlot, l.now).Loads
	if len(loads) != 1 || l.meter.stored() != 1 || len(loads[0].Tag) != maxTagBytes {
		t.Fatalf("the loads are %+v, of %d stored slots; want only slot 2", loads, l.meter.stored())
	}
	wantNear(t, "reads", loads[0].Reads, 20)
}

func TestReportSeparatesShardsAndWholeDatabases(t *testing.T) {
	var l testLoop
	l.run(time.Minute, 120, func(i int) { l.Add(i%3, uint16(i%4), fmt.Append(nil, i%4), false) })
	report := l.meter.Report(Scope{Owns: func(_ int, slot uint16) bool { return slot < 2 }, BySlot: func(db int) bool { return db < 2 }}, l.now)
	if len(report.Loads) != 2 || report.Loads[1].Tag != "1" || len(report.Databases) != 1 || report.Databases[0].DB != 2 {
		t.Fatalf("the report is %+v, want slots 0 and 1, and database 2", report)
	}
	wantNear(t, "slot 1", report.Loads[1].Reads, 20)
	wantNear(t, "database 2", report.Databases[0].Reads, 20)
}

func TestMeterIsBounded(t *testing.T) {
	const databases = 4
	var m Meter
	for i := range databases * Slots {
		m.add([]sample{{location: location{uint16(i / Slots), uint16(i % Slots)}, weight: 10}}, 0)
	}
	if m.stored() > stripes*maxLocations+databases {
		t.Errorf("the meter has %d slots, want at most %d", m.stored(), stripes*maxLocations+databases)
	}
	for _, d := range m.Report(Scope{Owns: everySlot.Owns, BySlot: func(int) bool { return false }}, 0).Databases {
		wantNear(t, fmt.Sprint("database ", d.DB), d.Reads, Slots)
	}
}

// stored returns the number of rates in all stripes.
func (m *Meter) stored() (n int) {
	for i := range m.stripes {
		n += len(m.stripes[i].rates)
	}
	return n
}

func TestFlushVisitsOneStripe(t *testing.T) {
	var m Meter
	for slot := range uint16(Slots) {
		m.add([]sample{{location: location{0, slot}, weight: 1}}, 0)
	}
	for flush := range stripes {
		if got, want := m.stored(), Slots-flush*Slots/stripes; got != want {
			t.Fatalf("after %d flushes the meter has %d slots, want %d", flush, got, want)
		}
		m.add(nil, time.Minute) // by when all are negligible
	}
}

func TestReportDoesNotHoldUpLoops(t *testing.T) {
	var m Meter
	samples := []sample{{location: location{0, 1}, weight: 10}}
	m.add(samples, 0)
	owns := func(int, uint16) bool {
		m.add(samples, 0) // it would never return if the report held the lock
		return true
	}
	wantNear(t, "reads", m.Report(Scope{Owns: owns, BySlot: everySlot.BySlot}, 0).Loads[0].Reads, 1)
}

func TestSampleAfterALongPause(t *testing.T) {
	var m Meter
	samples := []sample{{location: location{0, 9}, weight: 10}}
	m.add(samples, 0)
	m.add(samples, time.Hour)
	wantNear(t, "reads", m.Report(everySlot, time.Hour).Loads[0].Reads, 1)
}
