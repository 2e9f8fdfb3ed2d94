package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/node"
)

// TestAnnouncedAddressIsListenedOn checks that the cluster address that a node announces is one that it listens on, even if it connects
// to other nodes from a different one.
func TestAnnouncedAddressIsListenedOn(t *testing.T) {
	for _, c := range []struct{ bind, toMember, want string }{
		{"*", "10.0.0.7:40000", "10.0.0.7:16379"},
		{"10.0.0.5", "10.0.0.7:40000", "10.0.0.5:16379"},
		{"10.0.0.5 10.0.0.7", "10.0.0.7:40000", "10.0.0.7:16379"},
		{"127.0.0.3", "127.0.0.1:40000", "127.0.0.3:16379"},
	} {
		loaded, _, err := config.Load(config.Options{Version: node.Version, Args: []string{
			"--bind", c.bind, "--cluster-secret", "long enough to be one", "--port", "6379"}})
		if err != nil {
			t.Fatal(err)
		}
		if got := membership.AddressesOf(loaded.Load(), c.toMember).Peer; got != c.want {
			t.Errorf("bind %s, reached from %s: %s, want %s", c.bind, c.toMember, got, c.want)
		}
	}
}

// TestClusterPortRequiresAuthentication checks that the cluster port is opened only with cluster-secret or cluster TLS, and that
// directives which need the port are rejected without adequate authentication.
func TestClusterPortRequiresAuthentication(t *testing.T) {
	for _, c := range []struct{ directives, wantErr string }{
		{"", ""},
		{"--cluster-enabled yes --shards 4", ""},
		{"--requirepass p", ""},
		{"--cluster-port -1", ""},
		{"--cluster-port 7000", "cluster-port needs cluster-secret"},
		{"--cluster-join 127.0.0.1:7001", "cluster-join needs cluster-secret"},
		{"--cluster-port 7000 --cluster-join 127.0.0.1:7001 --cluster-secret s", ""},
		{"--cluster-port 7000 --tls-cluster yes", ""},
		{"--tls-cluster yes --tls-port 7001", "tls-cluster needs cluster-secret"},
		{"--tls-cluster yes --tls-port 7001 --tls-auth-clients optional", "tls-cluster needs cluster-secret"},
		{"--tls-cluster yes --tls-port 7001 --tls-auth-clients no", ""},
		{"--tls-cluster yes --tls-port 7001 --cluster-secret s", ""},
	} {
		loaded, _, err := config.Load(config.Options{Version: node.Version, Args: strings.Fields("--port 6379 " + c.directives)})
		if err != nil {
			t.Fatal(err)
		}
		v := loaded.Load()
		if err := membership.MayHavePeers(v); (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", c.directives, err)
		}
		guarded := strings.Contains(c.directives, "secret") || strings.Contains(c.directives, "tls-cluster")
		if a := membership.AddressesOf(v, ""); (len(a.PeerBind) > 0) != guarded {
			t.Errorf("%s: the cluster port would listen on %q", c.directives, a.PeerBind)
		}
	}
}

// TestClusterPortRejectsPeersWithoutSecret checks that a node without a cluster secret opens no cluster port, and that a node with one
// refuses every service to a peer that knows only the client password.
func TestClusterPortRejectsPeersWithoutSecret(t *testing.T) {
	port, other := servertest.FreePort(t), servertest.FreePort(t)
	alone := start(t, fmt.Sprintf("port %d", port), "requirepass p")
	if alone.host.Node.Member.Endpoint != nil {
		t.Errorf("the node has a cluster port at %s", alone.host.Node.Member.Endpoint.Addr())
	}
	if address, _, err := node.Where(context.Background(), net.JoinHostPort("127.0.0.1", strconv.Itoa(port))); err != nil || address != "" {
		t.Errorf("the node reports a cluster port at %q: %v", address, err)
	}
	ts := start(t, fmt.Sprintf("cluster-port %d", other), "cluster-secret s", "requirepass p")
	stranger, err := peer.Listen(peer.Options{Bind: []string{"127.0.0.1"}, Secret: "p", NodeID: func() string { return "stranger" },
		ClusterID: func() string { return ts.host.Node.Member.ID.Cluster }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stranger.Close() }()
	for _, s := range []peer.Service{{Kind: peer.Control}, {Kind: peer.Forward}, {Kind: peer.Raft}, {Kind: peer.Snapshot, Group: 1}} {
		if c, err := stranger.Dial(context.Background(), ts.host.Node.Member.Endpoint.Addr().String(), s); !errors.Is(err, peer.ErrSecret) {
			t.Errorf("%v: %v, %v", s, c, err)
		}
	}
}
