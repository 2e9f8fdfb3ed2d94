package governor

import (
	"testing"
	"time"
)

const (
	judgeInterval = 100 * time.Millisecond
	fastIO        = time.Millisecond
	slowIO        = 150 * time.Millisecond
	hungIO        = 1000 * time.Hour
)

// voterModel is a node that has one append and one read in flight at all times, unless their latency is 0.
type voterModel struct {
	health             DiskHealth
	appendTime, read   time.Duration
	appends, readStats IOStats
}

func advanceIO(s *IOStats, latency time.Duration) {
	if latency == 0 {
		s.Oldest = 0
		return
	}
	for s.Oldest += judgeInterval; s.Oldest >= latency; s.Oldest -= latency {
		s.Count, s.Total = s.Count+1, s.Total+latency
	}
}

// votersModel is a shard whose first voter is the preferred leader.
type votersModel struct {
	now       time.Duration
	voters    []voterModel
	leader    int
	transfers []time.Duration
	// latencies returns the latency of a voter's appends and reads.
	latencies func(voter int) (appends, reads time.Duration)
}

func newVotersModel(count int) *votersModel {
	m := &votersModel{voters: make([]voterModel, count)}
	m.latencies = func(int) (_, _ time.Duration) { return fastIO, 0 }
	m.run(10 * time.Second)
	return m
}

func (m *votersModel) run(duration time.Duration) {
	for end := m.now + duration; m.now < end; {
		m.now += judgeInterval
		for i := range m.voters {
			m.judge(i)
		}
		m.transfer()
	}
}

func (m *votersModel) judge(i int) {
	v := &m.voters[i]
	appends, reads := m.latencies(i)
	if appends != v.appendTime || reads != v.read { // the operations in flight end with the fault
		v.appendTime, v.read, v.appends.Oldest, v.readStats.Oldest = appends, reads, 0, 0
	}
	advanceIO(&v.appends, appends)
	advanceIO(&v.readStats, reads)
	o := IOObservation{Now: m.now, Timeout: 800 * time.Millisecond, Appends: v.appends, Reads: v.readStats, Leads: i == m.leader, Polled: v.health.Suspect}
	for j := range m.voters {
		if h := &m.voters[j].health; j != i && o.Polled {
			o.Peers = append(o.Peers, PeerDisk{Stalled: h.State == DiskStalled, Latency: h.Latency, Peak: h.Peak, Resigned: h.Resigned})
		}
	}
	v.health = JudgeDisk(v.health, o)
}

func (m *votersModel) transfer() {
	leader := &m.voters[m.leader].health
	for i := range m.voters {
		h := &m.voters[i].health
		if i != m.leader && (leader.Resigns && h.State == DiskHealthy || i == 0 && !h.HeldDown && !leader.BacksOff) {
			m.leader, m.transfers = i, append(m.transfers, m.now)
			return
		}
	}
}

// degrade gives the first count voters other latencies.
func (m *votersModel) degrade(count int, appends, reads time.Duration) {
	m.latencies = func(voter int) (_, _ time.Duration) {
		if voter < count {
			return appends, reads
		}
		return fastIO, 0
	}
}

func TestLeaderResignsOnceForABadDisk(t *testing.T) {
	for _, c := range []struct {
		name           string
		appends, reads time.Duration
		within         time.Duration
		state          DiskState
	}{
		{"slow appends", slowIO, 0, 3500 * time.Millisecond, DiskSlow},
		{"slightly slow appends", 25 * time.Millisecond, 0, 3500 * time.Millisecond, DiskSlow},
		{"nearly overdue appends", 750 * time.Millisecond, 0, 4 * time.Second, DiskSlow},
		{"slow reads", fastIO, slowIO, 3500 * time.Millisecond, DiskSlow},
		{"a hanging append", hungIO, 0, time.Second, DiskStalled},
		{"a hanging read", fastIO, hungIO, 2200 * time.Millisecond, DiskStalled},
	} {
		for _, voters := range []int{3, 5} {
			m := newVotersModel(voters)
			m.degrade(voters/2, c.appends, c.reads)
			if m.run(c.within); m.leader == 0 {
				t.Errorf("%s, %d voters: the leader stays for %v", c.name, voters, c.within)
			}
			m.run(5 * time.Minute)
			if state := m.voters[0].health.State; state != c.state || len(m.transfers) > voters/2 || m.leader < voters/2 {
				t.Errorf("%s, %d voters: the disk is %v, voter %d leads, and transfers were at %v", c.name, voters, state, m.leader, m.transfers)
			}
			m.degrade(0, 0, 0)
			if m.run(30 * time.Second); m.leader == 0 {
				t.Errorf("%s, %d voters: the disk is trusted at once", c.name, voters)
			}
			if m.run(time.Minute); m.leader != 0 {
				t.Errorf("%s, %d voters: the disk is not trusted again", c.name, voters)
			}
		}
	}
}

