package simulation

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// timeNextWrite returns how long a new client of a follower waits until a write is acknowledged.
func (r *region) timeNextWrite(follower *Node) time.Duration {
	began := time.Now()
	r.await("a write is acknowledged", func() bool {
		_, err := follower.Command("SET", "k", "v")
		if err != nil {
			r.t.Logf("SET on %s after %v: %v", follower.name(), time.Since(began), err)
		}
		return err == nil
	})
	return time.Since(began)
}

func TestWritesResumeSoonAfterAKill(t *testing.T) {
	disableRaftDelays(t)
	for _, c := range []struct {
		leases string
		limit  time.Duration
	}{{"no", 100 * time.Millisecond}, {"yes", 500 * time.Millisecond}} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, 3, 1, "--follower-leases", c.leases, "--replace-after", "0")
			r.start()
			for range long.Or(6, 2) {
				r.expect("OK", "SET", "k", "v")
				leader := r.leader()
				leader.Kill()
				took := r.timeNextWrite(r.Members[r.others(leader)[0]])
				t.Logf("follower-leases %s: %v", c.leases, took)
				if took > c.limit {
					t.Errorf("with follower-leases %s, the next write took %v, want at most %v", c.leases, took, c.limit)
				}
				r.start()
				time.Sleep(time.Second) // the restarted node cannot miss a leader that has not reached it yet
			}
			if count := r.countLogLines("has replaced an unresponsive leader"); count < 2 {
				t.Errorf("%d failovers were logged, want at least 2", count)
			}
		})
	}
}

func TestFailoverAfterSilenceFollowsTheElectionTimeout(t *testing.T) {
	for _, timeout := range long.Or([]time.Duration{400 * time.Millisecond, 3 * time.Second}, []time.Duration{3 * time.Second}) {
		simulate(t, func(t *testing.T) {
			milliseconds := strconv.FormatInt(timeout.Milliseconds(), 10)
			r := newRegion(t, 3, 1, "--election-timeout", milliseconds, "--replace-after", "0")
			r.start()
			for range long.Or(6, 2) { // the loss of a leader does not lengthen the timeout
				leader := r.leader()
				reconnect := r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)
				leader.Kill() // new connections time out, as after the loss of a machine
				cut := time.Now()
				r.await("another node leads", func() bool {
					return slices.ContainsFunc(r.Members, func(n *Node) bool { return n != leader && n.IsLeader() })
				})
				took := time.Since(cut)
				t.Logf("a timeout of %v: %v", timeout, took)
				if took < timeout/2 || took > timeout*5/4+pollInterval {
					t.Errorf("with a timeout of %v, the failover has taken %v", timeout, took)
				}
				reconnect()
				r.start()
				time.Sleep(timeout)
			}
			for _, n := range r.Members {
				if got := n.info("larder_election_timeout_msec"); got != milliseconds {
					t.Errorf("the election timeout of %s is %s ms, want %v", n.name(), got, timeout)
				}
			}
		})
	}
}

func TestResetsAndOneFirewallCauseNoElection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		leader := r.leader()
		before, err := leader.terms()
		check(t, err)
		for range 3 {
			r.resetLinksOf(leader, r.others(leader), LinkState{})
			time.Sleep(time.Second)
		}
		undo := r.resetLinksOf(leader, r.others(leader)[:1], LinkState{Rejected: true})
		time.Sleep(500 * time.Millisecond) // a longer one makes the leader hand over
		undo()
		check(t, r.AwaitHealthy())
		after, err := leader.terms()
		check(t, err)
		if !slices.Equal(after, before) {
			t.Errorf("the terms have gone from %v to %v", before, after)
		}
	})
}
