package simulation

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

// TestLeaseReadsUnderClockDrift suspends a leader, overwrites a key through its successor, and reads the key from the
// old leader. The read is stale if and only if the old leader's clock was too slow.
func TestLeaseReadsUnderClockDrift(t *testing.T) {
	for _, c := range []struct {
		name string
		rate float64
		want string
	}{
		{"within the margin", slowestSafeRate, "new"},
		{"beyond the margin", 0.02, "old"},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, "--lease-reads", "yes")
				r.start()
				r.expect("OK", "SET", "k", "old")
				leader := r.Members[slices.IndexFunc(r.Members, (*Node).IsLeader)]
				time.Sleep(time.Second)
				checkReadsNeedNoRoundTrip(r, leader)

				const length = 8 * time.Second
				leader.leaseClock.setRate(c.rate)
				time.AfterFunc(length, leader.suspend(length))
				r.await("a successor accepts a write", func() bool {
					return slices.ContainsFunc(r.Members, func(n *Node) bool {
						if n == leader || !n.IsLeader() {
							return false
						}
						_, err := n.Command("SET", "k", "new")
						return err == nil
					})
				})
				if !leader.IsLeader() {
					t.Fatal("the suspended leader has stepped down, so the read does not depend on its lease")
				}
				var got string
				r.await("the old leader answers", func() bool {
					reply, err := leader.Command("GET", "k")
					got = reply.Text
					return err == nil
				})
				if got != c.want {
					t.Errorf("GET on the old leader = %q, want %q", got, c.want)
				}
				leader.leaseClock.setRate(1)
				time.Sleep(length)
			})
		})
	}
}

// checkReadsNeedNoRoundTrip checks that the leader answers reads faster than it can reach a follower, and counts them.
func checkReadsNeedNoRoundTrip(r *region, leader *Node) {
	r.t.Helper()
	const delay, reads = 30 * time.Millisecond, 20
	others := []int{(leader.index + 1) % 3, (leader.index + 2) % 3}
	defer r.setLinks(LinkState{Delay: delay}, r.links(leader.index, others, true, false)...)()
	_, err := leader.Command("CONFIG", "RESETSTAT")
	check(r.t, err)
	conn, err := r.Dial(leader.index)
	check(r.t, err)
	defer func() { _ = conn.Close() }()
	for range reads / 2 {
		start := time.Now()
		replies, err := conn.Do(commandTimeout, []string{"GET", "k"}, []string{"GET", "k"})
		check(r.t, err)
		if took := time.Since(start); took >= delay || replies[1].Text != "old" {
			r.t.Fatalf("GET = %q after %v, want old within %v", replies[1].Text, took, delay)
		}
		time.Sleep(50 * time.Millisecond)
	}
	if got := leader.info("larder_lease_reads"); got != strconv.Itoa(reads) {
		r.t.Errorf("larder_lease_reads = %s, want %d", got, reads)
	}
}
