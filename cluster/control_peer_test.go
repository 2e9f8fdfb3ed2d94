package cluster

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
)

// TestControlAPIRequiresClusterSecret checks that a peer with a wrong secret is rejected, with an error that is not indeterminate.
func TestControlAPIRequiresClusterSecret(t *testing.T) {
	listen := func(n int, secret string) (*peer.Endpoint, *control.Client) {
		e, err := peer.Listen(peer.Options{
			Bind: []string{"127.0.0.1"}, Secret: secret,
			NodeID: func() string { return string(clustertest.ID(n)) }, ClusterID: func() string { return "" },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		c := control.NewClient(func(ctx context.Context, address string) (net.Conn, error) {
			return e.Dial(ctx, address, peer.Service{Kind: peer.Control})
		})
		t.Cleanup(c.Close)
		return e, c
	}
	e, _ := listen(1, "secret")
	handler := control.NewServer(idleControl(clustertest.ID(1))).Handler()
	server := &http.Server{Handler: handler, ReadHeaderTimeout: waitTimeout}
	served := make(chan error, 1)
	l := e.Serve(peer.Service{Kind: peer.Control})
	go func() { served <- server.Serve(l) }()
	defer func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	}()
	ctx := context.Background()
	_, trusted := listen(2, "secret")
	if p, err := trusted.Ping(ctx, e.Addr().String()); err != nil || p.Node != clustertest.ID(1) {
		t.Errorf("ping with the right secret: %v %+v", err, p)
	}
	if _, err := trusted.Join(ctx, e.Addr().String(), "", clustertest.Node(2, "")); err == nil || errors.Is(err, raftfsm.ErrIndeterminate) {
		t.Errorf("join through a non-member: %v", err)
	}
	_, untrusted := listen(3, "guess")
	if _, err := untrusted.Join(ctx, e.Addr().String(), "", clustertest.Node(3, "")); !errors.Is(err, peer.ErrSecret) || errors.Is(err, raftfsm.ErrIndeterminate) {
		t.Errorf("with a wrong secret: %v", err)
	}
}
