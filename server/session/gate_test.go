package session

import (
	"io"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// Concurrent writes stay within maxmemory only if each reserves its growth until it has completed or is aborted.
func TestEveryPathReservesGrowth(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	sh, other := ts.host.Node.Sole(), ts.dial()
	other.Must("SETRANGE big 99999 x", ":100000\r\n")
	reserved := func() (growth int64, permits int) {
		ts.onLoop(func() { growth, permits = ts.host.loops[0].shardState(sh).reservedGrowth, ts.host.loops[0].permits })
		return growth, permits
	}
	for name, pipeline := range map[string]string{
		"plain":   "COPY big k REPLACE",
		"script":  "EVAL redis.call('COPY','big','k','REPLACE') 0",
		"MULTI":   "MULTI\nCOPY big k REPLACE\nEXEC",
		"WATCH":   "WATCH w\nMULTI\nCOPY big k REPLACE\nEXEC",
		"aborted": "WATCH w\nMULTI\nCOPY big k REPLACE\nEXEC",
	} {
		holdBatches(sh)
		ts.dial().Send(servertest.Pipeline(pipeline))
		servertest.Eventually(t, name+" has a permit", func() bool { _, permits := reserved(); return permits == 1 })
		if growth, _ := reserved(); growth < 100000 {
			t.Errorf("%s reserves %d bytes, want at least 100000", name, growth)
		}
		if name == "aborted" {
			ts.onLoop(func() { ts.host.loops[0].shardState(sh).lane.queue[0].watcher.Dirty.Store(true) })
		}
		releaseBatches(sh)
		sh.Node.Serving().Wake(sh)
		servertest.Eventually(t, name+" has released its permit", func() bool { growth, permits := reserved(); return growth == 0 && permits == 0 })
	}
}

// A call that a frozen slot has refused passes the gate again.
func TestRetriedCallsPassTheGate(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t, "io-threads 1")
	sh, c := x.shards[0], x.dial()
	refuse := func() {
		holdBatches(sh)
		c.Send(servertest.Line("INCR b"))
		x.awaitOpen(sh, 1)
		x.step(sh, command.SlotsFreeze, "b")
		releaseBatches(sh)
		sh.Node.Serving().Room()
		x.waits()
	}
	refuse()
	x.host.Pause(node.PausedWrites, time.Hour)
	x.step(sh, command.SlotsThaw, "b")
	onLoop(x.testServer, func(s *session) {
		if (refusedCalls{s}).poll(time.Now()); len(s.refusedCalls) != 1 {
			t.Error("the call was retried during the pause")
		}
	})
	x.host.Unpause()
	c.Want(":1\r\n")
}

// Pipelined reads and writes allocate per batch, not per command.
func TestPipelinesDoNotAllocate(t *testing.T) {
	const commands = 1000
	ts := start(t, "io-threads 1", "appendfsync no")
	ts.host.Node.SkipFairness()
	c := ts.dial()
	for _, test := range []struct {
		command, reply string
		maxAllocs      float64
	}{{"SET k v", "+OK\r\n", 50}, {"GET k", servertest.Bulk("v"), 5}} {
		request, replies := []byte(strings.Repeat(servertest.Line(test.command), commands)), make([]byte, commands*len(test.reply))
		if long.RaceEnabled { // every attempt can then last long enough to include the server's periodic work
			test.maxAllocs += commands / 10
		}
		minAllocs := math.Inf(1) // the counts include background work, of which a busy machine adds more
		for attempt := 0; attempt < 300 && minAllocs > test.maxAllocs; attempt++ {
			minAllocs = min(minAllocs, testing.AllocsPerRun(1, func() {
				_, err := c.Write(request)
				if _, readErr := io.ReadFull(c.In, replies); err != nil || readErr != nil {
					t.Fatal(err, readErr)
				}
			}))
		}
		if minAllocs > test.maxAllocs {
			t.Errorf("%d times %s allocate %.0f objects, want at most %.0f", commands, test.command, minAllocs, test.maxAllocs)
		}
	}
}
