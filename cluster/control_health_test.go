package cluster

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

func TestHealthRequests(t *testing.T) {
	ask := func(handler http.Handler, node metadata.NodeID) (*plan.Health, error) {
		server := httptest.NewServer(handler)
		defer server.Close()
		c := control.NewClient(func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		})
		defer c.Close()
		return c.Health(t.Context(), server.Listener.Addr().String(), node, 7)
	}
	o := idleControl(clustertest.ID(1))
	o.Health = func(group uint32) plan.Health { return plan.Health{Fitness: plan.Fit, Latency: int64(group)} }
	handler := control.NewServer(o).Handler()
	if h, err := ask(handler, clustertest.ID(1)); err != nil || *h != (plan.Health{Fitness: plan.Fit, Latency: 7}) {
		t.Errorf("got %v, %v", h, err)
	}
	if h, err := ask(handler, clustertest.ID(2)); err == nil {
		t.Errorf("another node at the same address answers %v", h)
	}
}
