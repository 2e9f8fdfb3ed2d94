package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/link"
)

// testConfirmer is a confirmer and its followers, without Raft. The test controls its clock, its leadership and the responses to its
// probes.
type testConfirmer struct {
	*confirmer
	t      *testing.T
	clock  atomic.Int64
	term   atomic.Uint64 // 0 if it is not the leader
	ready  atomic.Bool
	mu     sync.Mutex
	config raft.Configuration
	probes chan pendingProbe

	stalled bool
	applied uint64
}

// pendingProbe is a heartbeat that waits for the test's response.
type pendingProbe struct {
	to     raft.ServerID
	q      *raft.AppendEntriesRequest
	answer chan error
}

func newTestConfirmer(t *testing.T, servers ...raft.Server) *testConfirmer {
	c := &testConfirmer{t: t, probes: make(chan pendingProbe, 16), applied: math.MaxUint64}
	c.confirmer = &confirmer{
		self: "self",
		now:  func() time.Duration { return time.Duration(c.clock.Load()) },
		leadingTerm: func() (uint64, bool) {
			term := c.term.Load()
			return term, term != 0
		},
		servingTerm: func() (uint64, bool) {
			term := c.term.Load()
			return term, term != 0 && c.ready.Load()
		},
		retryDelay: 50,
	}
	c.followers = &followerSet{self: "self", now: c.now, leader: c, confirmer: c.confirmer, transport: appenderFunc(c.awaitAnswer), logSync: newLogSync()}
	c.configure(servers...)
	c.ready.Store(true)
	c.term.Store(3)
	t.Cleanup(func() {
		c.close()
		for done := make(chan struct{}); ; {
			go func() { c.goroutines.Wait(); close(done) }()
			for {
				select {
				case w := <-c.probes:
					w.answer <- errUnreachable
				case <-done:
					return
				}
			}
		}
	})
	return c
}

// awaitAnswer passes a probe to the test, and waits for its result.
func (c *testConfirmer) awaitAnswer(to raft.ServerID, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	w := pendingProbe{to, q, make(chan error)}
	c.probes <- w
	*a = raft.AppendEntriesResponse{Term: q.Term, Success: true}
	return <-w.answer
}

func (c *testConfirmer) storedIndex() uint64               { return 0 }
func (c *testConfirmer) stepsAside() bool                  { return c.stalled }
func (c *testConfirmer) announceable(commit uint64) uint64 { return min(commit, c.applied) }
func (c *testConfirmer) announcement() announcement        { return announcement{} }
func (c *testConfirmer) needsPin(uint64) bool              { return false }
func (c *testConfirmer) owesRollback(uint64) bool          { return false }

func (c *testConfirmer) latestConfiguration() raft.Configuration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.config.Clone()
}

func (c *testConfirmer) configure(servers ...raft.Server) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.config.Servers = servers
}

func voter(id raft.ServerID) raft.Server    { return raft.Server{ID: id, Suffrage: raft.Voter} }
func nonvoter(id raft.ServerID) raft.Server { return raft.Server{ID: id, Suffrage: raft.Nonvoter} }

func (c *testConfirmer) at(now int64) *testConfirmer {
	c.clock.Store(now)
	return c
}

// exchange records a request of the given term, sent at the given time, and its successful response.
func (c *testConfirmer) exchange(id raft.ServerID, sent time.Duration, term uint64) {
	c.respond(id, sent, &raft.AppendEntriesRequest{Term: term}, &raft.AppendEntriesResponse{Term: term, Success: true})
}

// ackIndex records that a follower has acknowledged the entries up to index in term 3.
func (c *testConfirmer) ackIndex(id raft.ServerID, index, commit uint64) {
	c.respond(id, 0, &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: index, LeaderCommitIndex: commit}, &raft.AppendEntriesResponse{Term: 3, Success: true})
}

// respond records a request that was sent at the given time, and its response.
func (c *testConfirmer) respond(id raft.ServerID, sent time.Duration, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) {
	c.noteSend(q)
	must(c.t, c.followers.get(id).acknowledged(&exchange{request: q, sentAt: sent, leaseSentAt: sent}, a, nil, nil))
}

// pipelineTo returns a pipeline to a follower that never pauses. Its requests are dropped, and respondTo supplies the responses.
func (c *testConfirmer) pipelineTo(id raft.ServerID) *pipeline {
	hub := link.NewHub(link.HubOptions{Dial: func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, there) }()
		return here, nil
	}})
	c.t.Cleanup(hub.Close)
	s, err := hub.Open(c.t.Context(), string(id), "", 7, nil, func(*link.Stream) link.Receiver { return nil })
	must(c.t, err)
	p := newPipeline(c.t.Context(), c.followers.get(id), &streamRequests{stream: stream{s}})
	p.pause = func(*pipeline, *raft.AppendEntriesRequest) {}
	return p
}

