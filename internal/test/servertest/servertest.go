// Package servertest provides helpers for the tests of the server's packages: a raw RESP client, port allocation, and opening and
// closing shards on a running node. Only tests import it.
package servertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
)

// Timeout is the timeout for events that must happen. Only a failing test reaches it.
const Timeout = redistest.Timeout

// usedPorts is the set of ports that FreePort has tried.
var usedPorts sync.Map

// FreePort returns a free port. It never returns a port twice, since an earlier caller may not be listening yet. The ports are below
// the ephemeral range, and leave port + 1000 free for the default admin port.
func FreePort(t testing.TB) int {
	t.Helper()
	for range 100 {
		port := 10_000 + 2000*rand.IntN(10) + rand.IntN(1000)
		if _, used := usedPorts.LoadOrStore(port, true); used {
			continue
		}
		if l, err := net.Listen("tcp", fmt.Sprint(":", port)); err == nil {
			_ = l.Close() // only a probe
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// Client and the functions below are re-exported from redistest, since most server tests need both packages.
type Client = redistest.Client

var (
	NewClient = redistest.NewClient
	Encode    = redistest.Encode
	Line      = redistest.Line
	Pipeline  = redistest.Pipeline
	Bulk      = redistest.Bulk
	ReadReply = redistest.ReadReply
	Elements  = redistest.Elements
)

// Eventually polls until ok returns true, and fails the test after Timeout. what describes the condition.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(Timeout); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until: %s", what)
		}
	}
}

// OpenExtraShard bootstraps an additional single-replica shard on the node, and waits until it is ready.
func OpenExtraShard(t testing.TB, n *node.Node, id uint32) *node.Shard {
	t.Helper()
	n.Member.Stop() // otherwise the member would open and close shards concurrently
	n.Member.Following.Wait()
	const address = raft.ServerAddress("here:1")
	self := raft.ServerID(n.Member.ID.Node)
	sh, err := n.OpenShard(node.ShardOptions{
		ID: id, Self: self, Bootstrap: []raft.Server{{ID: self, Address: address}}, Transport: raftfsm.NewLoopback(address),
		Seed: n.Member.Seed,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	if err := sh.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	return sh
}

// CloseShard closes a shard of a running node.
func CloseShard(t testing.TB, n *node.Node, sh *node.Shard) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	if err := n.CloseShard(ctx, sh); err != nil {
		t.Fatal(err)
	}
}

// WithRemoteShard returns a copy of r in which the shard is not local, and is led by the node at the address to.
func WithRemoteShard(r *node.Routing, sh *node.Shard, to string) *node.Routing {
	r = r.Without(sh)
	for i := range r.Owners {
		if r.Owners[i].Shard == sh.ID {
			r.Owners[i].Leader = node.Reach{Plain: to}
		}
	}
	return r
}

// Args converts strings to command arguments.
func Args(list ...string) (args [][]byte) {
	for _, a := range list {
		args = append(args, []byte(a))
	}
	return args
}
