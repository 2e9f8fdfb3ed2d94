package server

import (
	"context"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// wantPromptStop stops the server, and fails the test if that waits for commands in progress.
func (ts *testServer) wantPromptStop() {
	ts.t.Helper()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		ts.end(false)
	}()
	select {
	case <-ended:
	case <-time.After(servertest.Timeout):
		ts.t.Fatal("the server did not stop")
	}
}

// stuckTopology is a topology whose leadership transfers block until they are cancelled.
type stuckTopology struct {
	*fakeTopology
	begun chan struct{}
}

func (p stuckTopology) Transfer(ctx context.Context, _ uint32, _ string) error {
	p.begun <- struct{}{}
	<-ctx.Done()
	return context.Cause(ctx)
}

// TestServerDoesNotWaitForFailover checks that shutdown cancels a FAILOVER in progress instead of waiting for its timeout.
func TestServerDoesNotWaitForFailover(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	p := stuckTopology{newFakeTopology(1, 1), make(chan struct{})}
	ts.onLoop(func() { ts.host.Topology = p })
	ts.dial().Must("FAILOVER TIMEOUT 1000000000", "+OK\r\n")
	<-p.begun
	ts.wantPromptStop()
}

// TestServerDoesNotWaitForPopulate checks that shutdown interrupts an endless DEBUG POPULATE, even if none of its keys
// belong to this node.
func TestServerDoesNotWaitForPopulate(t *testing.T) {
	t.Parallel()
	ts := start(t, "cluster-enabled yes", "enable-debug-command yes")
	ts.freezeRouting()
	r := servertest.WithRemoteShard(ts.host.Node.Routing.Load(), ts.host.Node.Sole(), "10.0.0.9:7009")
	ts.host.Node.SetRouting(r)
	ts.dial().Send(servertest.Line("DEBUG POPULATE 1000000000000000"))
	ts.waitsFor("work", 1)
	ts.wantPromptStop()
}
