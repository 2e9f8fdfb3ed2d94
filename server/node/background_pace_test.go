package node

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/limits/governor"
)

func TestBackgroundWorkSleepsOnlyForClients(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // on many CPUs, one task stays below its floor
	n := new(Node)
	var now, slept time.Duration
	urgent := false
	pace := n.newPaceWith(governor.Backup, func() governor.Urgency { return urgentIf(urgent) }, func() time.Duration { return now }, func(d time.Duration) {
		now, slept = now+d, slept+d
	})
	var lastSleep time.Duration // uptime
	for _, phase := range []struct {
		name          string
		latency, harm time.Duration // of the responses; harm is added unless the task has just slept
		urgent        bool
		wantThrottled bool
	}{
		{"no clients", 0, 0, false, false},
		{"delayed clients", time.Millisecond, 20 * time.Millisecond, false, true},
		{"urgent work", time.Millisecond, 20 * time.Millisecond, true, false},
		{"the clients have left", 0, 0, false, false},
		{"slow syncs", 30 * time.Millisecond, 0, false, false},
	} {
		urgent = phase.urgent
		for range 4 { // the share adapts during the first three seconds
			slept = 0
			for step, end := 0, now+time.Second; now < end; step, now = step+1, now+100*time.Microsecond {
				if phase.latency > 0 && step%50 == 0 {
					took := phase.latency
					if now-lastSleep > 2*time.Millisecond {
						took += phase.harm
					}
					n.Internal().NoteResponse(17, took)
				}
				before := slept
				if pace(); slept > before {
					lastSleep = now
				}
			}
		}
		if (slept > 0) != phase.wantThrottled {
			t.Errorf("%s: slept for %v in a second, want throttling: %t", phase.name, slept, phase.wantThrottled)
		}
	}
}

func TestNetYielderReturns(t *testing.T) {
	y := newNetYielder()
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for range 500 {
				y.yield()
			}
		})
	}
	workers.Wait()
	if err := y.reader.SetReadDeadline(time.Now().Add(time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if n, _ := y.reader.Read(make([]byte, 8)); n != 0 {
		t.Errorf("%d bytes are left in the pipe, which would fill up", n)
	}
	if err := y.close(); err != nil {
		t.Fatal(err)
	}
	y.yield() // a task may outlive the node's files
}
