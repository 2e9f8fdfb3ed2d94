package cluster

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
)

// admin serves the node's admin API in memory, and returns a client for it.
func (n *testNode) admin(token string) *admin.Client {
	h, err := admin.Handler(admin.Options{Source: control.Source{Self: n.self.ID, Meta: n.meta.Load(), Client: n.client, Replicas: n.openReplicas, Markable: n.markable}, RestorePoints: &memoryRestorePoints{}, Local: n.local, Access: admin.Access{Token: token}, Release: "1.0"})
	n.w.check(err)
	l := newPipeListener()
	s := &http.Server{Handler: h}
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(l) })
	connections := &http.Transport{DialContext: l.dial}
	n.w.t.Cleanup(func() {
		connections.CloseIdleConnections()
		_ = s.Close()
		serving.Wait()
	})
	return &admin.Client{Address: "localhost", Token: token, HTTP: &http.Client{Transport: connections}}
}

// TestAdminAPIManagesCluster calls the routes for status, moves, migrations, shards and the replication factor, with valid and invalid
// requests.
func TestAdminAPIManagesCluster(t *testing.T) { inSimulatedTime(t, testAdminAPIManagesCluster) }

func testAdminAPIManagesCluster(t *testing.T, w *testNetwork) {
	nodes := w.startCluster(2, 4)
	w.eventually("all nodes have joined", func() bool { return len(nodes[0].currentMetadata().Nodes) == 4 })
	c := nodes[1].admin("secret")
	ctx := context.Background()
	var r status.Report
	w.eventually("the cluster converges", func() bool {
		var err error
		r, err = c.Status(ctx)
		return err == nil && r.Settled && len(r.Nodes) == 4 && len(r.Groups[1].Replicas) == 3 && w.converged(nodes...)
	})
	if len(r.Groups) != 3 || r.Groups[0].Voters != 3 || r.Groups[1].Voters != 3 || !r.Nodes[3].Answers {
		t.Errorf("unexpected status: %+v", r)
	}
	call := func(method, path string, body, out any) {
		t.Helper()
		if err := c.Call(ctx, method, path, body, out); err != nil {
			t.Errorf("%s %s: %v", method, path, err)
		}
	}
	refused := func(want, method, path string, body any) {
		t.Helper()
		if err := c.Call(ctx, method, path, body, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s %s: wanted %q, got %v", method, path, want, err)
		}
	}
	s := nodes[1].currentMetadata().Shards[0]
	to := plan.MissingFrom([]metadata.NodeID{clustertest.ID(1), clustertest.ID(2), clustertest.ID(3), clustertest.ID(4)}, s.Replicas)[0]
	from := nodes[0].currentMetadata().Node(s.Replicas[1]).Client
	var move admin.Accepted
	call(http.MethodPost, "/v1/moves", admin.StartMove{Shard: s.ID, From: from, To: string(to)}, &move)
	if move.ID == 0 {
		t.Errorf("the move has no ID: %+v", move)
	}
	w.eventually("the move ends", func() bool {
		var m status.MoveReport
		err := c.Call(ctx, http.MethodGet, "/v1/moves/"+itoa(move.ID), nil, &m)
		return err != nil && strings.Contains(err.Error(), "no such move")
	})
	w.eventually("the source node has no replica left", func() bool { // the cluster may move another replica first, to balance
		err := c.Call(ctx, http.MethodPost, "/v1/moves", admin.StartMove{Shard: s.ID, From: from, To: string(to)}, nil)
		return err != nil && strings.Contains(err.Error(), "has no replica")
	})
	refused("is not a member", http.MethodPost, "/v1/moves", admin.StartMove{Shard: s.ID, From: "nobody", To: string(to)})
	refused("matches 4 nodes", http.MethodPost, admin.NodePath("000", "/drain"), nil)
	refused("no move 99", http.MethodPost, "/v1/moves/99/pause", nil)
	refused("validation failed", http.MethodPost, "/v1/moves", map[string]any{"shard": "x"})
	refused("owns", http.MethodDelete, "/v1/shards/1", nil)

	var migration admin.Accepted
	call(http.MethodPost, "/v1/migrations", admin.StartMigration{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 99}}}, &migration)
	refused("is already moving", http.MethodPost, "/v1/migrations", admin.StartMigration{From: 1, To: 2, Slots: []metadata.Range{{From: 99, To: 100}}})
	path := "/v1/migrations/" + itoa(migration.ID)
	call(http.MethodPost, path+"/pause", nil, nil)
	var m metadata.Migration
	call(http.MethodGet, path, nil, &m)
	if !m.Paused || m.State != metadata.MigrationCopying {
		t.Errorf("got %+v, want a paused migration that is copying", m)
	}
	call(http.MethodPost, path+"/resume", nil, nil)
	call(http.MethodDelete, path, nil, nil)
	call(http.MethodPost, "/v1/rebalance", nil, nil)
	call(http.MethodPost, "/v1/shards", metadata.AddShards{Count: 1}, nil)
	no, yes := false, true
	refused("2 replicas have one voter", http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: 2, OneVoter: &no})
	call(http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: 2, OneVoter: &yes}, nil)
	call(http.MethodPut, "/v1/replication-factor", metadata.SetReplicationFactor{Replicas: 2}, nil)
	call(http.MethodPut, "/v1/replication-factor", metadata.SetReplicationFactor{Replicas: 3}, nil)
	call(http.MethodGet, "/v1/shards", nil, &[]status.GroupReport{})
	call(http.MethodGet, "/v1/nodes", nil, &[]status.NodeReport{})
	call(http.MethodGet, "/v1/moves", nil, &[]status.MoveReport{})
	call(http.MethodGet, "/v1/migrations", nil, &[]metadata.Migration{})
}

