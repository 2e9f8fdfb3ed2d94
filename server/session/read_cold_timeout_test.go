package session

import (
	"testing"

	"github.com/larder-db/larder/server/servertest"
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
		if !waiting.cold.refused {
			t.Error("further reads of cold keys would not be refused")
		}
	})
}

func TestWorkersSkipReadsOfClientsThatHaveHungUp(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1", "cold-read-timeout 1")
	leaving, staying := ts.dial(), ts.dial()
	staying.Must("MSET a larder b ladder", "+OK\r\n")
	for range maxWorkers {
		ts.host.Workers.general <- struct{}{}
	}
	leaving.Send(servertest.Line("LCS a b LEN"))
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
	for range maxWorkers {
		<-ts.host.Workers.general
	}
	leaving.Want("-" + diskOverloaded + "\r\n")
	staying.Want(":5\r\n")
}
