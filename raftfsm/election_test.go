package raftfsm

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/raftfsm/peer"
)

// These tests run in simulated time, with the default timeouts, real connections and a round trip of 1 ms.

// process is a voter whose pauses are measured, and whose disk can be slow.
type process struct {
	*node
	name     string
	syncTime atomic.Int64
	stalled  atomic.Bool
}

// slowStable is a stable store whose writes take its process's syncTime.
type slowStable struct {
	raft.StableStore
	process *process
}

func (s slowStable) SetUint64(key []byte, v uint64) error {
	time.Sleep(time.Duration(s.process.syncTime.Load()))
	return s.StableStore.SetUint64(key, v)
}

// electionGroup is a group with an established leader.
type electionGroup struct {
	t         *testing.T
	net       *pipeNetwork
	leader    *process
	followers []*process // by rank
	term      uint64     // the leader's
}

// testElections runs a test several times, because Raft's timers are random.
func testElections(t *testing.T, voters int, change func(*node), test func(t *testing.T, g *electionGroup)) {
	for range 5 {
		synctest.Test(t, func(t *testing.T) { test(t, newElectionGroup(t, voters, change)) })
	}
}

func newElectionGroup(t *testing.T, voters int, change func(*node)) *electionGroup {
	g := &electionGroup{t: t, net: newPipeNetwork()}
	var servers []raft.Server
	for i := range voters {
		servers = append(servers, raft.Server{ID: raft.ServerID(fmt.Sprint("n", i)), Address: raft.ServerAddress(fmt.Sprintf("n%d:1", i))})
	}
	for _, s := range servers {
		g.followers = append(g.followers, g.start(s, servers, change))
	}
	time.Sleep(2 * time.Second)
	g.leader = g.awaitLeader()
	g.followers = slices.DeleteFunc(g.followers, func(p *process) bool { return p == g.leader })
	slices.SortFunc(g.followers, func(a, b *process) int { return compareRanks(a.opts.Group, a.opts.ID, b.opts.ID) })
	g.term = g.leader.group.Term()
	must(t, g.leader.propose("first").wait(t))
	time.Sleep(time.Second)
	return g
}

func (g *electionGroup) start(self raft.Server, servers []raft.Server, change func(*node)) *process {
	p := &process{node: newNode(g.t, string(self.ID)), name: string(self.ID)}
	endpoint, err := peer.Listen(peer.Options{Network: pipeHost{g.net, p.name}, Secret: "s3cret", NodeID: func() string { return p.name },
		ClusterID: func() string { return "larder" }})
	must(g.t, err)
	began, o := time.Now(), &p.opts
	o.Bootstrap, o.Timeouts, o.Stalled = servers, Timeouts{}, p.stalled.Load
	o.Opening = 1000 * uint64(1+len(g.followers))
	o.Transport = NewNetwork(NetworkOptions{Endpoint: endpoint, Group: o.Group, Address: self.Address})
	hub := link.NewHub(link.HubOptions{Dial: func(ctx context.Context, id, address string) (net.Conn, error) {
		return endpoint.DialNode(ctx, address, id, peer.Service{Kind: peer.Streams})
	}})
	hub.Serve(endpoint.Serve(peer.Service{Kind: peer.Streams}))
	g.t.Cleanup(hub.Close)
	o.Link = &LinkOptions{Hub: hub, Host: new(linkPort)}
	o.Stable = slowStable{o.Stable, p}
	o.Uptime = func() time.Duration { return time.Since(began) }
	o.Patience = NewStarvationMeter(defaultHeartbeat, o.Uptime)
	p.log.onStore = func([]*raft.Log) error {
		time.Sleep(time.Duration(p.syncTime.Load()))
		return nil
	}
	if change != nil {
		change(p.node)
	}
	p.open()
	var measuring sync.WaitGroup
	measuring.Go(func() {
		for g.t.Context().Err() == nil {
			g.net.awaitRunning(p.name)
			sleep := o.Patience.Interval()
			o.Patience.Tick(sleep)
			time.Sleep(sleep)
		}
		o.Patience.Stop()
	})
	g.t.Cleanup(func() {
		measuring.Wait()
		p.close()
		must(g.t, endpoint.Close())
		time.Sleep(time.Second) // for the writes and dials that are asleep
	})
	return p
}

