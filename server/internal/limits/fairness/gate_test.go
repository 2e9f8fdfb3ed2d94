package fairness

import (
	"slices"
	"testing"
	"time"
)

const (
	micro     = time.Microsecond
	modelStep = 20 * micro
	modelTime = 2 * time.Second
)

// client sends calls of equal work. With a pause, it waits for each reply and then pauses. Otherwise it always has input.
type client struct {
	work, pause time.Duration
	hidden      bool // its arguments do not show its work, as with a script
	reconnects  bool // it is a new flow after each reply

	flow           Flow
	waiting, busy  bool
	nextAt         time.Duration
	done, maxDelay time.Duration
}

type modelCall struct {
	client *client
	held   time.Duration
}

// model is a shard with one batch in flight, and one open batch of up to 5 ms of work.
type model struct {
	commit        time.Duration
	replication   time.Duration // factor by which the work of a batch adds to its commit
	rate          float64
	nearHoldUntil time.Duration
	isNewLeader   bool // it has seen no commit
	followsLoad   bool // a loader has just stopped

	gate                         *Gate
	now, spent, openWork, endsAt time.Duration
	lastCommit                   time.Duration
	open, inFlight               []modelCall
	posted                       []func()
	retry                        bool
}

func (m *model) Rate() float64 { return m.rate }

func (m *model) Exhausted() bool {
	exhausted := m.rate > 0 && float64(m.spent) > m.rate*float64(m.now)
	m.retry = m.retry || exhausted
	return exhausted
}

func (m *model) IsNearHold() bool {
	m.retry = m.retry || m.now < m.nearHoldUntil
	return m.now < m.nearHoldUntil
}

func (m *model) send(c *client) {
	cost := Cost{Work: c.work, Charge: c.work}
	if c.hidden {
		cost.Work = micro
	}
	for !c.waiting && !c.busy && m.now >= c.nextAt && (m.openWork < 5*time.Millisecond || c.pause > 0) {
		held, ok := m.gate.Admit(&c.flow, cost, m.now)
		if !ok {
			c.waiting = true
			m.gate.Wait(&c.flow, cost, m.now, func(credit time.Duration) {
				m.posted = append(m.posted, func() {
					c.waiting = false
					c.flow.Accept(credit, m.now)
					m.send(c)
				})
			})
			break
		}
		m.open, m.openWork, c.busy = append(m.open, modelCall{c, held}), m.openWork+c.work, c.pause > 0
		if c.busy && !c.flow.IsHeavy(m.now) {
			m.gate.NoteLight(&c.flow, m.now)
		}
	}
	if c.busy {
		c.flow.EndBurst(m.now)
	}
	c.flow.Pause(m.now)
}

func (m *model) complete() {
	var held time.Duration
	for _, call := range m.inFlight {
		c := call.client
		c.flow.Observe(c.work)
		if m.now > modelTime/4 {
			c.maxDelay = max(c.maxDelay, m.now-c.nextAt)
		}
		c.done, c.busy, c.nextAt = c.done+c.work, false, m.now+c.pause
		held += call.held
		if c.reconnects {
			c.flow = Flow{}
		}
	}
	m.inFlight = nil
	m.gate.NoteCommit(m.now-m.lastCommit, m.now)
	m.gate.Finish(held, m.now)
}

// run returns the clients after modelTime.
func (m model) run(t *testing.T, clients ...client) []client {
	m.gate = NewGate(&m)
	for i := 0; i < 50 && !m.isNewLeader; i++ { // earlier writes
		m.gate.NoteCommit(0, m.commit)
	}
	if m.followsLoad {
		m.gate.loaders.extend(loaderMemory)
	}
	for ; m.now < modelTime; m.now += modelStep {
		if m.inFlight != nil && m.now >= m.endsAt {
			m.complete()
		}
		if m.retry && m.now%time.Millisecond == 0 {
			m.retry = false
			m.gate.Release(0, m.now)
		}
		for i := range clients {
			m.send(&clients[i])
		}
		for ; len(m.posted) > 0; m.posted = m.posted[1:] {
			m.posted[0]()
		}
		if m.inFlight == nil && m.open != nil {
			m.lastCommit = m.commit + m.replication*m.openWork
			m.spent, m.endsAt = m.spent+m.openWork, m.now+m.lastCommit+m.openWork
			m.inFlight, m.open, m.openWork = m.open, nil, 0
		}
	}
	var held time.Duration
	for _, call := range slices.Concat(m.open, m.inFlight) {
		held += call.held
	}
	if got := m.gate.mu.granted; got != held {
		t.Errorf("the gate counts %v as granted, but the unfinished calls hold %v", got, held)
	}
	return clients
}

