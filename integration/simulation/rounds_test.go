package simulation

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// TestWritersShareRounds has clients that each wait for one reply. Those that return at once need one entry per
// round, instead of two. Those that work between their writes delay no other.
func TestWritersShareRounds(t *testing.T) {
	const (
		clients, writes = 6, 200
		syncTime        = 100 * time.Millisecond // longer than any round trip
	)
	disableRaftDelays(t)
	for _, work := range []time.Duration{0, 3 * syncTime / 2} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 1, 1, "--io-threads", "1")
			r.start()
			n := r.leader()
			meter := newPipelineMeter(t, n)
			defer (&slowness{syncs: syncTime}).apply(r.Members, time.Hour)()
			before, began := meter.applied(), time.Now()
			var writers sync.WaitGroup
			for i := range clients {
				c := r.newPipelineClient(n, "")
				writers.Go(func() {
					time.Sleep(time.Duration(i) * syncTime / clients)
					for j := range writes {
						c.do(fmt.Sprintf("SET k%d %d", i, j))
						time.Sleep(work)
					}
				})
			}
			writers.Wait()
			entries, perWrite := meter.applied()-before, time.Since(began)/writes-work
			t.Logf("with %v of work: %d entries, and %v per write", work, entries, perWrite)
			if work == 0 && (entries > writes*5/4 || perWrite > syncTime*3/2) || perWrite > 5*syncTime/2 {
				t.Errorf("with %v of work, %d writes of each client take %d entries, and %v each", work, writes, entries, perWrite)
			}
		})
	}
}