// awaitLeader waits until one of the followers serves.
func (g *electionGroup) awaitLeader() (leader *process) {
	g.t.Helper()
	eventually(g.t, "a leader", func() bool {
		i := slices.IndexFunc(g.followers, func(p *process) bool { return p.group.CanRead() })
		if i >= 0 {
			leader = g.followers[i]
		}
		return i >= 0
	})
	return leader
}

// reject ends the connections between the leader and the given followers, and refuses new ones.
func (g *electionGroup) reject(followers ...*process) {
	for _, f := range followers {
		g.net.setRejected(g.leader.name, f.name, true)
		g.net.reset(g.leader.name, f.name)
	}
}

// killLeader does to the followers what the end of the leader's process would.
func (g *electionGroup) killLeader() { g.reject(g.followers...) }

// pause pauses a process for the given time, and then returns.
func (g *electionGroup) pause(p *process, d time.Duration) {
	defer g.net.pause(p.name)()
	time.Sleep(d)
}

// wantSuccessor checks that a follower serves in the next term, so without a split vote, between the given times from now.
func (g *electionGroup) wantSuccessor(earliest, latest time.Duration) *process {
	g.t.Helper()
	began := time.Now()
	successor := g.awaitLeader()
	took, term := time.Since(began), successor.group.Term()
	g.t.Logf("a leader after %v", took)
	if took < earliest || took > latest || term != g.term+1 {
		g.t.Errorf("a leader serves after %v in term %d, want one after %v to %v in term %d", took, term, earliest, latest, g.term+1)
	}
	return successor
}

// wantSameLeader checks that no election takes place.
func (g *electionGroup) wantSameLeader() {
	g.t.Helper()
	time.Sleep(3 * time.Second)
	for _, p := range append(g.followers, g.leader) {
		if term := p.group.Term(); term != g.term {
			g.t.Errorf("%s is in term %d, want %d", p.name, term, g.term)
		}
	}
	must(g.t, g.leader.propose("still").wait(g.t))
}

// wantNoLoss checks that only Raft's timers can have caused an election, as in release 0.9.0.
func (g *electionGroup) wantNoLoss() {
	g.t.Helper()
	for _, p := range append(g.followers, g.leader) {
		if loss := p.group.watch.latestLoss.Load(); loss != nil {
			g.t.Errorf("%s has declared its leader lost after a silence of %v", p.name, loss.declaredAt-loss.lastHeard)
		}
	}
}

// electionTime covers the round trips of an election on new connections, and the turns of a few ranks.
const electionTime = 40 * time.Millisecond

func TestDeadLeaderIsReplacedAtOnce(t *testing.T) {
	for _, voters := range []int{3, 5} {
		testElections(t, voters, nil, func(t *testing.T, g *electionGroup) {
			g.killLeader()
			successor := g.wantSuccessor(0, electionTime)
			if successor != g.followers[0] {
				t.Errorf("%s leads, want %s, which ranks first", successor.name, g.followers[0].name)
			}
			g.leader, g.followers, g.term = successor, slices.DeleteFunc(g.followers, func(p *process) bool { return p == successor }), g.term+1
			g.wantSameLeader()
			for _, p := range append(g.followers, g.leader) {
				if got := p.group.raft().ReloadableConfig().HeartbeatTimeout; got != defaultHeartbeat {
					t.Errorf("the timeout of %s is %v, want %v", p.name, got, defaultHeartbeat)
				}
			}
		})
	}
}

func TestClosedLeaderIsReplacedAtOnce(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		g.leader.close()
		g.wantSuccessor(0, electionTime)
	})
}

func TestExtensionDoesNotDelayTheSuccessorOfADeadLeader(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		for _, f := range g.followers {
			g.pause(f, time.Second)
			time.Sleep(time.Second)
		}
		g.killLeader()
		g.wantSuccessor(0, electionTime)
	})
}