var (
	application = client{work: 2 * micro, pause: 3 * time.Millisecond}
	loader      = client{work: 10 * micro}
)

func TestLightWriteWaitsForOneWindow(t *testing.T) {
	for name, heavy := range map[string][]client{
		"one loader":    {loader},
		"eight loaders": slices.Repeat([]client{loader}, 8),
		"unequal calls": {loader, {work: 400 * micro}},
		"scripts":       {loader, {work: 100 * micro, hidden: true}},
	} {
		for _, m := range []model{{commit: 300 * micro}, {commit: 300 * micro, rate: 0.1}, {commit: 10 * time.Millisecond}} {
			got := m.run(t, append([]client{application}, heavy...)...)
			// The write can miss one batch, and share the next.
			if limit := 2 * (m.commit + max(sharedWindow, m.commit/2) + 500*micro); got[0].maxDelay == 0 || got[0].maxDelay > limit {
				t.Errorf("%s, commit %v, rate %v: a light write took %v, want at most %v", name, m.commit, m.rate, got[0].maxDelay, limit)
			}
			var total time.Duration
			for _, c := range got[1:] {
				total += c.done
			}
			for i, c := range got[1:] {
				if share := total / time.Duration(len(heavy)); c.done < share*3/4 || total < modelTime/11 {
					t.Errorf("%s, commit %v, rate %v: heavy client %d had %v of %v", name, m.commit, m.rate, i, c.done, total)
				}
			}
		}
	}
}

func TestHealthCheckDoesNotSlowALoader(t *testing.T) {
	m := model{commit: 2 * time.Millisecond}
	alone, beside := m.run(t, loader)[0].done, m.run(t, loader, client{work: micro, pause: time.Second})[0].done
	if full := modelTime * 5 / 7; alone < full*98/100 || beside < alone*97/100 {
		t.Errorf("the loader had %v alone and %v beside a health check, want about %v", alone, beside, full)
	}
}

func TestRateHoldsForManyLightWriters(t *testing.T) {
	m := model{commit: 300 * micro, rate: 0.05}
	var total time.Duration
	for i, c := range m.run(t, append(slices.Repeat([]client{application}, 300), loader)...) {
		total += c.done
		if c.done < 50*micro {
			t.Fatalf("client %d had only %v", i, c.done)
		}
	}
	if want := modelTime / 20; total < want*95/100 || total > want*105/100 {
		t.Errorf("all clients had %v, want %v", total, want)
	}
}

func TestOutlierDoesNotMakeAFlowHeavy(t *testing.T) {
	var f Flow
	f.Observe(time.Second)
	NewGate(&model{}).Admit(&f, Cost{Work: micro}, 0)
	f.UseTurn(1)
	if f.IsHeavy(0) || f.TurnIsOver(1) {
		t.Errorf("after one slow call, the flow is %+v", f)
	}
}

func TestHeavyFlowsStopBeforeAHardLimit(t *testing.T) {
	free := model{commit: 300 * micro}.run(t, application, loader)
	got := model{commit: 300 * micro, nearHoldUntil: modelTime / 2}.run(t, application, loader)
	if got[0].done < free[0].done || got[1].done < free[1].done*45/100 || got[1].done > free[1].done*55/100 {
		t.Errorf("the clients had %v and %v, want %v and half of %v", got[0].done, got[1].done, free[0].done, free[1].done)
	}
}

func TestLightWaitersPassHeavyOnesBeforeAHardLimit(t *testing.T) {
	m := model{commit: 300 * micro, rate: 0.05, nearHoldUntil: modelTime}
	for i, c := range m.run(t, append(slices.Repeat([]client{application}, 50), loader)...)[:50] {
		if limit := 10 * time.Millisecond; c.maxDelay == 0 || c.maxDelay > limit {
			t.Fatalf("the longest write of client %d took %v, want one of at most %v", i, c.maxDelay, limit)
		}
	}
}

func TestSharedConnectionIsNotDisplacedByALoader(t *testing.T) {
	m := model{commit: 300 * micro}
	got := m.run(t, client{work: 400 * micro, pause: modelStep}, loader)
	// Each burst is sent after a reply, and so misses one batch.
	if got[0].done < got[1].done/3 || got[1].done < got[0].done {
		t.Errorf("the shared connection had %v, want between a third and all of the loader's %v", got[0].done, got[1].done)
	}
	got = m.run(t, loader, loader)
	if total, alone := got[0].done+got[1].done, m.run(t, loader)[0].done; total < alone {
		t.Errorf("two loaders had %v, want the %v of one", total, alone)
	}
}

