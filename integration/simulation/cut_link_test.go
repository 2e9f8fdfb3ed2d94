package simulation

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// cut cuts the link between two nodes.
func (r *region) cut(a, b *Node) (undo func()) {
	return r.setLinks(LinkState{Cut: true}, r.links(a.index, []int{b.index}, true, true)...)
}

// startSettled starts a cluster, and returns its leader, a follower, and the shard's term.
func (r *region) startSettled() (leader, follower *Node, term uint64) {
	r.start()
	time.Sleep(time.Second)
	leader = r.leader()
	return leader, r.withoutNode(leader)[0], r.shardTerm()
}

func TestCutLinkMovesTheLeadershipOnce(t *testing.T) {
	cases := []struct {
		name     string
		from, to LinkState // the leader's link to the follower, and back
		leases   string
	}{
		{"cut", LinkState{Cut: true}, LinkState{Cut: true}, "no"},
		{"firewall before the leader", LinkState{}, LinkState{Firewalled: true}, "no"},
		{"cut with leases", LinkState{Cut: true}, LinkState{Cut: true}, "yes"},
		{"cut outbound", LinkState{Cut: true}, LinkState{}, "no"},
		{"cut inbound", LinkState{}, LinkState{Cut: true}, "no"},
		{"firewall before the follower", LinkState{Firewalled: true}, LinkState{}, "no"},
	}
	for _, c := range long.Or(cases, cases[:2]) {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, "--replace-after", "0", "--follower-leases", c.leases)
				leader, follower, term := r.startSettled()
				b := r.startBusyClients(follower, leader)
				b.relaxed.Store(true)
				defer r.setLinks(c.from, [2]string{leader.ip, follower.ip})()
				defer r.setLinks(c.to, [2]string{follower.ip, leader.ip})()
				began := time.Now()
				r.awaitNextLeader(leader)
				t.Logf("the leadership has moved after %v", time.Since(began))
				b.stop(follower)
				time.Sleep(long.Or(time.Minute, 0)) // longer than the hold-down
				if got := r.shardTerm(); got != term+1 {
					t.Errorf("the term has gone from %d to %d, want one transfer", term, got)
				}
			})
		})
	}
}

func TestBalanceWaitsForACutLinkToHeal(t *testing.T) {
	long.Test(t, "simulates minutes")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 3, "--replace-after", "0")
		r.start()
		a, b, third := r.Members[0], r.Members[1], r.Members[2]
		awaitBalance := func() {
			r.await("each node leads a shard", func() bool { return a.IsLeader() && b.IsLeader() && third.IsLeader() })
		}
		expectTransfers := func(limit uint64, during func()) {
			t.Helper()
			before, err := third.terms()
			check(t, err)
			during()
			after, err := third.terms()
			check(t, err)
			for i := range before {
				if after[i] > before[i]+limit {
					t.Fatalf("the terms have gone from %v to %v, want at most %d transfers of each group", before, after, limit)
				}
			}
		}
		awaitBalance()
		expectTransfers(1, func() {
			defer r.cut(a, b)()
			time.Sleep(2 * time.Minute)
			if a.IsLeader() || b.IsLeader() {
				t.Error("an end of the cut link leads a shard")
			}
		})
		awaitBalance()
		expectTransfers(3, func() {
			for range 12 {
				undo := r.cut(a, b)
				time.Sleep(5 * time.Second)
				undo()
				time.Sleep(5 * time.Second)
			}
		})
	})
}

func TestLeaderStaysUnlessAVoterReachesMore(t *testing.T) {
	cases := []struct {
		name  string
		nodes int
		fault func(r *region, leader *Node, followers []*Node) (undo func())
	}{
		{"killed follower", 3, func(_ *region, _ *Node, f []*Node) func() { f[0].Kill(); return f[0].Start }},
		{"isolated follower", 3, func(r *region, _ *Node, f []*Node) func() {
			return r.setLinks(LinkState{Cut: true}, r.links(f[0].index, r.others(f[0]), true, true)...)
		}},
		{"cut between followers", 3, func(r *region, _ *Node, f []*Node) func() { return r.cut(f[0], f[1]) }},
		{"every voter lacks a link", 5, func(r *region, leader *Node, f []*Node) func() {
			undo := []func(){r.cut(leader, f[0]), r.cut(f[1], f[2]), r.cut(f[2], f[3])}
			return func() {
				for _, heal := range undo {
					heal()
					time.Sleep(3 * time.Second) // the leader's link heals first
				}
			}
		}},
	}
	for _, c := range long.Or(cases, cases[:2]) {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, c.nodes, 1, "--replace-after", "0", "--replicas", strconv.Itoa(c.nodes))
				r.voters = c.nodes
				leader, _, _ := r.startSettled()
				before, err := leader.terms()
				check(t, err)
				for _, d := range long.Or([]time.Duration{900, 1300, 1700, 2100, 2500, 5000}, []time.Duration{3000}) {
					undo := c.fault(r, leader, r.withoutNode(leader))
					time.Sleep(d * time.Millisecond)
					undo()
					time.Sleep(long.Or(10*time.Second, 2*time.Second))
				}
				after, err := leader.terms()
				check(t, err)
				if !slices.Equal(after, before) {
					t.Errorf("the terms have gone from %v to %v", before, after)
				}
			})
		})
	}
}
