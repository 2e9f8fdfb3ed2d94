package raftfsm

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// appenderFunc is an appender that calls itself.
type appenderFunc func(to raft.ServerID, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error

func (f appenderFunc) AppendEntries(id raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
	return f(id, q, a)
}

// transportOver returns the transport of a Raft instance that leads with c's followers, and reaches them through send.
func (c *testConfirmer) transportOver(send appenderFunc) *instanceTransport {
	c.followers.transport = send
	i := &instance{ready: make(chan struct{})}
	i.context, i.cancel = context.WithCancel(c.t.Context())
	close(i.ready)
	return &instanceTransport{sentry: &sentry{group: &Group{opts: Options{Uptime: c.now}, followers: c.followers}}, instance: i}
}

// TestFailedAppendBlocksUntilFollowerResponds checks that the error is withheld from Raft, which would back off
// exponentially, until the follower responds to any request or is removed, or the instance stops. Heartbeats fail at once.
func TestFailedAppendBlocksUntilFollowerResponds(t *testing.T) {
	for name, end := range map[string]func(*testConfirmer, *instance){
		"a response": func(c *testConfirmer, _ *instance) { c.exchange("b", 0, 3) },
		"a stop":     func(_ *testConfirmer, i *instance) { i.cancel() },
		"a removal": func(c *testConfirmer, _ *instance) {
			c.configure(voter("self"))
			c.followers.dropRemoved()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newTestConfirmer(t, voter("self"), voter("b"))
			transport := c.transportOver(func(raft.ServerID, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
				return errUnreachable
			})
			send := func(q *raft.AppendEntriesRequest) <-chan error {
				done := make(chan error, 1)
				go func() { done <- transport.AppendEntries("b", "b", q, &raft.AppendEntriesResponse{}) }()
				synctest.Wait()
				return done
			}
			if done := send(&raft.AppendEntriesRequest{Term: 3}); len(done) == 0 {
				t.Error("a heartbeat has not failed at once")
			}
			done := send(entryRequest())
			if len(done) > 0 {
				t.Errorf("AppendEntries returned before %s", name)
			}
			end(c, transport.instance)
			synctest.Wait()
			if len(done) == 0 || !errors.Is(<-done, errUnreachable) {
				t.Errorf("AppendEntries has not returned its error after %s", name)
			}
		})
	}
}

// TestSynthesizedHeartbeatResponseDoesNotAliasRequest checks the response to a skipped heartbeat. Raft reuses the
// request and decodes each response in place, so the next real response would overwrite the leader's ID with the
// follower's.
func TestSynthesizedHeartbeatResponseDoesNotAliasRequest(t *testing.T) {
	c := newTestConfirmer(t, voter("self"), voter("b")).at(100)
	c.followers.skipWindow = time.Second
	c.exchange("b", 100, 3)
	transport := c.transportOver(func(raft.ServerID, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
		return errUnreachable
	})
	var a raft.AppendEntriesResponse
	if err := transport.AppendEntries("b", "b", &raft.AppendEntriesRequest{RPCHeader: peerHeader("self"), Term: 3}, &a); err != nil || !a.Success {
		t.Fatalf("got %v and %+v, want a successful response", err, a)
	}
	if len(a.ID)+len(a.Addr) > 0 {
		t.Errorf("the response contains %q and %q from the request", a.ID, a.Addr)
	}
}
