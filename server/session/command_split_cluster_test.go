package session

import (
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// Both shards have a slot's keys from when the target takes ownership until the source gives it up. Each key must be listed exactly once,
// even with a stale slot map.
func TestKeysAreListedOnceDuringMigration(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	source, target := x.shards[0], x.shards[1]
	c.Must("SET b 1", "+OK\r\n")
	c.Must("SET c 1", "+OK\r\n") // also in the source
	c.Must("SET a 1", "+OK\r\n") // in the target
	checkKeys := func(when string) {
		t.Helper()
		if got := c.Do("DBSIZE"); got != ":3\r\n" {
			t.Errorf("%s: DBSIZE returned %q, want 3", when, got)
		}
		keys := servertest.Elements(c.Do("KEYS", "*"))
		slices.Sort(keys)
		var scanned []string
		for cursor := "0"; ; {
			list := servertest.Elements(c.Do("SCAN", cursor))
			scanned = append(scanned, list[1:]...)
			if cursor = list[0]; cursor == "0" {
				break
			}
		}
		slices.Sort(scanned)
		if want := []string{"a", "b", "c"}; !slices.Equal(keys, want) || !slices.Equal(scanned, want) {
			t.Errorf("%s: KEYS returned %q and SCAN %q, want %q", when, keys, scanned, want)
		}
	}
	scan := &localSplit{master: master{host: x.host}}
	if why := scan.begin(x.host.Table.Find([]byte("SCAN")).callIn(0, servertest.Args("SCAN", "0", "COUNT", "1000")), false); why != "" {
		t.Fatal(why)
	}
	old := x.host.Node.Routing.Load()
	slot := keyspace.Slot([]byte("b"))
	next := *old
	next.Importers = []node.ImportingShard{{Slots: []metadata.Range{{From: slot, To: slot}}, Shard: target}}
	x.host.Node.SetRouting(&next)
	x.step(target, command.SlotsBeginImport, "b")
	checkKeys("importing")
	x.step(source, command.SlotsFreeze, "b")
	checkKeys("frozen")
	x.step(target, command.SlotsSeal, "b")
	x.step(target, command.SlotsOwn, "b")
	set := &engine.Batch{Replies: SingleReply{&resp.Writer{}}} // simulates the imported key
	set.AddWrite(command.Lookup([]byte("SET")), 0, [][]byte{[]byte("SET"), []byte("b"), []byte("1")})
	if err := target.ProposeAndWait(t.Context(), set); err != nil {
		t.Fatal(err)
	}
	checkKeys("owned by the target")
	x.step(source, command.SlotsDisown, "b")
	checkKeys("disowned by the source")

	w := &resp.Writer{}
	scan.answer(w)
	if !strings.Contains(string(w.Buf), servertest.Bulk("b")) {
		t.Errorf("a SCAN that began before the migration returned %q, want it to include b", w.Buf)
	}
}

// A slot leaves the node while the flush waits for its shard. Its keys may survive on another node.
func TestFlushAllFailsIfASlotLeavesBeforeItsTurn(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, flusher := x.dial(), x.dial()
	c.Must("SET b 1", "+OK\r\n") // in the first shard
	c.Must("SET d 1", "+OK\r\n") // in the second shard
	x.step(x.shards[1], command.SlotsFreeze, "a")
	flusher.Send(servertest.Line("FLUSHALL"))
	servertest.Eventually(t, "the first shard is empty", func() bool { return c.Do("GET", "b") == "$-1\r\n" })
	x.step(x.shards[1], command.SlotsDisown, "a")
	flusher.Want(string(IndeterminateReply))
	c.Must("GET d", "$-1\r\n")
	c.Must("FLUSHALL", "+OK\r\n")
}

// Slots migrate from a shard that has not been flushed yet to one that has.
func TestFlushAllDuringMigration(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, flusher := x.dial(), x.dial()
	c.Must("SET b 1", "+OK\r\n") // in the first shard
	c.Must("SET d 1", "+OK\r\n") // in the second shard
	x.step(x.shards[1], command.SlotsFreeze, "a")
	flusher.Send(servertest.Line("FLUSHALL"))
	servertest.Eventually(t, "the first shard is empty", func() bool { return c.Do("GET", "b") == "$-1\r\n" })
	slot := keyspace.Slot([]byte("d"))
	if err := x.migrate(1, metadata.Range{From: slot, To: slot}); err != nil {
		t.Fatal(err)
	}
	x.step(x.shards[1], command.SlotsThaw, "a")
	switch got := flusher.Reply(); got {
	case "+OK\r\n":
		c.Must("GET d", "$-1\r\n")
	case string(IndeterminateReply): // the flush timed out
	default:
		t.Errorf("FLUSHALL returned %q, want OK or an indeterminate result", got)
	}
}

// A slot arrives in a shard after that has been flushed. The client may flush the slot's former master only later.
func TestFlushAllRepeatsIfASlotArrives(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	flush := &localSplit{master: master{host: x.host}}
	if why := flush.begin(x.host.Table.Find([]byte("FLUSHALL")).callIn(0, servertest.Args("FLUSHALL")), false); why != "" {
		t.Fatal(why)
	}
	round := flush.Next()
	if err := flush.runRound(round[:1]); err != nil || flush.Outdated {
		t.Fatalf("the first shard: got %v and Outdated %v, want neither", err, flush.Outdated)
	}
	x.step(x.shards[0], command.SlotsBeginImport, "a")
	x.step(x.shards[0], command.SlotsSeal, "a")
	x.step(x.shards[0], command.SlotsOwn, "a")
	if err := flush.runRound(round[1:]); err != nil || !flush.Outdated {
		t.Errorf("the second shard: got %v and Outdated %v, want the flush to start over", err, flush.Outdated)
	}
}