// respondTo supplies the response to a request, and returns what Raft then reads from the pipeline.
func (p *pipeline) respondTo(f raft.AppendFuture, a raft.AppendEntriesResponse) (*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) {
	p.requests.receive(appendResponseMessage(nil, f.(*pipelineFuture).id, &a))
	f = <-p.Consumer()
	return f.Request(), f.Response()
}

// proofResult receives the result of a leadership confirmation.
type proofResult chan error

func (c *testConfirmer) prove(after time.Duration) proofResult {
	v := make(proofResult, 2)
	c.await(waiter{after: after, done: func(err error) { v <- err }})
	return v
}

func (v proofResult) wantResult(t *testing.T, want error) {
	t.Helper()
	select {
	case err := <-v:
		if !errors.Is(err, want) || (err == nil) != (want == nil) {
			t.Fatalf("got %v, want %v", err, want)
		}
	case <-time.After(testTimeout):
		t.Fatal("the confirmation did not complete")
	}
}

func (v proofResult) wantPending(t *testing.T) {
	t.Helper()
	select {
	case err := <-v:
		t.Fatalf("the confirmation completed with %v, want it pending", err)
	default:
	}
}

// TestLeadershipIsConfirmedUpToQuorumSendTime checks that confirmedUntil is the latest send time that a quorum of
// voters has acknowledged. Learners and non-members do not count.
func TestLeadershipIsConfirmedUpToQuorumSendTime(t *testing.T) {
	all := func(n int) (servers []raft.Server) {
		for i := range n {
			servers = append(servers, voter(raft.ServerID(fmt.Sprint(i))))
		}
		return append(servers, nonvoter("x"), nonvoter("y"), nonvoter("z"))
	}
	for _, c := range []struct {
		name    string
		servers []raft.Server
		sent    []time.Duration // of voters 0, 1, …
		want    time.Duration
	}{
		{"alone", append(all(0), voter("self")), nil, 1000},
		{"two, none answered", append(all(1), voter("self")), nil, unconfirmed},
		{"two", append(all(1), voter("self")), []time.Duration{10}, 10},
		{"three, none answered", append(all(2), voter("self")), nil, unconfirmed},
		{"three, one answered", append(all(2), voter("self")), []time.Duration{10}, 10},
		{"three", append(all(2), voter("self")), []time.Duration{10, 20}, 20},
		{"four, one answered", append(all(3), voter("self")), []time.Duration{10}, unconfirmed},
		{"four", append(all(3), voter("self")), []time.Duration{10, 30, 20}, 20},
		{"five", append(all(4), voter("self")), []time.Duration{40, 10, 30, 20}, 30},
		{"three others", all(3), []time.Duration{40, 10, 30}, 30},
		{"one other", all(1), []time.Duration{40}, 40},
		{"eleven", append(all(10), voter("self")), []time.Duration{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, 6},
		{"no voters", all(0), nil, unconfirmed},
	} {
		p := newTestConfirmer(t, c.servers...).at(1000)
		for i, sent := range c.sent {
			p.exchange(raft.ServerID(fmt.Sprint(i)), sent, 3)
		}
		for _, learner := range []raft.ServerID{"x", "y", "z", "stranger"} {
			p.exchange(learner, 999, 3)
		}
		if got := p.confirmedUntil(); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

func TestOnlySuccessfulResponsesOfCurrentTermConfirmLeadership(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"), voter("b")).at(100)
	c.exchange("a", 50, 2) // an earlier term
	if got := c.confirmedUntil(); got != unconfirmed {
		t.Fatal(got)
	}
	q := &raft.AppendEntriesRequest{Term: 3}
	c.respond("a", 60, q, &raft.AppendEntriesResponse{Term: 3})
	c.respond("a", 60, q, &raft.AppendEntriesResponse{Term: 4, Success: true})
	if got := c.confirmedUntil(); got != unconfirmed {
		t.Fatal(got)
	}
	c.exchange("a", 60, 3)
	c.exchange("a", 40, 3) // responses may arrive out of order
	c.exchange("b", 99, 2)
	if got := c.confirmedUntil(); got != 60 {
		t.Fatal(got)
	}
	c.term.Store(4)
	if got := c.confirmedUntil(); got != unconfirmed {
		t.Fatal(got)
	}
	c.exchange("b", 98, 3)
	if got := c.confirmedUntil(); got != unconfirmed {
		t.Fatal(got)
	}
	c.exchange("b", 99, 4)
	if got := c.confirmedUntil(); got != 99 {
		t.Fatal(got)
	}
	c.ready.Store(false)
	if got := c.confirmedUntil(); got != unconfirmed {
		t.Fatal(got)
	}
}

// TestConfirmationFollowsVoterChanges checks that a changed set of voters takes effect with the next response. That
// suffices because no second change can start before then.
func TestConfirmationFollowsVoterChanges(t *testing.T) {
	c := newTestConfirmer(t, voter("self")).at(100)
	if c.confirmedUntil() != 100 {
		t.Fatal("a sole voter is not confirmed up to the current time")
	}
	c.configure(voter("self"), nonvoter("a"))
	c.exchange("a", 10, 3)
	if c.confirmedUntil() != 100 {
		t.Fatal("a sole voter with a learner is not confirmed up to the current time")
	}
	c.configure(voter("self"), voter("a"))
	c.exchange("a", 20, 3)
	if got := c.confirmedUntil(); got != 20 {
		t.Fatal(got)
	}
	c.configure(voter("self"), voter("a"), voter("b"), voter("c"))
	c.exchange("a", 30, 3)
	if got := c.confirmedUntil(); got != unconfirmed {
		t.Fatal(got)
	}
}

// TestConfirmationOutcomes checks that a confirmation succeeds after the barrier and a quorum's response to a late
// enough request, and fails on loss of leadership, timeout or close.
func TestConfirmationOutcomes(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"), voter("b")).at(100)
	c.exchange("a", 90, 3)
	c.prove(90).wantResult(t, nil)
	late, later := c.prove(100), c.prove(105)
	c.exchange("b", 99, 3)
	late.wantPending(t)
	c.exchange("b", 100, 3)
	late.wantResult(t, nil)
	later.wantPending(t)
	c.ready.Store(false)
	c.exchange("a", 200, 3)
	later.wantPending(t) // the barrier has not been applied
	c.ready.Store(true)
	c.completeConfirmed()
	later.wantResult(t, nil)

	lost := c.prove(300)
	c.leadershipMayHaveChanged()
	lost.wantPending(t)
	c.term.Store(0)
	c.exchange("a", 300, 3)
	lost.wantPending(t)
	c.leadershipMayHaveChanged()
	lost.wantResult(t, ErrNotLeader)
	c.prove(300).wantResult(t, ErrNotLeader)
	if c.confirmedUntil() >= 0 {
		t.Fatal("leadership is confirmed on a replica that is not the leader")
	}

	c.term.Store(4)
	first := c.at(400).prove(400)
	second := c.at(401).prove(401)
	c.expire(400)
	first.wantResult(t, ErrUnproven)
	second.wantPending(t)
	c.close()
	second.wantResult(t, ErrClosed)
	c.prove(1).wantResult(t, ErrClosed)
}

func TestConfirmationReturnsErrBusyAtWaiterLimit(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"), voter("b"))
	for range maxWaiters {
		c.await(waiter{after: 1, done: func(error) {}})
	}
	c.prove(1).wantResult(t, ErrBusy)
}

// TestConcurrentConfirmationsShareProbes checks that a voter has at most one probe in flight, and that one further
// probe serves all confirmations that arrived in the meantime.
func TestConcurrentConfirmationsShareProbes(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"), voter("b"), nonvoter("x")).at(10)
	sent := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ID: []byte("self"), Addr: []byte("here")}, Term: 3,
		PrevLogEntry: 7, PrevLogTerm: 2, LeaderCommitIndex: 6, Entries: []*raft.Log{{}}}
	c.noteSend(sent)
	one := c.prove(10)
	first := <-c.probes // one response completes the quorum, so only one voter is probed
	if first.to != "a" {
		t.Fatal(first)
	}
	q := first.q
	if string(q.ID) != "self" || q.Term != 3 || string(q.Addr) != "here" || q.PrevLogEntry != 0 || q.PrevLogTerm != 0 ||
		q.LeaderCommitIndex != 0 || len(q.Entries) != 0 {
		t.Fatalf("the probe is not a Raft heartbeat: %+v", q)
	}
	var more []proofResult
	for i := range 100 {
		more = append(more, c.at(int64(20+i)).prove(time.Duration(20+i)))
	}
	if len(c.probes) != 0 {
		t.Fatal("a voter has two probes in flight")
	}
	first.answer <- nil
	one.wantResult(t, nil)
	next := <-c.probes // one probe for all confirmations that have arrived since the first
	for _, v := range more {
		v.wantPending(t)
	}
	next.answer <- nil
	for _, v := range more {
		v.wantResult(t, nil)
	}
	c.close()
	c.goroutines.Wait()
	if len(c.probes) != 0 {
		t.Fatal("a probe was sent with no confirmation pending")
	}
}

// TestSlowProbeFallsBackToOtherVoters checks that the remaining voters are probed after slowProbeThreshold.
func TestSlowProbeFallsBackToOtherVoters(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"), voter("b")).at(10)
	c.noteSend(&raft.AppendEntriesRequest{Term: 3})
	one := c.prove(10)
	a := <-c.probes
	c.probeAllOlderThan(slowProbeThreshold)
	if len(c.probes) != 0 {
		t.Fatal("all voters were probed before slowProbeThreshold")
	}
	c.at(10 + int64(slowProbeThreshold))
	c.probeAllOlderThan(slowProbeThreshold)
	b := <-c.probes
	if a.to != "a" || b.to != "b" {
		t.Fatal(a.to, b.to)
	}
	b.answer <- nil
	one.wantResult(t, nil)
	two := c.at(10 + 2*int64(slowProbeThreshold)).prove(10 + 2*slowProbeThreshold) // a has not responded yet, so b is probed
	if b = <-c.probes; b.to != "b" {
		t.Fatal(b.to)
	}
	b.answer <- nil
	two.wantResult(t, nil)
	a.answer <- nil
	c.close()
	c.goroutines.Wait()
}

// TestFailedProbeIsRetriedAfterDelay also checks that responses to Raft's own requests count during the delay.
func TestFailedProbeIsRetriedAfterDelay(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a")).at(10)
	c.noteSend(&raft.AppendEntriesRequest{Term: 3})
	one := c.prove(10)
	(<-c.probes).answer <- errUnreachable
	c.goroutines.Wait()
	two := c.at(59).prove(20)
	c.goroutines.Wait()
	if len(c.probes) != 0 {
		t.Fatal("the voter was probed again before retryDelay")
	}
	c.exchange("a", 15, 3)
	one.wantResult(t, nil)
	two.wantPending(t)
	three := c.at(60).prove(60)
	(<-c.probes).answer <- nil
	two.wantResult(t, nil)
	three.wantResult(t, nil)
}

// fakePipeline is a Raft pipeline whose responses the test supplies.
type fakePipeline struct {
	answers chan raft.AppendFuture
}

type fakeFuture struct {
	q   *raft.AppendEntriesRequest
	a   *raft.AppendEntriesResponse
	err error
}

func (f fakeFuture) Error() error                          { return f.err }
func (f fakeFuture) Start() time.Time                      { return time.Time{} }
func (f fakeFuture) Request() *raft.AppendEntriesRequest   { return f.q }
func (f fakeFuture) Response() *raft.AppendEntriesResponse { return f.a }

func (r *fakePipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	return fakeFuture{q, a, nil}, nil
}
func (r *fakePipeline) Consumer() <-chan raft.AppendFuture { return r.answers }
func (r *fakePipeline) Close() error                       { return nil }

// TestPipelinedResponsesConfirmTheirSendTime checks that a successful response confirms leadership as of its request's
// send time, and that all responses reach Raft in order.
func TestPipelinedResponsesConfirmTheirSendTime(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("a"))
	p := c.pipelineTo("a")
	var futures []raft.AppendFuture
	for i := range 4 {
		c.at(int64(10 * i))
		f, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 3}, new(raft.AppendEntriesResponse))
		if err != nil {
			t.Fatal(err)
		}
		futures = append(futures, f)
	}
	c.at(1000)
	responses := []raft.AppendEntriesResponse{{Term: 3, Success: true}, {Term: 3, Success: true}, {Term: 3}, {Success: true}}
	for i, want := range []time.Duration{0, 10, 10, 10} {
		if q, a := p.respondTo(futures[i], responses[i]); q != futures[i].Request() || a.Success != (i < 2) {
			t.Fatalf("Raft reads %+v for request %d", a, i)
		}
		if got := c.confirmedUntil(); got != want {
			t.Fatalf("after answer %d: %v", i, got)
		}
	}
	must(t, errors.Join(p.Close(), p.Close()))
}

// The removal of the last other voter commits without any acknowledgement.
func TestLastVoterConfirmsItsLeadershipAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, others := threeVoters(t, stableLeader)
		for _, n := range others {
			net.isolate(raft.ServerAddress(n.opts.ID))
			synctest.Wait()
			leader.group.Proven() // it caches the voters
			if err := leader.group.RemoveServer(n.opts.ID, 0); err != nil {
				t.Fatal(err)
			}
		}
		if took := timeWait(t, leader.proveNow); took > 0 || !leader.group.ServesAlone() {
			t.Errorf("the confirmation took %v, and ServesAlone is %t; want no time and true", took, leader.group.ServesAlone())
		}
	})
}
