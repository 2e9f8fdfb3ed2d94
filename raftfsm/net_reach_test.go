package raftfsm

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// unreachableTransport fails every AppendEntries.
type unreachableTransport struct {
	Transport
	called chan struct{}
}

func (d unreachableTransport) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	d.called <- struct{}{}
	return errUnreachable
}

// TestFailedAppendBlocksUntilFollowerResponds checks that the error is withheld from Raft, which would back off
// exponentially, until the follower responds to any request or the instance stops. Heartbeats fail at once.
func TestFailedAppendBlocksUntilFollowerResponds(t *testing.T) {
	n := newNode(t, "a").open().ready()
	defer n.close()
	d := unreachableTransport{n.opts.Transport, make(chan struct{}, 1)}
	i := &instance{ready: make(chan struct{})}
	i.context, i.cancel = context.WithCancel(context.Background())
	close(i.ready)
	transport := &instanceTransport{sentry: newSentry(d, n.group.confirmer), group: n.group, instance: i}
	transport.sentry.start(n.group)
	defer func() { _ = transport.sentry.close() }()
	send := func(q *raft.AppendEntriesRequest) <-chan error {
		done := make(chan error, 1)
		go func() { done <- transport.AppendEntries("b", "b", q, &raft.AppendEntriesResponse{}) }()
		<-d.called
		return done
	}
	entries := &raft.AppendEntriesRequest{PrevLogEntry: 4}
	if err := <-send(&raft.AppendEntriesRequest{}); !errors.Is(err, errUnreachable) {
		t.Error("a heartbeat: ", err)
	}
	done := send(entries)
	select {
	case <-done:
		t.Error("AppendEntries returned before the follower responded")
	default:
	}
	n.group.reachability.noteResponse("b")
	if err := <-done; !errors.Is(err, errUnreachable) {
		t.Error(err)
	}
	done = send(entries)
	i.cancel()
	if err := <-done; !errors.Is(err, errUnreachable) {
		t.Error(err)
	}
}

// TestSynthesizedHeartbeatResponseDoesNotAliasRequest checks the response to a skipped heartbeat. Raft reuses the
// request and decodes each response in place, so the next real response would overwrite the leader's ID with the
// follower's.
func TestSynthesizedHeartbeatResponseDoesNotAliasRequest(t *testing.T) {
	synctest.Test(t, testSynthesizedHeartbeatResponseDoesNotAliasRequest)
}

func testSynthesizedHeartbeatResponseDoesNotAliasRequest(t *testing.T) {
	_, leader, others := threeVoters(t)
	all, synthesized := append(others, leader), 0
	eventually(t, "a heartbeat response is synthesized", func() bool { // leadership may change on a slow machine
		leader = waitForLeader(t, all)
		follower := all[0]
		if follower == leader {
			follower = all[1]
		}
		q := &raft.AppendEntriesRequest{Term: leader.group.Stats().Term}
		q.ID, q.Addr = []byte("leader"), []byte("leader")
		for range 20 {
			var a raft.AppendEntriesResponse
			if err := leader.group.sentry.AppendEntries(follower.opts.ID, raft.ServerAddress(follower.opts.ID), q, &a); err != nil {
				break
			}
			if len(a.ID)+len(a.Addr) == 0 { // a real response has the follower's ID and address
				synthesized++
			}
			for _, b := range [][]byte{a.ID, a.Addr} {
				if len(b) > 0 && (&b[0] == &q.ID[0] || &b[0] == &q.Addr[0]) {
					t.Fatal("the response shares memory with the request")
				}
			}
		}
		return synthesized > 0
	})
}
