// Package servertest has what tests of the server's packages share: a client that speaks to a server byte by byte, and shards that come
// and go. Only tests import it.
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

// Patience bounds waits for what must happen; no test passes by waiting so long.
const Patience = redistest.Patience

// given are the ports that TCPPort has returned.
var given sync.Map

// TCPPort is a port that was free just now, another one each time, since the user of the last one may not listen yet. No connection
// that goes out is given it, as systems take higher ones. Every other thousand is left to the default admin ports, port + 1000.
func TCPPort(t testing.TB) int {
	t.Helper()
	for range 100 {
		port := 10_000 + 2000*rand.IntN(10) + rand.IntN(1000)
		if _, had := given.LoadOrStore(port, true); had {
			continue
		}
		if l, err := net.Listen("tcp", fmt.Sprint(":", port)); err == nil {
			_ = l.Close() // it was only to see
			return port
		}
	}
	t.Fatal("no port is free")
	return 0
}

// Client is redistest's, and so is what follows: most tests of the server need both packages.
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

// Eventually waits until ok.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(Patience); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("never: %s", what)
		}
	}
}

// OpenAnother opens a shard of the node's own beside its first.
func OpenAnother(t testing.TB, n *node.Node, id uint32) *node.Shard {
	t.Helper()
	n.Member.Stop() // nobody else is to open and close shards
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
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := sh.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	return sh
}

// CloseAgain closes a shard while the server runs.
func CloseAgain(t testing.TB, n *node.Node, sh *node.Shard) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := n.CloseShard(ctx, sh); err != nil {
		t.Fatal(err)
	}
}

// Lent is the routing with a shard's slots at another node.
func Lent(r *node.Routing, sh *node.Shard, to string) *node.Routing {
	r = r.Without(sh)
	for i := range r.Owners {
		if r.Owners[i].Shard == sh.ID {
			r.Owners[i].Leader = node.Reach{Plain: to}
		}
	}
	return r
}

func ArgsOf(list ...string) (args [][]byte) {
	for _, a := range list {
		args = append(args, []byte(a))
	}
	return args
}
