package governor

import (
	"testing"
	"time"
)

// limitedDisk models a volume with an allowance per interval. Clients write logRate, and each second of that causes twice as
// many bytes of background writes, in one burst.
type limitedDisk struct {
	bytesPerSecond, syncsPerSecond float64
	syncTime                       time.Duration
	logRate, offeredSyncs          float64
	noise                          func(interval int) time.Duration // stalls with other causes; may be nil

	writes               WritePace
	syncs                SyncPace
	writeLimit, syncRate float64
	backlog              float64
}

// diskResult sums up the intervals of a run.
type diskResult struct {
	longStalls     float64 // share of the intervals with a stall above 25 ms
	syncsPerSecond float64
	maxBacklog     float64
}

func (m *limitedDisk) run(length time.Duration) (r diskResult) {
	const seconds = float64(DiskPaceInterval) / float64(time.Second)
	intervals := int(length / DiskPaceInterval)
	within := func(wanted, limit float64) float64 {
		if limit > 0 {
			return min(wanted, limit*seconds)
		}
		return wanted
	}
	for i := range intervals {
		if i%10 == 0 {
			m.backlog += 2 * m.logRate
		}
		r.maxBacklog = max(r.maxBacklog, m.backlog)
		background, syncs := within(m.backlog, m.writeLimit), within(m.offeredSyncs*seconds, m.syncRate)
		served := min(1, m.bytesPerSecond*seconds/(background+m.logRate*seconds), m.syncsPerSecond*seconds/syncs)
		stall := time.Duration((1 - served) * float64(DiskPaceInterval))
		if m.noise != nil {
			stall = max(stall, m.noise(i))
		}
		load := DiskLoad{Elapsed: DiskPaceInterval, Syncs: int64(syncs * served), SlowestSync: m.syncTime + stall, LogBytes: int64(m.logRate * seconds),
			BackgroundBytes: int64(within(background, m.bytesPerSecond-m.logRate)), Delayed: background < m.backlog}
		if load.SlowestSync >= StalledSync {
			load.Stalled = load.SlowestSync
		}
		m.backlog -= float64(load.BackgroundBytes)
		m.writeLimit, m.syncRate = m.writes.Update(load), m.syncs.Update(load)
		if stall > 25*time.Millisecond {
			r.longStalls += 1 / float64(intervals)
		}
		r.syncsPerSecond += float64(load.Syncs) / length.Seconds()
	}
	return r
}

func TestPacingEndsTheStallsOfALimitedDisk(t *testing.T) {
	for name, m := range map[string]*limitedDisk{
		"bytes":            {bytesPerSecond: 125e6, syncsPerSecond: 1e6, logRate: 15e6, offeredSyncs: 1000},
		"bytes, slow sync": {bytesPerSecond: 125e6, syncsPerSecond: 1e6, logRate: 15e6, offeredSyncs: 150, syncTime: 6 * time.Millisecond},
		"operations":       {bytesPerSecond: 1e10, syncsPerSecond: 1500, logRate: 15e6, offeredSyncs: 5000},
		"both":             {bytesPerSecond: 125e6, syncsPerSecond: 1500, logRate: 15e6, offeredSyncs: 5000},
	} {
		m.run(5 * time.Second)
		if r := m.run(10 * time.Minute); r.longStalls > 0.01 || r.maxBacklog > 2*m.logRate {
			t.Errorf("%s: got %+v, want hardly any long stalls, and each burst written before the next", name, r)
		}
	}
}

func TestFastDiskIsNotPaced(t *testing.T) {
	m := &limitedDisk{bytesPerSecond: 2e9, syncsPerSecond: 1e6, logRate: 50e6, offeredSyncs: 5000, syncTime: 200 * time.Microsecond}
	for range 60 {
		if m.run(time.Second); m.writeLimit != 0 || m.syncRate != 0 {
			t.Fatalf("got limits of %.0f bytes and %.0f syncs per second, want none", m.writeLimit, m.syncRate)
		}
	}
}

