package simulation

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// The killed nodes restart during the fault, and are then needed for the next failover.
func TestFailoverNeedsNoNameServer(t *testing.T) {
	for _, name := range long.Or(slices.Sorted(maps.Keys(nameServerFaults)), []string{"is silent"}) {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, "--replace-after", "0", "--leader-balancing", "no")
				r.hostNames = true
				r.startSettled()
				defer r.Net.setNameServer(nameServerFaults[name])()
				for range long.Or(4, 2) {
					leader := r.leader()
					leader.Kill()
					for _, follower := range r.withoutNode(leader) {
						took := r.timeNextWrite(follower)
						t.Logf("the next write through %s took %v", follower.name(), took)
						if took > 500*time.Millisecond {
							t.Errorf("the next write through %s took %v", follower.name(), took)
						}
					}
					leader.Start()
					r.timeNextWrite(leader)
					time.Sleep(time.Second)
				}
			})
		})
	}
}
