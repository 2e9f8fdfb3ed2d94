package session

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/transport"
)

// A wait for the disk ends after cold-read-timeout only if the client has hung up. Its reads of hot keys still succeed.
func TestColdWaitEndsForAClientThatHasHungUp(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1", "cold-read-timeout 1")
	leaving := ts.dial()
	leaving.Must("SET hot 1", "+OK\r\n")
	var waiting *session
	onLoop(ts, func(s *session) { // a fetch that never ends
		waiting = s
		s.block(forColdKeys, &loopShard{})
		s.resumeCommands()
	})
	leaving.Send(servertest.Line("GET hot"))
	transport.EndWriting(leaving.Conn)
	leaving.Want(servertest.Bulk("1"))
	leaving.WantEnd()
	ts.onLoop(func() {
		if !waiting.cold.HasTimedOut() {
			t.Error("further reads of cold keys would not be refused")
		}
	})
}

// A read that waits for a worker is refused only if the workers have waited for the disk. No later write then runs.
func TestWorkersSkipReadsOfClientsThatHaveHungUp(t *testing.T) {
	t.Parallel()
	for diskWait, want := range map[time.Duration]string{0: ":5\r\n", time.Second: "-" + diskOverloaded + "\r\n"} {
		ts := start(t, "io-threads 1", "cold-read-timeout 1")
		leaving, staying := ts.dial(), ts.dial()
		staying.Must("MSET a larder"+strings.Repeat("x", 200)+" b ladder"+strings.Repeat("y", 200), "+OK\r\n") // too long for the loop
		for range workers.MaxJobs {
			ts.host.Workers.General.Acquire(nil)
		}
		leaving.Send(servertest.Pipeline("LCS a b LEN\nINCR n\nMULTI\nINCR n\nEXEC") + servertest.Encode("EVAL", "return redis.call('INCR', 'n')", "0"))
		staying.Send(servertest.Line("LCS a b LEN"))
		transport.EndWriting(leaving.Conn)
		servertest.Eventually(t, "both reads have waited for longer than the timeout", func() bool {
			waiting := 0
			onLoop(ts, func(s *session) {
				if s.waits.kind == forWork && s.loop.transport.Now().Sub(s.conn.LastInteraction()) > 100*ts.host.Config.Load().ColdReadTimeout {
					waiting++
				}
			})
			return waiting == 2
		})
		ts.host.Workers.NoteDiskWait(workers.MaxJobs * diskWait)
		for range workers.MaxJobs {
			ts.host.Workers.General.Release()
		}
		leaving.Want(want)
		staying.Want(":5\r\n")
		if _, err := io.Copy(io.Discard, leaving.In); err != nil {
			t.Fatal(err)
		}
		if diskWait == 0 {
			staying.Must("GET n", servertest.Bulk("3"))
		} else {
			staying.Must("EXISTS n", ":0\r\n")
		}
	}
}
