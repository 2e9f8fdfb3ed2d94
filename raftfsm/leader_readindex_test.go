package raftfsm

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// hookedGroup is an in-memory group of the voters a, b and c and the learner n, each with a hookTransport. With
// quietTimeouts, only the test triggers elections and messages.
type hookedGroup struct {
	t          *testing.T
	nodes      map[string]*node
	transports map[string]*hookTransport
}

func newHookedGroup(t *testing.T, times Timeouts) *hookedGroup {
	g := &hookedGroup{t: t, nodes: map[string]*node{}, transports: map[string]*hookTransport{}}
	start := time.Now() // of the test, whose time may be simulated
	servers := []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"},
		{ID: "n", Address: "n", Suffrage: raft.Nonvoter}}
	for _, s := range servers {
		g.transports[string(s.ID)] = newHookTransport(string(s.ID))
	}
	for i, s := range servers {
		for _, other := range g.transports {
			g.transports[string(s.ID)].Connect(other.LocalAddr(), other.InmemTransport)
		}
		n := newNode(t, string(s.ID))
		n.opts.Opening = uint64(1000 * (i + 1))
		n.opts.Bootstrap = servers
		n.opts.Timeouts = times
		n.opts.Transport = g.transports[string(s.ID)]
		n.opts.Uptime = func() time.Duration { return time.Since(start) }
		g.nodes[string(s.ID)] = n.open()
	}
	t.Cleanup(func() {
		var answering sync.WaitGroup
		closed := make(chan struct{})
		for id, n := range g.nodes {
			n.close()
			answering.Go(func() { g.transports[id].rejectAll(closed) }) // so that the other replicas do not wait for its responses
		}
		close(closed)
		answering.Wait()
	})
	return g
}

// rejectAll fails all incoming requests until the channel is closed.
func (p *hookTransport) rejectAll(until chan struct{}) {
	for {
		select {
		case rpc := <-p.Consumer():
			rpc.Respond(nil, errUnreachable)
		case <-until:
			return
		}
	}
}

// electA starts an election on a and waits until it serves.
func (g *hookedGroup) electA() *node {
	g.t.Helper()
	a := g.nodes["a"]
	if err := a.group.sentry.startElection("a"); err != nil {
		g.t.Fatal(err)
	}
	return a.ready()
}

// waitCaughtUp waits until a replica's log is as long as that of a.
func (g *hookedGroup) waitCaughtUp(id string) {
	g.t.Helper()
	eventually(g.t, "the replica catches up", func() bool {
		return g.nodes[id].group.raft().LastIndex() == g.nodes["a"].group.raft().LastIndex()
	})
}

// quietTimeouts are so long that Raft sends no messages on its own.
var quietTimeouts = Timeouts{Heartbeat: time.Hour, Lease: time.Hour, Commit: time.Hour, Stuck: 10 * time.Millisecond,
	Proposal: time.Hour, Proof: time.Hour, Beat: -1}

func (n *node) prove() (proofResult, time.Duration) {
	v := make(proofResult, 1)
	after := n.group.Uptime()
	n.group.Prove(after, func(err error) { v <- err })
	return v, after
}

func TestProveSucceedsOnlyOnLeader(t *testing.T) {
	g := newHookedGroup(t, quietTimeouts)
	a := g.electA()
	for range 10 {
		v, after := a.prove()
		v.wantResult(t, nil)
		if a.group.Proven() < after {
			t.Fatal("Proven is earlier than the confirmed time")
		}
	}
	for _, id := range []string{"b", "n"} {
		v, _ := g.nodes[id].prove()
		v.wantResult(t, ErrNotLeader)
		if g.nodes[id].group.Proven() >= 0 {
			t.Fatal("Proven reports a time on a follower")
		}
	}
}

// TestLearnerResponsesDoNotConfirmLeadership covers a case in which Raft's VerifyLeader wrongly succeeds: only a
// learner responds, while the unreachable voters may have elected a new leader.
func TestLearnerResponsesDoNotConfirmLeadership(t *testing.T) {
	g := newHookedGroup(t, quietTimeouts)
	a := g.electA()
	g.transports["a"].set(func() {
		g.transports["a"].appendEntry = func(to raft.ServerID, _ *raft.AppendEntriesRequest, send func() error) error {
			if to != "n" {
				return errUnreachable
			}
			return send()
		}
	})
	v, after := a.prove()
	if err := a.group.raft().VerifyLeader().Error(); err != nil {
		t.Fatal("VerifyLeader no longer accepts a learner's response: ", err)
	}
	v.wantPending(t)
	if a.group.Proven() >= after {
		t.Fatal("a learner's response confirmed leadership")
	}
}

