package server

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/session"
)

// TestClusterMapFromMetadata checks that the map that clients see is derived from the cluster metadata and local liveness: addresses,
// leaders, down nodes and migrations in progress.
func TestClusterMapFromMetadata(t *testing.T) {
	t.Parallel()
	id := func(n int) metadata.NodeID { return metadata.NodeID(fakeID(n)) }
	d := &metadata.Cluster{
		ClusterID: strings.Repeat("c", 40), Epoch: 9,
		Nodes: []metadata.Node{{ID: id(1), Client: "10.0.0.1:7001", Secure: "10.0.0.1:7101", Peer: "10.0.0.1:17001"}, {ID: id(2), Client: "[::1]:7002", Peer: "[::1]:17002"},
			{ID: id(3), Client: "c.example:7003", Peer: "c.example:17003", State: metadata.NodeGone}},
		Shards: []metadata.Shard{
			{ID: 1, Slots: []metadata.Range{{From: 0, To: 99}}, Replicas: []metadata.NodeID{id(1), id(2)}, Leader: id(2), Term: 4},
			{ID: 2, Slots: []metadata.Range{{From: 100, To: 16383}}, Replicas: []metadata.NodeID{id(2), id(1)}, Leader: id(3), Term: 6},
			{ID: 3, Replicas: []metadata.NodeID{id(2)}},
		},
		Migrations: []metadata.Migration{{From: 2, To: 1, Slots: []metadata.Range{{From: 100, To: 101}}, State: metadata.MigrationCopying},
			{From: 1, To: 2, Slots: []metadata.Range{{From: 5, To: 5}}, State: metadata.MigrationFlipped}},
	}
	got := membership.MapOf(metadata.NewView(d), id(1), membership.Liveness{
		Leader: func(shard uint32) (metadata.NodeID, uint64) {
			if shard == 1 {
				return id(1), 5
			}
			return "", 0
		},
		Down: func(node metadata.NodeID) bool { return node == id(2) },
	})
	want := &membership.ClusterMap{ID: d.ClusterID, Epoch: 9, Self: fakeID(1),
		Nodes: []membership.ClusterNode{{ID: fakeID(1), Host: "10.0.0.1", Port: 7001, TLSPort: 7101, PeerPort: 17001}, {ID: fakeID(2), Host: "::1", Port: 7002, PeerPort: 17002, Down: true},
			{ID: fakeID(3), Host: "c.example", Port: 7003, PeerPort: 17003, Down: true}},
		Shards: []membership.ClusterShard{
			{ID: 1, Slots: []metadata.Range{{From: 0, To: 99}}, Leader: fakeID(1), Led: true, Term: 5, Replicas: []string{fakeID(1), fakeID(2)}, Voters: 1},
			{ID: 2, Slots: []metadata.Range{{From: 100, To: 16383}}, Leader: fakeID(3), Term: 6, Replicas: []string{fakeID(2), fakeID(1), fakeID(3)}, Voters: 1},
			{ID: 3, Leader: fakeID(2), Replicas: []string{fakeID(2)}, Voters: 1},
		},
		Moves: []membership.SlotMove{{Slots: []metadata.Range{{From: 100, To: 101}}, From: 2, To: 1}},
	}
	if n := got.Node(fakeID(3)); n != &got.Nodes[2] || got.Node(fakeID(4)) != nil {
		t.Errorf("looking up the third node returned %+v", n)
	}
	if got = (&membership.ClusterMap{ID: got.ID, Epoch: got.Epoch, Self: got.Self, Nodes: got.Nodes, Shards: got.Shards, Moves: got.Moves}); !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// TestForwardOverThePeerPort checks that forwarding works over real cluster port connections, including pipelines and large values, and
// follows a change of leader.
func TestForwardOverThePeerPort(t *testing.T) {
	t.Parallel()
	f := newFakeTopology(3, 1)
	var ends []*peer.Endpoint
	var servers []*testServer
	for n := 1; n <= 3; n++ {
		e, err := peer.Listen(peer.Options{Bind: []string{"127.0.0.1"}, Secret: "a secret of this test", Clock: time.Now, Random: cryptorand.Reader,
			NodeID: func() string { return fakeID(n) }, ClusterID: func() string { return strings.Repeat("c", 40) }})
		if err != nil {
			t.Fatal(err)
		}
		ends = append(ends, e)
		ts := start(t, "io-threads 1")
		servers = append(servers, ts)
		if err := ts.host.ServeLinks(e.Serve(peer.Service{Kind: peer.Link})); err != nil {
			t.Fatal(err)
		}
	}
	for i, ts := range servers {
		ts.forwardTo(&session.Forwarding{
			Leads:  func() bool { return f.Map().Shards[0].Leads(fakeID(i + 1)) },
			Leader: func() string { return f.Map().Shards[0].Leader },
			DialLink: func(ctx context.Context, node string) (net.Conn, error) {
				for n := range ends {
					if node == fakeID(n+1) {
						return ends[i].Dial(ctx, ends[n].Addr().String(), peer.Service{Kind: peer.Link})
					}
				}
				return nil, fmt.Errorf("no node %s", node)
			},
		})
	}
	t.Cleanup(func() {
		for i := range servers {
			servers[i].end(false)
			if err := ends[i].Close(); err != nil {
				t.Error(err)
			}
		}
	})
	c, direct, second := servers[2].dial(), servers[0].dial(), servers[1].dial()
	big := strings.Repeat("x", 3<<20)
	for i := range 50 {
		c.Send(servertest.Encode("RPUSH", "list", fmt.Sprint(i)))
	}
	for i := range 50 {
		c.Want(fmt.Sprintf(":%d\r\n", i+1))
	}
	if got := c.Do("SET", "big", big); got != "+OK\r\n" {
		t.Fatalf("%.100q", got)
	}
	if got := direct.Do("GET", "big"); got != servertest.Bulk(big) {
		t.Errorf("%.100q", got)
	}
	if got := c.Do("GET", "big"); got != servertest.Bulk(big) {
		t.Errorf("%.100q", got)
	}
	before := f.Map()
	f.change(func(m *membership.ClusterMap) { m.Shards[0].Leader = fakeID(2) })
	for _, ts := range servers {
		ts.topologyChanged(before, f.Map())
	}
	second.Must("SET where second", "+OK\r\n")
	c.Must("GET where", servertest.Bulk("second"))
	direct.Must("GET where", servertest.Bulk("second"))
}