func TestStallsWithOtherCausesCostLittle(t *testing.T) {
	for name, noise := range map[string]func(int) time.Duration{
		"constant": func(int) time.Duration { return 30 * time.Millisecond },
		"sporadic": func(i int) time.Duration { return time.Duration(i%7/6) * 40 * time.Millisecond },
	} {
		m := &limitedDisk{bytesPerSecond: 2e9, syncsPerSecond: 1e6, logRate: 50e6, offeredSyncs: 5000, noise: noise}
		if r := m.run(10 * time.Minute); r.syncsPerSecond < 0.9*m.offeredSyncs || r.maxBacklog > 2*m.logRate {
			t.Errorf("%s: got %+v, want nearly %.0f syncs per second, and each burst written before the next", name, r, m.offeredSyncs)
		}
	}
}

func TestLimitsEndWithTheirCause(t *testing.T) {
	m := &limitedDisk{bytesPerSecond: 125e6, syncsPerSecond: 1500, logRate: 15e6, offeredSyncs: 5000}
	if m.run(10 * time.Second); m.writeLimit == 0 || m.syncRate == 0 {
		t.Fatalf("got limits of %.0f bytes and %.0f syncs per second, want both", m.writeLimit, m.syncRate)
	}
	load := DiskLoad{Elapsed: DiskPaceInterval, Syncs: 100, LogBytes: 1.5e6}
	load.DirtyShare = rushedDirtyShare
	if got := m.writes.Update(load); got < 5.9*m.logRate {
		t.Errorf("while a checkpoint lags: got a limit of %.0f, want six times the rate of the log", got)
	}
	load.DirtyShare, load.Pressure = 0, targetPressure/2
	if got := m.writes.Update(load); got < 1.9*m.writeLimit {
		t.Errorf("under some pressure: got a limit of %.0f, want twice %.0f", got, m.writeLimit)
	}
	load.Pressure = targetPressure
	if got := m.writes.Update(load); got != 0 {
		t.Errorf("while writes are throttled: got a limit of %.0f, want none", got)
	}
	m.bytesPerSecond, m.syncsPerSecond = 2e9, 1e6
	if m.run(time.Minute); m.writeLimit != 0 || m.syncRate != 0 {
		t.Errorf("on an upgraded volume: got limits of %.0f bytes and %.0f syncs per second, want none", m.writeLimit, m.syncRate)
	}
}

func TestOneLongSyncLimitsSyncsOnlyBriefly(t *testing.T) {
	var p SyncPace
	calm := DiskLoad{Elapsed: DiskPaceInterval, Syncs: 100}
	for _, wantLimit := range []bool{false, true} { // the second stall is a repetition
		p.Update(DiskLoad{Elapsed: syncWindow, Syncs: 300, Stalled: syncWindow / 2})
		var limit float64
		for range 2 * suspectMemory / DiskPaceInterval {
			limit = p.Update(calm)
		}
		if (limit > 0) != wantLimit {
			t.Errorf("got a limit of %.0f, want one: %t", limit, wantLimit)
		}
	}
}

func TestSyncLimitEndsWithTheBackgroundWritesThatCausedIt(t *testing.T) {
	var p SyncPace
	const stall = DiskPaceInterval / 2
	for _, phase := range []struct {
		name    string
		load    DiskLoad
		limited bool
	}{
		{"a backup stalls the log", DiskLoad{Stalled: stall, BackgroundBytes: 5 << 20}, true},
		{"the backup continues", DiskLoad{BackgroundBytes: 1 << 20}, true},
		{"the backup has ended", DiskLoad{}, false},
		{"the log stalls alone", DiskLoad{Stalled: stall}, true},
		{"the limit has ended the stalls", DiskLoad{}, true},
	} {
		phase.load.Elapsed, phase.load.Syncs = DiskPaceInterval, 50
		var limit float64
		for range 2 * suspectMemory / DiskPaceInterval {
			limit = p.Update(phase.load)
		}
		if (limit > 0) != phase.limited {
			t.Errorf("%s: got a limit of %.0f, want one: %t", phase.name, limit, phase.limited)
		}
	}
}
