package server

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// TestShardsOpenAndCloseWhileTheServerRuns checks that shards can be opened and closed while the server serves clients, that a shard
// cannot be opened twice, and that a closed shard's index is reused.
func TestShardsOpenAndCloseWhileTheServerRuns(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("SET a 1", "+OK\r\n")
	second := servertest.OpenExtraShard(ts.t, ts.host.Node, 2)
	if ts.host.Node.Sole() != nil || len(ts.host.Node.Local()) != 2 {
		t.Fatal("the second shard is not in the list")
	}
	if _, err := ts.host.Node.OpenShard(node.ShardOptions{ID: 2}); err == nil {
		t.Fatal("an open shard was opened again")
	}
	third := servertest.OpenExtraShard(ts.t, ts.host.Node, 3)
	c.Must("SAVE", "+OK\r\n")
	servertest.CloseShard(ts.t, ts.host.Node, second)
	if again := servertest.OpenExtraShard(ts.t, ts.host.Node, 2); again.LoopIndex != second.LoopIndex {
		t.Errorf("the index %d was not reused: got %d", second.LoopIndex, again.LoopIndex)
	}
	servertest.CloseShard(ts.t, ts.host.Node, third)
	c.Must("GET a", "$1\r\n1\r\n")
	if f := infoFields(c.Do("INFO", "larder")); f["shards"] != "2" {
		t.Errorf("INFO shows %q shards, want 2", f["shards"])
	}
}

// unheard discards all replies.
type unheard struct{}

func (unheard) Begin(int) reply.Writer { return reply.Discard }
func (unheard) End(int)                {}

// TestReopenedShardUsesNewOrigins checks that the entries of a reopened replica have other origins than those from before it was closed.
// Otherwise an old entry could be mistaken for a new batch, which would be answered before it is logged.
func TestReopenedShardUsesNewOrigins(t *testing.T) {
	t.Parallel()
	n := start(t).host.Node
	var origins []engine.Origin
	for range 2 {
		sh := servertest.OpenExtraShard(t, n, 2)
		b := &engine.Batch{Replies: unheard{}}
		b.AddWrite(command.Lookup([]byte("DEL")), 0, [][]byte{[]byte("DEL"), []byte("k")})
		if err := sh.ProposeAndWait(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		var entry raft.Log
		if err := n.AOF.Shard(2).GetLog(sh.Engine.AppliedIndex(), &entry); err != nil {
			t.Fatal(err)
		}
		h, _, err := engine.DecodeHeader(entry.Data)
		if err != nil {
			t.Fatal(err)
		}
		origins = append(origins, h.Origin)
		servertest.CloseShard(t, n, sh)
	}
	if origins[0] == origins[1] {
		t.Errorf("two batches have the origin %+v", origins[0])
	}
}