// TestResponsesToEarlierRequestsDoNotConfirmLeadership covers a case in which Raft's VerifyLeader wrongly succeeds: the
// response was already in flight when the check began, so an election may have happened since.
func TestResponsesToEarlierRequestsDoNotConfirmLeadership(t *testing.T) {
	g := newHookedGroup(t, quietTimeouts)
	a := g.electA()
	g.waitCaughtUp("b")
	onItsWay, release := make(chan struct{}), make(chan struct{})
	proofAsks, raftAsks := make(chan struct{}, 1), make(chan struct{}, 1)
	var sent atomic.Bool
	g.transports["a"].set(func() {
		g.transports["a"].appendEntry = func(to raft.ServerID, q *raft.AppendEntriesRequest, send func() error) error {
			switch {
			case to != "b":
			case isHeartbeat(q) && string(q.Addr) == "a": // Raft's have the leader's progress before the address
				wakeUp(proofAsks)
			case isHeartbeat(q):
				wakeUp(raftAsks)
			case sent.Load():
			case len(q.Entries) == 0: // Raft may still send one for the earlier entries; if it failed, the next entry would be held back
				return send()
			default:
				sent.Store(true)
				err := send()
				close(onItsWay)
				<-release
				return err
			}
			return errUnreachable
		}
	})
	o := a.propose("x")
	<-onItsWay // b has stored the entry and responded
	v, after := a.prove()
	<-proofAsks
	asked := a.group.raft().VerifyLeader()
	<-raftAsks
	close(release)
	if err := asked.Error(); err != nil {
		t.Fatal("VerifyLeader no longer accepts an earlier response: ", err)
	}
	if err := o.wait(t); err != nil {
		t.Fatal(err)
	}
	v.wantPending(t)
	if a.group.Proven() >= after {
		t.Fatal("an earlier response confirmed leadership")
	}
	g.transports["a"].set(func() { g.transports["a"].appendEntry = nil })
	eventually(t, "a later probe completes the first confirmation", func() bool {
		a.prove()
		return len(v) > 0
	})
	v.wantResult(t, nil)
}

// TestLeadershipLossFailsPendingConfirmations checks that a partitioned leader returns ErrNotLeader when it steps down.
func TestLeadershipLossFailsPendingConfirmations(t *testing.T) {
	times := shortTimeouts
	times.Proof = time.Hour
	g := newHookedGroup(t, times)
	var leader string
	eventually(t, "a leader", func() bool {
		for id, n := range g.nodes {
			if n.group.CanRead() {
				leader = id
			}
		}
		return leader != ""
	})
	g.transports[leader].set(func() { g.transports[leader].cut = true })
	v, _ := g.nodes[leader].prove()
	v.wantResult(t, ErrNotLeader)
}

func TestProveTimesOutWithoutQuorum(t *testing.T) {
	times := quietTimeouts
	times.Proof = time.Millisecond
	g := newHookedGroup(t, times)
	a := g.electA()
	g.transports["a"].set(func() { g.transports["a"].cut = true })
	v, _ := a.prove()
	v.wantResult(t, ErrUnproven)
}

// TestPartitionedVoterKeepsItsTerm checks that failed pre-votes do not raise a partitioned voter's term, so that it
// rejoins as a follower without deposing the leader.
func TestPartitionedVoterKeepsItsTerm(t *testing.T) {
	synctest.Test(t, testPartitionedVoterKeepsItsTerm)
}

func testPartitionedVoterKeepsItsTerm(t *testing.T) {
	times := shortTimeouts
	times.Stuck = time.Hour
	g := newHookedGroup(t, times)
	eventually(t, "a leader", func() bool {
		return g.nodes["a"].group.CanRead() || g.nodes["b"].group.CanRead() || g.nodes["c"].group.CanRead()
	})
	lost := "a"
	if g.nodes["a"].group.CanRead() {
		lost = "b"
	}
	for _, p := range g.transports { // partition it in both directions
		p.set(func() { p.cutFrom = raft.ServerID(lost) })
	}
	p := g.transports[lost]
	p.set(func() { p.cut, p.preVotes = true, 0 })
	r := g.nodes[lost].group.raft()
	campaigned := func(times int) func() bool {
		return func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.preVotes > 2*times && r.State() == raft.Candidate
		}
	}
	eventually(t, "the voter becomes a candidate", campaigned(3)) // so that no earlier vote is in flight
	term := r.CurrentTerm()
	eventually(t, "the voter has tried several pre-votes", campaigned(8))
	if got := r.CurrentTerm(); got != term {
		t.Fatalf("the term grew from %d to %d", term, got)
	}
	for _, p := range g.transports {
		p.set(func() { p.cutFrom, p.cut = "", false })
	}
	eventually(t, "the voter becomes a follower", func() bool {
		_, id := r.LeaderWithID()
		return id != "" && r.State() == raft.Follower
	})
}

// TestLeadershipTransferElectsTarget checks that the target accepts the term in TimeoutNow and becomes leader.
func TestLeadershipTransferElectsTarget(t *testing.T) {
	g := newHookedGroup(t, quietTimeouts)
	a := g.electA()
	g.waitCaughtUp("b")
	transferred := make(chan error, 1)
	go func() { transferred <- a.group.TransferLeadership("b", "b") }()
	g.nodes["b"].ready()
	if err := <-transferred; err != nil {
		t.Fatal(err)
	}
}
