package node

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/server/internal/governor"
)

func TestBackgroundWorkSleepsOnlyForClients(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2)) // on many CPUs, one task stays below its floor
	n := new(Node)
	var now, slept time.Duration
	urgent := false
	pace := n.newPaceWith(governor.Backup, func() bool { return urgent }, func() time.Duration { return now }, func(d time.Duration) {
		now, slept = now+d, slept+d
	})
	for _, phase := range []struct {
		name          string
		slow, urgent  bool
		wantThrottled bool
	}{{"no clients", false, false, false}, {"delayed clients", true, false, true}, {"urgent work", true, true, false}, {"the clients have left", false, false, false}} {
		urgent = phase.urgent
		for range 3 { // the share adapts during the first two seconds
			slept = 0
			for end := now + time.Second; now < end; now += 100 * time.Microsecond {
				if phase.slow {
					n.Internal().NoteResponse(17, governor.SlowResponse)
				}
				pace()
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
