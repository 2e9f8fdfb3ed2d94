package raftfsm

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/larder-db/larder/engine"
)

// TestRollbackIsReportedOnlyAfterAMajorityLostPower restarts all three voters, of which some have lost power. The batch of
// OnRollback must be committed once, before any other write, if those are a majority.
func TestRollbackIsReportedOnlyAfterAMajorityLostPower(t *testing.T) {
	for suspects := range 4 {
		t.Run(fmt.Sprint(suspects, " suspects"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLossyGroup(t)
				l.commit("before")
				l.stop(l.all...)
				for i, n := range l.all {
					n.opts.OnRollback = func() *engine.Batch {
						b := &engine.Batch{Replies: &replyRecorder{}}
						b.AddWrite(setCommand, 0, [][]byte{[]byte("rollback")})
						return b
					}
					l.restart(n, 0, i < suspects)
				}
				l.commit("after")
				want := []string{"before", "after"}
				if suspects >= 2 {
					want = []string{"before", "rollback", "after"}
				}
				for _, n := range l.all {
					eventually(t, fmt.Sprint("the commands are ", want), n.stateIs(want...))
					eventually(t, "the replica is no longer suspect", func() bool { return !n.group.MayHaveForgotten() })
				}
			})
		})
	}
}
