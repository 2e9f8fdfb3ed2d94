package raftfsm

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

const (
	testPromise = defaultHeartbeat
	testLease   = testPromise / 100 * (100 - leaseMarginPercent)
)

func withLeases(n *node) { n.opts.LeaseReads, n.opts.Timeouts = true, Timeouts{} }

// leasedVoters opens three voters with lease reads, and waits until the leader holds a lease.
func leasedVoters(t *testing.T, change ...func(*node)) (net *network, leader *node, others []*node) {
	net, leader, others = threeVoters(t, append([]func(*node){withLeases}, change...)...)
	eventually(t, "a lease", leader.group.HoldsLease)
	time.Sleep(time.Second)
	return net, leader, others
}

// checkLeaseThroughout fails the test unless HoldsLease returns want for two seconds.
func checkLeaseThroughout(t *testing.T, n *node, want bool) {
	t.Helper()
	for range 200 {
		if got := n.group.HoldsLease(); got != want || !n.group.CanRead() {
			t.Fatalf("HoldsLease = %t, want %t; CanRead = %t", got, want, n.group.CanRead())
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// testHolder returns the leaseHolder of a leader with the given other members.
func testHolder(t *testing.T, others ...raft.Server) (*leaseHolder, *testConfirmer) {
	c := newTestConfirmer(t, append(others, voter("self"))...)
	c.followers.lease = &leaseHolder{now: c.now, maxPromise: testPromise, followers: c.followers}
	return c.followers.lease, c
}

// promised returns the response to a heartbeat with a promise of the given duration.
func promised(term uint64, d time.Duration) *raft.AppendEntriesResponse {
	a := &raft.AppendEntriesResponse{Term: term, Success: true}
	setPromise(a, d)
	return a
}

func TestLeaseExpiryFollowsQuorumOfPromises(t *testing.T) {
	const ms = time.Millisecond
	type promise struct {
		from             raft.ServerID
		term             uint64
		sentAt, duration time.Duration
	}
	all := []promise{{"b", 2, 0, testPromise}, {"c", 2, 0, testPromise}, {"d", 2, 0, testPromise}, {"e", 2, 0, testPromise}}
	for _, c := range []struct {
		name     string
		promises []promise
		want     time.Duration // 0 if there is no lease
	}{
		{"all voters", all, testLease},
		{"one voter is unknown", all[:3], 0},
		{"a minority renews", append(all[:4:4], promise{"b", 2, 100 * ms, testPromise}), testLease},
		{"a quorum renews", append(all[:4:4], promise{"b", 2, 100 * ms, testPromise}, promise{"c", 2, 50 * ms, testPromise}), 50*ms + testLease},
		{"a learner does not count", append(all[:4:4], promise{"b", 2, 100 * ms, testPromise}, promise{"n", 2, 100 * ms, testPromise}), testLease},
		{"shorter timeouts", append(all[:1:1], promise{"c", 2, 0, 100 * ms}, promise{"d", 2, 0, 50 * ms}, promise{"e", 2, 0, 50 * ms}), 90 * ms},
		{"longer timeouts", append(all[:4:4], promise{"b", 2, 0, time.Hour}, promise{"c", 2, 0, time.Hour}), testLease},
		{"a voter stops promising", append(all[:4:4], promise{"e", 2, ms, 0}), 0},
		{"an earlier term", append(all[:3:3], promise{"e", 1, 0, testPromise}), 0},
		{"a later term", append(all[:4:4], promise{"e", 3, 0, testPromise}), 0},
	} {
		h, leader := testHolder(t, voter("b"), voter("c"), voter("d"), voter("e"), nonvoter("n"))
		for _, p := range c.promises {
			leader.respond(p.from, p.sentAt, &raft.AppendEntriesRequest{Term: p.term}, promised(p.term, p.duration))
		}
		leader.at(int64(c.want - 1))
		if h.holds(2) != (c.want != 0) || h.holds(3) {
			t.Errorf("%s: the lease is %+v, want one until %v", c.name, h.current.Load(), c.want)
		}
		leader.at(int64(c.want))
		if h.holds(2) {
			t.Errorf("%s: the lease is %+v, want none from %v", c.name, h.current.Load(), c.want)
		}
	}
}

func TestLeaseStartsAtTheSendTime(t *testing.T) {
	h, leader := testHolder(t, voter("b"))
	slow := leader.at(5).transportOver(func(_ raft.ServerID, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
		leader.at(int64(time.Second))
		*a = *promised(q.Term, testPromise)
		return nil
	})
	must(t, slow.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 2}, new(raft.AppendEntriesResponse)))
	if got, want := h.current.Load(), (lease{2, 5 + testLease}); got == nil || *got != want {
		t.Errorf("the lease is %+v, want %+v", got, want)
	}
}

func TestLeaseIsRenewedWhileIdleAndUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, others := leasedVoters(t)
		checkLeaseThroughout(t, leader, true)
		for range 200 {
			if err := leader.propose("x").wait(t); err != nil || !leader.group.HoldsLease() || others[0].group.HoldsLease() {
				t.Fatalf("error %v; the leader holds a lease: %t, a follower: %t", err, leader.group.HoldsLease(), others[0].group.HoldsLease())
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// TestNoLeaseUnlessEveryVoterPromises adds and removes a voter without the option, which responds exactly like one of
// release 0.3.0.
func TestNoLeaseUnlessEveryVoterPromises(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, _ := threeVoters(t, withLeases, func(n *node) {
			if n.opts.ID == "c" {
				n.opts.LeaseReads, n.opts.Timeouts.Heartbeat = false, time.Hour
			}
		})
		checkLeaseThroughout(t, leader, false)
		if err := leader.group.DemoteVoter("c", 0); err != nil {
			t.Fatal(err)
		}
		checkLeaseThroughout(t, leader, true)
		if err := leader.group.AddVoter("c", "c", 0); err != nil {
			t.Fatal(err)
		}
		checkLeaseThroughout(t, leader, false)
	})
}

func TestNoLeaseDuringAConfigurationChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, others := leasedVoters(t)
		net.holdEntriesOf(raft.ServerAddress(leader.opts.ID), false)
		done := make(chan error)
		go func() { done <- leader.group.DemoteVoter(others[0].opts.ID, 0) }()
		synctest.Wait()
		checkLeaseThroughout(t, leader, false)
		net.heal()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		checkLeaseThroughout(t, leader, true)
	})
}

