package server

import (
	"context"
	"testing"
	"time"

	"github.com/larder-db/larder/server/servertest"
)

// endsSoon wants a server to end without waiting for what clients have begun.
func (ts *testServer) endsSoon() {
	ts.t.Helper()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		ts.end(false)
	}()
	select {
	case <-ended:
	case <-time.After(servertest.Timeout):
		ts.t.Fatal("the server does not end")
	}
}

// patientTopology hands leadership over to nobody, for as long as it may.
type patientTopology struct {
	*fakeTopology
	begun chan struct{}
}

func (p patientTopology) Transfer(ctx context.Context, _ uint32, _ string) error {
	p.begun <- struct{}{}
	<-ctx.Done()
	return context.Cause(ctx)
}

func TestServerDoesNotWaitForFailover(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	p := patientTopology{newFakeTopology(1, 1), make(chan struct{})}
	ts.onLoop(func() { ts.host.Topology = p })
	ts.dial().Must("FAILOVER TIMEOUT 1000000000", "+OK\r\n")
	<-p.begun
	ts.endsSoon()
}

// TestServerDoesNotWaitForPopulate has a node write more keys than anybody lives to see, none of which are its own.
func TestServerDoesNotWaitForPopulate(t *testing.T) {
	t.Parallel()
	ts := start(t, "cluster-enabled yes", "enable-debug-command yes")
	ts.host.Node.Member.Stop() // nobody else is to change the routing
	ts.host.Node.Member.Following.Wait()
	r := servertest.WithRemoteShard(ts.host.Node.Routing.Load(), ts.host.Node.Sole(), "10.0.0.9:7009")
	ts.host.Node.SetRouting(r)
	ts.dial().Send(servertest.Line("DEBUG POPULATE 1000000000000000"))
	ts.waitsFor("work", 1)
	ts.endsSoon()
}
