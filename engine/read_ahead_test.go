package engine

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// rangeReads need most of the nodes of a collection of openColdCollections, which has about 85 leaves.
var rangeReads = []string{
	"LRANGE list 0 -1", "HGETALL hash", "SMEMBERS set", "ZRANGE zset 0 -1", "ZRANGE zset 100 2000 REV", "XRANGE stream - + COUNT 600", "LPOS list absent",
}

// On an event loop, a read of a range names its cold leaves in a few rounds. On a worker, it waits as rarely.
func TestRangesAreReadAhead(t *testing.T) {
	const allowed = 9
	e := openColdCollections(t)
	for _, line := range rangeReads {
		args := byteArgs(strings.Fields(line)...)
		cmd := command.Lookup(args[0])
		e.chill()
		rounds := 0
		for reader := e.NewReader(); rounds <= allowed; rounds++ {
			var set keyspace.ColdSet
			reader.Begin(e.clock, 0)
			outcome, err := reader.Do(cmd, 0, args, reply.Discard)
			reader.CollectCold(&set, cmd, 0, args)
			if reader.End(); outcome == Answered && err == nil {
				break
			}
			done := make(chan error, 1)
			if e.Keys().StartFetch(&set, func(err error) { done <- err }); <-done != nil {
				t.Fatalf("%s: the fetch has failed", line)
			}
		}
		want := e.do(strings.Fields(line)...)

		e.chill()
		var waits atomic.Int64
		_, err := e.Read(Call{Descriptor: cmd, Args: args}, ReadOptions{Now: e.clock, OnDiskWait: func(time.Duration) { waits.Add(1) }}, e.out.Begin(0))
		if got := strings.TrimSuffix(e.out.take(), "\n"); got != want || err != nil {
			t.Errorf("%s on a worker returns %.60q, %v; want %.60q", line, got, err, want)
		}
		if rounds > allowed || waits.Load() > allowed || waits.Load() == 0 {
			t.Errorf("%s takes %d rounds on a loop and %d waits on a worker, want 1 to %d", line, rounds, waits.Load(), allowed)
		}
	}
}
