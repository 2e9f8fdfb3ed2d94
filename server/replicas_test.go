package server

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
)

// oldDocument is what the node could meet while it goes through the meta group's log again: the cluster's document, changed.
func oldDocument(t *testing.T, m *node.Member, change func(*cluster.Document)) *cluster.View {
	t.Helper()
	text, err := json.Marshal(m.View().Document)
	if err != nil {
		t.Fatal(err)
	}
	var d cluster.Document
	if err := json.Unmarshal(text, &d); err != nil {
		t.Fatal(err)
	}
	change(&d)
	return cluster.NewView(&d)
}

// TestOldDocumentsAreNotActedOn: a node that has been started again does not remove a replica, or begin a group, for what the
// document said once.
func TestOldDocumentsAreNotActedOn(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	m := ts.host.Node.Member
	stranger := cluster.NodeID("00000000000000000000000000000000000000ff")
	m.CloseGone(context.Background(), oldDocument(t, m, func(d *cluster.Document) {
		d.Nodes = append(d.Nodes, cluster.Node{ID: stranger, State: cluster.NodeUp})
		d.Shards[0].Replicas = []cluster.NodeID{stranger}
	}))
	c.Must("GET a", "$1\r\n1\r\n")
	if err := m.OpenAll(context.Background(), oldDocument(t, m, func(d *cluster.Document) {
		unborn := d.Shards[0]
		unborn.ID, unborn.Born, unborn.Slots = 2, false, nil
		d.Shards = append(d.Shards, unborn)
	})); err != nil {
		t.Fatal(err)
	}
	if ts.host.Node.Shard(2) != nil {
		t.Error("a group was begun that the cluster does not want")
	}
}

// TestShardThatAnOldDocumentFounds: a start whose document is as old as the shard opens the shard that has been founded since.
// Were that left for later, a shard that cannot be opened would not fail the start.
func TestShardThatAnOldDocumentFounds(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	m := ts.host.Node.Member
	born := func(v *cluster.View) bool { return v.Shard(1).Born }
	if _, err := m.Meta.Load().Wait(node.Shortly(t.Context(), servertest.Timeout), born); err != nil {
		t.Fatal(err)
	}
	m.Stop()
	m.Following.Wait() // it would open the shard as well
	old := oldDocument(t, m, func(d *cluster.Document) { d.Shards[0].Born = false })
	if err := ts.host.Node.CloseShard(t.Context(), ts.host.Node.Shard(1)); err != nil {
		t.Fatal(err)
	}
	if err := m.OpenAll(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	if ts.host.Node.Shard(1) == nil {
		t.Fatal("the shard was not opened")
	}
	if _, founding := m.Founding.Load(uint32(1)); founding {
		t.Error("it was founded again")
	}
}

// TestRoutingDoesNotWaitForReplicas: while a replica is opened or removed, however long that takes, commands are run by the
// document as it changes.
func TestRoutingDoesNotWaitForReplicas(t *testing.T) {
	t.Parallel()
	ts := start(t)
	m := ts.host.Node.Member
	ts.host.Node.Opening.Lock() // a shard is being closed
	defer ts.host.Node.Opening.Unlock()
	if err := os.Mkdir(m.FolderOf(7), 0o700); err != nil { // this one is to be opened
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(m.FolderOf(7)) }()
	for i := range 3 {
		v, err := m.Meta.Load().Do(t.Context(), cluster.AddShards{Count: 1})
		if err != nil {
			t.Fatal(err)
		}
		servertest.Eventually(t, fmt.Sprint("change ", i, " is known to sessions"), func() bool {
			r := ts.host.Node.Routing.Load()
			return r.View != nil && r.View.Document.Version >= v.Document.Version
		})
	}
}

// TestMostReplicas: the directive accepts more than a cluster takes, since members have always started with it. It means the most.
func TestMostReplicas(t *testing.T) {
	t.Parallel()
	for _, directive := range []string{"replicas 7", "replicas 9"} {
		ts := start(t, directive)
		if n := ts.host.Node.Member.View().Document.ReplicationFactor; n != cluster.MaxReplicas {
			t.Errorf("%s: a shard is to have %d replicas, not %d", directive, n, cluster.MaxReplicas)
		}
	}
	_, err := tryStart(t, "replicas 10")
	if want := fmt.Sprintf("between 1 and %d inclusive", cluster.MaxReplicas); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("ten replicas: %v, want %q", err, want)
	}
}