func TestNewConnectionsDoNotStarveAnOldOne(t *testing.T) {
	upload := client{work: time.Millisecond, pause: modelStep, reconnects: true}
	got := model{commit: 300 * micro}.run(t, application, loader, upload, upload, upload)
	if got[1].done < got[2].done/8 {
		t.Errorf("the loader had %v, want an eighth of the %v of a client that reconnects", got[1].done, got[2].done)
	}
}

func TestTimeOutsideBatchesEndsOnlyOneTurn(t *testing.T) {
	var f Flow
	f.UseTurn(1)
	f.ChargeTurn(time.Second)
	first := f.TurnIsOver(1)
	f.UseTurn(2)
	if second := f.TurnIsOver(2); !first || second {
		t.Errorf("the turns are over: %t and %t, want only the first", first, second)
	}
}

func TestWindowDoesNotGrowWithItsOwnCommits(t *testing.T) {
	got := model{commit: time.Millisecond, replication: 4}.run(t, application, loader)[0].maxDelay
	if limit := 13 * time.Millisecond; got == 0 || got > limit { // two commits with sharedWindow
		t.Errorf("a light write took %v, want at most %v", got, limit)
	}
}

func TestNewLeaderLearnsASlowCommitBesideALoader(t *testing.T) {
	known := model{commit: 10 * time.Millisecond}.run(t, application, loader)[1].done
	if got := (model{commit: 10 * time.Millisecond, isNewLeader: true}).run(t, application, loader)[1].done; got < known/2 {
		t.Errorf("the loader had %v, want at least half of the %v after earlier commits", got, known)
	}
}

func TestHeavyFlowHasALightShareNearAHardLimit(t *testing.T) {
	for _, c := range []struct{ rate, wantShare float64 }{
		{0, lightShare},
		{0.08, 0.08 * lightPartOfRate},
		{0.01, float64(sharedWindow) / float64(maxNearHoldWait)},
	} {
		for _, heavy := range []client{loader, {work: 400 * micro, pause: modelStep}} {
			got := model{commit: 300 * micro, rate: c.rate, nearHoldUntil: modelTime}.run(t, application, heavy)[1].done
			if want := time.Duration(c.wantShare * float64(modelTime)); got < want/2 || got > want+2*sharedWindow {
				t.Errorf("rate %v, calls of %v: the heavy client had %v, want about %v", c.rate, heavy.work, got, want)
			}
		}
	}
}

func TestSlowCallsWithSmallChargesStayLightUnderARateLimit(t *testing.T) {
	m := &model{rate: 0.002, spent: time.Hour} // a loader has exhausted it
	g, f := NewGate(m), new(Flow)
	for m.now = time.Second; m.now < 2*time.Second; m.now += 25 * time.Millisecond {
		if _, ok := g.Admit(f, Cost{Work: 30 * micro, Charge: micro}, m.now); !ok {
			t.Fatalf("a flow with 2 %% of the rate has to wait after %v", m.now-time.Second)
		}
	}
}

func TestLightFlowsKeepAMinimumRateOnlyBesideLoaders(t *testing.T) {
	m, light := model{commit: 300 * micro, rate: 0.0005}, slices.Repeat([]client{application}, 3)
	for _, followsLoad := range []bool{false, true} {
		m.followsLoad = followsLoad
		got := m.run(t, slices.Clone(light)...)[0].maxDelay
		if isQuick := got > 0 && got < time.Millisecond; isQuick != followsLoad {
			t.Errorf("after a loader: %t. The longest write took %v", followsLoad, got)
		}
	}
}

func TestFlowIsNotLimitedByItsOwnLightRequests(t *testing.T) {
	for _, isAlone := range []bool{true, false} {
		g, f := NewGate(&model{}), new(Flow)
		if !isAlone {
			g.NoteLight(new(Flow), 0)
		}
		g.NoteLight(f, 0)
		g.Admit(f, Cost{Work: sharedWindow}, 0)
		if _, ok := g.Admit(f, Cost{Work: sharedWindow}, 0); ok != isAlone {
			t.Errorf("a call beyond the window is admitted: %t, want %t", ok, isAlone)
		}
	}
}