// TestLeaseExpiresDuringASuspension simulates a system suspend, which advances the lease clock, but neither Uptime nor
// Raft's timers.
func TestLeaseExpiresDuringASuspension(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var suspended atomic.Int64
		start := time.Now()
		net, leader, _ := leasedVoters(t, func(n *node) {
			n.opts.LeaseClock = func() time.Duration { return time.Since(start) + time.Duration(suspended.Load()) }
		})
		net.isolate(raft.ServerAddress(leader.opts.ID))
		synctest.Wait()
		suspended.Store(int64(testLease))
		if !leader.group.CanRead() || leader.group.HoldsLease() {
			t.Errorf("CanRead = %t, HoldsLease = %t; want true, false", leader.group.CanRead(), leader.group.HoldsLease())
		}
	})
}

// TestNoElectionDuringALease checks that voters keep their promises even if Raft's LeadershipTransfer flag makes them
// ignore their leader, as long as that leader has not released them.
func TestNoElectionDuringALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, leader, others := leasedVoters(t)
		net.isolate(raft.ServerAddress(leader.opts.ID))
		synctest.Wait()
		start := time.Now()
		left := leader.group.lease.current.Load().expiresAt - leader.group.opts.LeaseClock()
		if err := others[0].group.sentry.startElection(others[0].opts.ID); err != nil {
			t.Fatal(err)
		}
		eventually(t, "a new leader", func() bool { return slices.ContainsFunc(others, func(n *node) bool { return n.group.CanRead() }) })
		if took, want := time.Since(start), left+testPromise-testLease; took < want {
			t.Errorf("a leader was elected after %v, want at least %v", took, want)
		}
	})
}

func TestLeadershipTransferReleasesPromises(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, others := leasedVoters(t)
		start := time.Now()
		if err := leader.group.TransferLeadership(others[0].opts.ID, raft.ServerAddress(others[0].opts.ID)); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > testPromise/4 || leader.group.HoldsLease() {
			t.Errorf("the transfer took %v; the old leader holds a lease: %t", took, leader.group.HoldsLease())
		}
		eventually(t, "the new leader's lease", others[0].group.HoldsLease)
	})
}

// lateTimeoutNow fails TimeoutNow, and queues a function that delivers the request.
type lateTimeoutNow struct {
	Transport
	deliveries chan func() error
}

func (l lateTimeoutNow) TimeoutNow(id raft.ServerID, to raft.ServerAddress, q *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	l.deliveries <- func() error { return l.Transport.TimeoutNow(id, to, q, new(raft.TimeoutNowResponse)) }
	return errUnreachable
}

func TestNoLeaseWhileTimeoutNowMayArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deliveries := make(chan func() error, 1)
		net, leader, others := leasedVoters(t, func(n *node) { n.opts.Transport = lateTimeoutNow{n.opts.Transport, deliveries} })
		if err := leader.group.TransferLeadership(others[0].opts.ID, raft.ServerAddress(others[0].opts.ID)); !errors.Is(err, ErrNotReady) {
			t.Fatalf("TransferLeadership = %v, want ErrNotReady", err)
		}
		checkLeaseThroughout(t, leader, false)

		net.isolate(raft.ServerAddress(leader.opts.ID)) // does not affect TimeoutNow
		start := time.Now()
		if err := (<-deliveries)(); err != nil {
			t.Fatal(err)
		}
		others[0].ready()
		if took := time.Since(start); took > testPromise/4 || leader.group.HoldsLease() {
			t.Errorf("the election took %v; the old leader holds a lease: %t", took, leader.group.HoldsLease())
		}
	})
}

