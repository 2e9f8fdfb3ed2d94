package cluster

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestMayReplace(t *testing.T) {
	for _, c := range []struct {
		successor, leader Fitness
		required, balance bool
	}{
		{Fit, Fit, true, true},
		{UnfitRecovering, Fit, true, false},
		{UnfitIndexing, Fit, false, false},
		{UnfitIndexing, UnfitIndexing, true, false},
		{UnfitSlow, Fit, false, false},
		{UnfitSlow, UnfitSlow, false, false},
		{UnfitFailed, UnfitSlow, false, false},
		{UnfitStarting, Fit, false, false},
		{UnfitSlow, UnfitDamaged, true, false},
		{UnfitStarting, UnfitStopping, true, false},
		{UnfitStalled, UnfitStopping, false, false},
		{UnfitStopping, UnfitStopping, false, false},
		{"from-a-later-release", Fit, false, false},
	} {
		if required, balance := c.successor.MayReplace(c.leader, false), c.successor.MayReplace(c.leader, true); required != c.required || balance != c.balance {
			t.Errorf("%s may replace %s: %t, and for balance %t; want %t and %t", c.successor, c.leader, required, balance, c.required, c.balance)
		}
	}
}

func TestHealthRequests(t *testing.T) {
	ask := func(handler http.Handler, node NodeID) (*Health, error) {
		server := httptest.NewServer(handler)
		defer server.Close()
		c := NewClient(func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		})
		defer c.Close()
		return c.Health(t.Context(), server.Listener.Addr().String(), node, 7)
	}
	o := idleControl(id(1))
	o.Health = func(group uint32) Health { return Health{Fitness: Fit, Latency: int64(group)} }
	handler := NewServer(o).Handler()
	if h, err := ask(handler, id(1)); err != nil || *h != (Health{Fitness: Fit, Latency: 7}) {
		t.Errorf("got %v, %v", h, err)
	}
	if h, err := ask(handler, id(2)); err == nil {
		t.Errorf("another node at the same address answers %v", h)
	}
}

func TestOutlookNamesUnhealthyDisks(t *testing.T) {
	r := Report{Nodes: []NodeReport{{Node: Node{ID: id(1), Client: "a:1"}, Answers: true, Health: &Health{Disk: "slow"}}, {Answers: true}}}
	if got, want := r.Outlook(), "Node a:1 has a slow disk"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}