func TestSilentLeaderIsReplacedAtTheTimeout(t *testing.T) {
	for _, voters := range []int{3, 5} {
		testElections(t, voters, nil, func(t *testing.T, g *electionGroup) {
			must(t, g.leader.propose("last").wait(t))
			defer g.net.pause(g.leader.name)()
			g.wantSuccessor(defaultHeartbeat-5*time.Millisecond, defaultHeartbeat+electionTime)
		})
	}
}

func TestVoterWithTheLongerLogCampaignsNext(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		g.reject(g.followers[0])
		must(t, g.leader.propose("missed").wait(t))
		g.killLeader()
		if successor := g.wantSuccessor(0, electionTime); successor != g.followers[1] {
			t.Errorf("%s leads, which lacks an entry", successor.name)
		}
	})
}

// TestVotersThatNoticeAtDifferentTimesElectOnce shifts the two voters against each other in small steps, so that their
// requests cross in every way.
func TestVotersThatNoticeAtDifferentTimesElectOnce(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	for step := -30; step <= 30; step++ {
		synctest.Test(t, func(t *testing.T) {
			g := newElectionGroup(t, 3, nil)
			first, second := g.followers[0], g.followers[1]
			if step < 0 {
				first, second = second, first
			}
			g.reject(first)
			time.Sleep((time.Duration(step) * pipeLatency).Abs())
			g.reject(second)
			g.wantSuccessor(0, electionTime)
		})
	}
}

func TestSlowDisksSplitNoVote(t *testing.T) {
	const syncTime = 120 * time.Millisecond
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		for _, f := range g.followers {
			f.syncTime.Store(int64(syncTime / 2))
		}
		g.followers[0].syncTime.Store(int64(syncTime))
		g.killLeader()
		g.wantSuccessor(0, 8*syncTime)
	})
}

func TestSuccessorWaitsForPromises(t *testing.T) {
	testElections(t, 3, withLeases, func(t *testing.T, g *electionGroup) {
		g.killLeader()
		left := g.leader.group.lease.current.Load().expiresAt - g.leader.group.opts.LeaseClock()
		g.wantSuccessor(left+testPromise-testLease, testPromise+electionTime)
	})
}

func TestResetOfAllLinksDeposesNoLeader(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		for range 5 {
			for _, f := range g.followers {
				g.net.reset(g.leader.name, f.name)
			}
			time.Sleep(time.Second)
		}
		g.wantSameLeader()
		g.wantNoLoss()
	})
}

func TestFirewallBeforeOneFollowerDeposesNoLeader(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		rejected := g.followers[0]
		g.reject(rejected)
		g.wantSameLeader()
		g.net.setRejected(g.leader.name, rejected.name, false)
		g.wantSameLeader()
		eventually(t, "the follower catches up", rejected.stateIs("first", "still", "still"))
	})
}

// TestRefusalsAloneDeposeNoLeader closes the leader's port, while its own connections keep working.
func TestRefusalsAloneDeposeNoLeader(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		g.net.mu.Lock()
		delete(g.net.listeners, g.leader.name)
		g.net.mu.Unlock()
		g.leader.opts.Transport.(*Network).CloseStreams() // all but the links
		g.wantSameLeader()
		g.wantNoLoss()
	})
}

func TestLeaderThatStepsAsideIsLeftToRaftsTimers(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		g.leader.stalled.Store(true)
		g.awaitLeader()
		g.wantNoLoss()
	})
}

func TestLateLeaderIsLeftToRaftsTimers(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		must(t, g.leader.propose("before").wait(t))
		g.pause(g.leader, 300*time.Millisecond)
		g.wantSameLeader()
		g.pause(g.leader, time.Second)
		g.wantNoLoss()
	})
}