// loneVoter is replica "a" in a group of three. The test simulates its peers.
type loneVoter struct {
	*node
	transport *hookTransport
	peer      *raft.InmemTransport
}

func newLoneVoter(t *testing.T) *loneVoter {
	v := &loneVoter{node: newNode(t, "a")}
	withLeases(v.node)
	v.opts.Bootstrap = []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"}}
	v.start()
	t.Cleanup(func() { v.close() })
	time.Sleep(2 * testPromise)
	return v
}

func (v *loneVoter) start() {
	v.resetProcess()
	v.transport = newHookTransport("a")
	v.opts.Transport = v.transport
	_, v.peer = raft.NewInmemTransportWithTimeout("c", time.Minute)
	v.peer.Connect("a", v.transport.InmemTransport)
	v.open()
}

func peerHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

// heartbeat sends heartbeats from "b" through the queue and the fast path, and checks that both yield a promise.
func (v *loneVoter) heartbeat(term uint64) {
	v.t.Helper()
	q := &raft.AppendEntriesRequest{RPCHeader: peerHeader("b"), Term: term}
	var queued raft.AppendEntriesResponse
	if err := v.peer.AppendEntries("a", "a", q, &queued); err != nil {
		v.t.Fatal(err)
	}
	answer := make(chan raft.RPCResponse, 1)
	v.transport.handle(raft.RPC{Command: q, RespChan: answer})
	for _, a := range []*raft.AppendEntriesResponse{&queued, (<-answer).Response.(*raft.AppendEntriesResponse)} {
		if got := promiseOf(a); !a.Success || got != v.group.opts.Timeouts.Heartbeat {
			v.t.Fatalf("success: %t, promise %v, want %v", a.Success, got, v.group.opts.Timeouts.Heartbeat)
		}
	}
}

// checkVoteDelay requests a vote for "c", as after a leadership transfer, and checks when it is granted.
func (v *loneVoter) checkVoteDelay(term uint64, candidate []byte, want time.Duration) {
	v.t.Helper()
	//lint:ignore SA1019 The unused field carries the released term.
	q := &raft.RequestVoteRequest{RPCHeader: peerHeader("c"), Term: term, Candidate: candidate, LastLogIndex: 9, LastLogTerm: 1, LeadershipTransfer: true}
	var a raft.RequestVoteResponse
	start := time.Now()
	err := v.peer.RequestVote("a", "a", q, &a)
	if took := time.Since(start); err != nil || !a.Granted || took != want {
		v.t.Errorf("granted: %t after %v with error %v, want a vote after %v", a.Granted, took, err, want)
	}
}

func TestVoteWaitsForThePromise(t *testing.T) {
	for name, c := range map[string]struct {
		candidate []byte
		want      time.Duration
	}{
		"no release":                 {[]byte("c"), testPromise},
		"release of an earlier term": {encodeNumber(termPrefix, 4), testPromise},
		"release":                    {encodeNumber(termPrefix, 5), 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newLoneVoter(t)
				v.heartbeat(5)
				v.checkVoteDelay(6, c.candidate, c.want)
			})
		})
	}
}

func TestPromiseSurvivesARestart(t *testing.T) {
	for name, change := range map[string]func(*loneVoter){
		"same options":    func(*loneVoter) {},
		"option off":      func(v *loneVoter) { v.opts.LeaseReads = false },
		"shorter timeout": func(v *loneVoter) { v.opts.Timeouts.Heartbeat = testPromise / 4 },
		"crash between the new term and the vote": func(v *loneVoter) {
			if err := v.opts.Stable.SetUint64(keyCurrentTerm, 6); err != nil {
				v.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newLoneVoter(t)
				v.heartbeat(5)
				v.close()
				change(v)
				v.start()
				v.checkVoteDelay(6, nil, testPromise)

				synctest.Wait()
				v.close()
				v.start()
				want := time.Duration(0)
				if v.opts.LeaseReads {
					want = v.group.opts.Timeouts.Heartbeat
				}
				v.checkVoteDelay(7, nil, want)
			})
		})
	}
}

// TestPromiseSurvivesANewRaftInstance replaces the Raft instance, as a snapshot install does. The new instance does not
// know the leader, but its vote must still wait for the promise to expire.
func TestPromiseSurvivesANewRaftInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newLoneVoter(t)
		v.heartbeat(5)
		v.group.replaceInstance(v.group.running.Load(), "restarting")
		v.checkVoteDelay(6, nil, testPromise)
	})
}

func TestSoleVoterWithLeaseReadsStartsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, start := newNode(t, "a"), time.Now()
		withLeases(n)
		defer n.open().ready().close()
		if took := time.Since(start); took > testPromise/4 || !n.group.ServesAlone() {
			t.Errorf("ready after %v; ServesAlone = %t", took, n.group.ServesAlone())
		}
	})
}
