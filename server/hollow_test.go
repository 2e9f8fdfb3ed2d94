package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/local"
)

// plantHollowLists leaves large lists in the slot of {h} without their nodes, as a migration of 0.14.0 could.
func plantHollowLists(t *testing.T, ts *testServer, c *servertest.Client, keys ...string) {
	for _, key := range keys {
		for i := range 40 {
			c.Do("RPUSH", key, fmt.Sprint(i, strings.Repeat("m", 900)))
		}
	}
	sh, slot := ts.host.Node.Sole(), keyspace.Slot([]byte("h"))
	ranges := []keyspace.SlotRange{{From: slot, To: slot}}
	x := sh.Engine.Keys().ExportSlotsIn(keyspace.AllDatabases(), ranges)
	roots, _, err := x.Next(1 << 20)
	x.Close()
	if err != nil {
		t.Fatal(err)
	}
	c.Do(append([]string{"DEL"}, keys...)...)
	b := &engine.Batch{Replies: new(local.RemovedKeyCounter)}
	for _, args := range [][][]byte{
		command.SlotsArgs(command.SlotsDisown, 0, 0, ranges),
		command.SlotsArgs(command.SlotsBeginImport, 1, 1, ranges),
		command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: 1, Seed: sh.Engine.Keys().Seed()}, roots[0]),
		command.SlotsArgs(command.SlotsSeal, 1, 1, ranges),
		command.SlotsArgs(command.SlotsOwn, 1, 1, ranges),
	} {
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	if err := sh.ProposeAndWait(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", len(keys)))
}

func TestHollowKeysStopNothing(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	ts.host.Node.ExpireOff.Store(true) // and with it the sweep
	plantHollowLists(t, ts, c, "{h}read", "{h}pushed", "{h}popped", "{h}multi", "{h}script", "{h}untouched")

	if got := c.Do("LINDEX", "{h}read", "0"); !strings.Contains(got, `the key "{h}read" of database 0`) {
		t.Errorf("got %q, want an error that names the key", got)
	}
	c.Must("RPUSH {h}pushed x", ":1\r\n")
	c.Must("BLPOP {h}popped 0.01", "*-1\r\n")
	for _, line := range []string{"MULTI", "INCR {h}n", "LINDEX {h}read 0", "RPUSH {h}multi x"} {
		c.Do(strings.Fields(line)...)
	}
	if got := c.Do("EXEC"); !strings.HasPrefix(got, "*3\r\n:1\r\n-ERR ") || !strings.HasSuffix(got, "\r\n:1\r\n") {
		t.Errorf("got %q, want 1, an error and 1", got)
	}
	script := "redis.call('INCR', KEYS[1]) return redis.call('RPUSH', KEYS[2], 'x')"
	if got := c.Do("EVAL", script, "2", "{h}n", "{h}script"); got != ":1\r\n" {
		t.Errorf("got %q, want 1", got)
	}
	c.Must("GET {h}n", "$1\r\n2\r\n")

	ts.host.Node.ExpireOff.Store(false)
	servertest.Eventually(t, "the sweep removes the other keys", func() bool {
		return c.Do("EXISTS", "{h}read", "{h}untouched") == ":0\r\n"
	})
	c.Must("DBSIZE", ":4\r\n")
}