func itoa(n uint64) string { return strconv.FormatUint(n, 10) }

// TestAdminRefusesShardingWithClusterDisabled checks that shards and migrations cannot be added with cluster-enabled no, since such a
// node can serve only one shard.
func TestAdminRefusesShardingWithClusterDisabled(t *testing.T) {
	w := newTestNetwork(t)
	n := w.start(clustertest.Node(1, ""))
	n.bootstrap(1, 3)
	w.eventually("the metadata is available", func() bool { return len(n.currentMetadata().Shards) == 1 })
	o := n.local.Options
	o.OneShard = true
	h, err := admin.Handler(admin.Options{Source: control.Source{Self: n.self.ID, Meta: n.meta.Load(), Client: n.client, Replicas: n.openReplicas}, Local: control.NewServer(o)})
	w.check(err)
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	c := &admin.Client{Address: s.Listener.Addr().String()}
	for path, body := range map[string]any{"/v1/shards": metadata.AddShards{Count: 1}, "/v1/migrations": admin.StartMigration{From: 1, To: 2, Slots: []metadata.Range{{From: 0, To: 99}}}} {
		if err := c.Call(context.Background(), http.MethodPost, path, body, nil); err == nil || !strings.Contains(err.Error(), "Use larder cluster move-database") {
			t.Errorf("%s: %v", path, err)
		}
	}
	if got := len(n.currentMetadata().Shards); got != 1 {
		t.Errorf("got %d shards, want 1", got)
	}
}

// TestAdminAuthorizesRequests checks that a configured token is required, and that without one, cross-site requests and Host headers
// other than loopback are rejected.
func TestAdminAuthorizesRequests(t *testing.T) { inSimulatedTime(t, testAdminAuthorizesRequests) }

func testAdminAuthorizesRequests(t *testing.T, w *testNetwork) {
	n := w.start(clustertest.Node(1, ""))
	n.bootstrap(1, 3)
	get := func(c *admin.Client, header, value string) int {
		r, err := http.NewRequest(http.MethodGet, "http://"+c.Address+"/openapi.json", nil)
		w.check(err)
		if r.Header.Set(header, value); header == "Host" {
			r.Host = value
		}
		a, err := c.HTTP.Do(r)
		w.check(err)
		text, err := io.ReadAll(a.Body)
		w.check(err)
		_ = a.Body.Close()
		if a.StatusCode == http.StatusOK && !strings.Contains(string(text), "/v1/moves/{move}") {
			t.Errorf("the OpenAPI description lacks the route for moves: %.200s", text)
		}
		return a.StatusCode
	}
	withToken := n.admin("secret")
	withoutToken := n.admin("")
	for _, c := range []struct {
		at            *admin.Client
		header, value string
		want          int
	}{
		{withToken, "Authorization", "Bearer secret", 200},
		{withToken, "Authorization", "Bearer secrets", 401},
		{withToken, "Authorization", "secret", 401},
		{withToken, "X", "y", 401},
		{withoutToken, "X", "y", 200},
		{withoutToken, "Origin", "http://evil.example", 403},
		{withoutToken, "Sec-Fetch-Site", "cross-site", 403},
		{withoutToken, "Host", "evil.example", 403},
		{withoutToken, "Host", "evil.example:7379", 403},
		{withoutToken, "Host", "127.0.0.1.evil.example", 403},
		{withoutToken, "Host", "10.0.0.1:7379", 403},
		{withoutToken, "Host", "localhost:7379", 200},
		{withoutToken, "Host", "LocalHost", 200},
		{withoutToken, "Host", "127.0.0.2", 200},
		{withoutToken, "Host", "[::1]:7379", 200},
		{withoutToken, "Host", "[::1]", 200},
		{withToken, "Host", "evil.example", 401},
	} {
		if got := get(c.at, c.header, c.value); got != c.want {
			t.Errorf("%s %s: got status %d, want %d", c.header, c.value, got, c.want)
		}
	}
}

// TestAdminWaitsForMetadataAtStartup checks that a request to a starting node waits for the cluster metadata, up to a timeout.
func TestAdminWaitsForMetadataAtStartup(t *testing.T) {
	inSimulatedTime(t, testAdminWaitsForMetadataAtStartup)
}

func testAdminWaitsForMetadataAtStartup(t *testing.T, w *testNetwork) {
	n := w.start(clustertest.Node(1, ""))
	d, err := metadata.Found(clustertest.ClusterID, 7, n.self, 1, 3)
	w.check(err)
	r := n.open(metadata.MetaGroup, true)
	w.check(r.WaitReady(t.Context()))
	n.startAgent(r)
	c := n.admin("secret")
	if _, err := c.Status(t.Context()); err == nil || !strings.Contains(err.Error(), control.ErrNoMetadata.Error()) {
		t.Errorf("without metadata: %v", err)
	}
	bootstrapped := make(chan error, 1)
	go func() {
		time.Sleep(time.Second)
		bootstrapped <- n.meta.Load().Found(t.Context(), d)
	}()
	if report, err := c.Status(t.Context()); err != nil || report.ClusterID != clustertest.ClusterID {
		t.Errorf("with metadata that arrives during the wait: %v", err)
	}
	w.check(<-bootstrapped)
}