func TestLeaderStaysIfNoTransferWouldHelp(t *testing.T) {
	for _, c := range []struct {
		name             string
		count            int
		appends, lasting time.Duration
	}{
		{"equally slow disks", 3, slowIO, 10 * time.Minute},
		{"disks whose every append is overdue", 3, time.Second, 10 * time.Minute},
		{"hanging disks", 3, hungIO, time.Minute},
		{"a slow majority", 2, slowIO, time.Minute},
		{"a latency that does not matter", 1, 15 * time.Millisecond, time.Minute},
		{"a short slowdown", 1, slowIO, 1500 * time.Millisecond},
	} {
		m := newVotersModel(3)
		m.degrade(c.count, c.appends, 0)
		m.run(c.lasting)
		m.degrade(0, 0, 0)
		if m.run(time.Minute); len(m.transfers) > 0 {
			t.Errorf("%s: transfers at %v", c.name, m.transfers)
		}
	}
}

// loadLeader makes the reads of whichever voter leads slow.
func (m *votersModel) loadLeader(latency time.Duration) {
	m.latencies = func(voter int) (_, _ time.Duration) {
		if voter == m.leader {
			return fastIO, latency
		}
		return fastIO, 0
	}
}

func TestBusyLeaderBacksOff(t *testing.T) {
	for _, latency := range []time.Duration{slowIO, 3 * time.Second} {
		m := newVotersModel(3)
		m.loadLeader(latency)
		if m.run(10 * time.Minute); len(m.transfers) != 1 {
			t.Errorf("reads of %v: transfers at %v, want one", latency, m.transfers)
		}
		if m.run(5 * time.Hour); len(m.transfers) > 6 {
			t.Errorf("reads of %v: transfers at %v, want their distance to double", latency, m.transfers)
		}
	}
}

func TestBackOffDoesNotHideAHangingDisk(t *testing.T) {
	m := newVotersModel(3)
	m.loadLeader(slowIO)
	m.run(time.Minute)
	busy := m.leader
	m.latencies = func(voter int) (_, _ time.Duration) {
		if voter == busy {
			return fastIO, hungIO
		}
		return fastIO, 0
	}
	if m.run(3 * time.Second); m.leader == busy {
		t.Error("the leader stays")
	}
}

func TestHoldDownGrowsForADiskThatIsSlowOnlyAsLeader(t *testing.T) {
	m := newVotersModel(3)
	m.latencies = func(voter int) (_, _ time.Duration) {
		if voter == 0 && m.leader == 0 {
			return fastIO, slowIO
		}
		return fastIO, 0
	}
	if m.run(55 * time.Minute); len(m.transfers) != 7 {
		t.Errorf("transfers at %v, want returns after about 1, 4 and 15 minutes", m.transfers)
	}
}

func TestVerdictWithoutPeers(t *testing.T) {
	var h DiskHealth
	o := IOObservation{Timeout: 800 * time.Millisecond, Polled: true}
	for range 100 {
		o.Now += judgeInterval
		advanceIO(&o.Appends, slowIO)
		h = JudgeDisk(h, o)
	}
	if h.State != DiskHealthy || h.Latency != slowIO {
		t.Errorf("the disk is %v at %v", h.State, h.Latency)
	}
	if o.OldestBackground = 9 * time.Second; JudgeDisk(h, o).State != DiskHealthy {
		t.Error("a long checkpoint counts as a stall")
	}
	if o.OldestBackground = 11 * time.Second; !JudgeDisk(h, o).Resigns {
		t.Error("a stalled leader stays")
	}
}