func TestNeedlessElectionIsNotRepeated(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		g.pause(g.leader, 600*time.Millisecond)
		time.Sleep(time.Second)
		for _, f := range g.followers {
			if until := time.Duration(f.group.watch.distrustsSilenceUntil.Load()); until < f.group.Uptime()+time.Minute {
				t.Errorf("%s will campaign at the timeout again within a minute", f.name)
			}
		}
	})
}

// TestCPUQuotasAreLeftToRaftsTimers lets each process run for a quarter of each 100 ms. Once the processes have noticed that,
// some of their pauses last for up to a second.
func TestCPUQuotasAreLeftToRaftsTimers(t *testing.T) {
	testElections(t, 3, nil, func(t *testing.T, g *electionGroup) {
		var throttled sync.WaitGroup
		for i, p := range append(g.followers, g.leader) {
			throttled.Go(func() {
				random := rand.New(rand.NewPCG(uint64(i), 1))
				for period := range 200 {
					time.Sleep(25 * time.Millisecond)
					pause := 75 * time.Millisecond
					if period > 50 && random.IntN(20) == 0 {
						pause += time.Duration(random.IntN(10)) * 100 * time.Millisecond
					}
					g.pause(p, pause)
				}
			})
		}
		throttled.Wait()
		g.wantNoLoss()
	})
}

func TestJudgeLeaderEvidence(t *testing.T) {
	const ms = time.Millisecond
	probed := func(count int, result probeResult, silence time.Duration) probeHistory {
		return probeHistory{count, result, silence}
	}
	for name, c := range map[string]struct {
		leaderEvidence
		distrusts bool
		want      watchStep
		allowed   time.Duration
	}{
		"healthy":                      {leaderEvidence{silence: 100 * ms}, false, keepWaiting, 150 * ms},
		"late":                         {leaderEvidence{silence: 250 * ms}, false, probeLeader, 150 * ms},
		"late, noticed late":           {leaderEvidence{silence: 900 * ms}, false, probeLeader, 50 * ms},
		"late, but running":            {leaderEvidence{silence: 900 * ms, probes: probed(1, probeAnswered, 251*ms)}, false, keepWaiting, 250 * ms},
		"late and refusing, connected": {leaderEvidence{silence: 251 * ms, probes: probed(1, probeRefused, 251*ms)}, false, keepWaiting, 149 * ms},
		"silent":                       {leaderEvidence{silence: 400 * ms, probes: probed(1, probeUnanswered, 400*ms)}, false, leaderIsSilent, 0},
		"silent after a pause":         {leaderEvidence{silence: 400 * ms, extension: 100 * ms}, false, keepWaiting, 250 * ms},
		"silent, distrusted":           {leaderEvidence{silence: time.Hour}, true, keepWaiting, 250 * ms},
		"disconnected":                 {leaderEvidence{disconnected: true}, false, probeLeader, 400 * ms},
		"disconnected, but running":    {leaderEvidence{disconnected: true, probes: probed(1, probeAnswered, 0)}, false, keepWaiting, 250 * ms},
		"exiting":                      {leaderEvidence{disconnected: true, probes: probed(1, probeFailed, 0)}, false, probeLeader, 400 * ms},
		"behind a proxy":               {leaderEvidence{disconnected: true, probes: probed(maxProbes, probeFailed, 0)}, false, keepWaiting, 250 * ms},
		"dead":                         {leaderEvidence{disconnected: true, probes: probed(1, probeRefused, 0)}, false, leaderIsDead, 0},
		"dead, with a promise":         {leaderEvidence{disconnected: true, probes: probed(1, probeRefused, 0), promised: 9 * ms}, false, keepWaiting, 9 * ms},
		"dead, distrusted":             {leaderEvidence{disconnected: true, probes: probed(1, probeRefused, 0)}, true, keepWaiting, 250 * ms},
	} {
		c.timeout, c.trustsSilence, c.trustsRefusal = defaultHeartbeat, !c.distrusts, !c.distrusts
		if got, allowed := c.judge(); got != c.want || allowed != c.allowed {
			t.Errorf("%s: got verdict %d for %v, want %d for %v", name, got, allowed, c.want, c.allowed)
		}
	}
}
