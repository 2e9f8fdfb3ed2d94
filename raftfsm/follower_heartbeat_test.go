package raftfsm

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestIdleFollowerGetsRegularHeartbeats spans several of Raft's calls. The heartbeats end with the term.
func TestIdleFollowerGetsRegularHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const span = 20 * time.Second
		g := newHookedGroup(t, Timeouts{})
		leader := g.electA()
		began := time.Now()
		var heartbeats, previous, longestGap atomic.Int64
		g.transports["a"].set(func() {
			g.transports["a"].appendEntry = func(to raft.ServerID, q *raft.AppendEntriesRequest, send func() error) error {
				if to != "b" {
					return send()
				}
				if isHeartbeat(q) {
					heartbeats.Add(1)
				}
				now := int64(time.Since(began))
				longestGap.Store(max(longestGap.Load(), now-previous.Swap(now)))
				return send()
			}
		})
		time.Sleep(span)
		due := int64(span / (defaultHeartbeat / heartbeatsPerTimeout))
		if got, limit := heartbeats.Load(), due+due/maxRepeatedHeartbeats+1; got > limit {
			t.Errorf("%d heartbeats in %v, want at most %d", got, span, limit)
		}
		if got, limit := time.Duration(longestGap.Load()), defaultHeartbeat*2/5; got > limit {
			t.Errorf("the follower got no message for %v, want at most %v", got, limit)
		}

		must(t, g.nodes["b"].group.sentry.startElection("b"))
		g.nodes["b"].ready()
		if synctest.Wait(); leader.group.State() == raft.Leader {
			t.Fatal("the old leader has not stepped down")
		}
		heartbeats.Store(0)
		time.Sleep(time.Second)
		if got := heartbeats.Load(); got > 0 {
			t.Errorf("the old leader has sent %d heartbeats, want none", got)
		}
	})
}

// TestIdleLeaderStepsDownForALaterTerm gives one follower a later term. Raft ignores the term in the response to a heartbeat, so that
// follower has no leader until Raft repeats the commit index.
func TestIdleLeaderStepsDownForALaterTerm(t *testing.T) {
	const limit = defaultHeartbeat*2/5 + 2*defaultCommit
	for idle := time.Second; idle < 2*time.Second; idle += 130 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			_, voters := diskVoters(t, fastSync, fastSync, fastSync)
			time.Sleep(idle)
			leader := voters[0].group.raft()
			later := leader.CurrentTerm() + 1
			must(t, voters[1].group.sentry.callRaft(&raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: later}))
			time.Sleep(limit)
			if synctest.Wait(); leader.State() == raft.Leader && leader.CurrentTerm() < later {
				t.Errorf("after %v: the leader has kept its term for %v", idle, limit)
			}
		})
	}
}

// TestHeartbeatsResumeSoonAfterEachFailure fails one heartbeat per second, as a proxy that resets connections does. Raft's backoff
// grows to half a timeout unless it learns of the successes in between.
func TestHeartbeatsResumeSoonAfterEachFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newHookedGroup(t, Timeouts{})
		g.electA()
		began := time.Now()
		var failsNext atomic.Bool
		var failedAt, failures, longestGap atomic.Int64
		g.transports["a"].set(func() {
			g.transports["a"].appendEntry = func(to raft.ServerID, q *raft.AppendEntriesRequest, send func() error) error {
				if to != "b" {
					return send()
				}
				now := int64(time.Since(began))
				if since := failedAt.Swap(0); since != 0 {
					longestGap.Store(max(longestGap.Load(), now-since))
				}
				if isHeartbeat(q) && failsNext.Swap(false) {
					failedAt.Store(now)
					failures.Add(1)
					return errUnreachable
				}
				return send()
			}
		})
		const rounds = 20
		time.Sleep(time.Second)
		for range rounds {
			failsNext.Store(true)
			time.Sleep(time.Second)
		}
		if got := failures.Load(); got != rounds {
			t.Errorf("%d heartbeats have failed, want %d", got, rounds)
		}
		if got, limit := time.Duration(longestGap.Load()), defaultHeartbeat*2/5; got > limit {
			t.Errorf("the follower got no message for %v after a failure, want at most %v", got, limit)
		}
	})
}
