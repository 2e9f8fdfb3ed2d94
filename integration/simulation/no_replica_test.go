package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// startWithSpareNode starts four nodes with one shard, and returns the node without a replica.
func startWithSpareNode(t *testing.T) (r *region, spare *Node) {
	r = newRegion(t, 4, 1, "--replace-after", "0")
	r.start()
	at := slices.IndexFunc(r.Members, func(n *Node) bool { return n.info("shard1") == "" })
	if at < 0 {
		t.Fatal("all nodes have a replica")
	}
	return r, r.Members[at]
}

// The clients of a node without a replica get all their replies when the leader freezes, whether they have been busy, or first
// call during the election. That holds although the node's metadata may name the former leader.
func TestNodeWithoutAReplicaOutlastsAFrozenLeader(t *testing.T) {
	for _, busy := range []bool{true, false} {
		for phase := range long.Or(5, 1) {
			t.Run(fmt.Sprint("busy ", busy, ", phase ", phase), func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					r, spare := startWithSpareNode(t)
					leader := r.awaitNextLeader(nil)
					b := &busyClients{r: r}
					if busy {
						b = r.startBusyClients(spare)
						b.relaxed.Store(true)
					}
					c := b.dial(spare, "late")
					defer c.Close()
					time.Sleep(time.Duration(phase) * 100 * time.Millisecond)
					undo := r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)
					r.await("a follower has lost the leader", func() bool {
						return slices.ContainsFunc(r.withoutNode(leader), func(n *Node) bool { return n != spare && n.info("master_link_status") != "up" })
					})
					if replies, ok := c.do("INCR late"); ok && replies[0] != "1" {
						t.Errorf("INCR has replied %s, want 1", replies[0])
					}
					time.Sleep(time.Second)
					undo()
					if busy {
						b.stop(spare)
					}
				})
			})
		}
	}
}

// A node without a replica and with outdated metadata finds the new leader through a witness.
func TestWitnessNamesTheLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, spare := startWithSpareNode(t)
		c := (&busyClients{r: r}).dial(spare, "client")
		defer c.Close()
		c.do("INCR n")
		leader := r.awaitNextLeader(nil)
		r.on(spare, "DEBUG", "LARDER-DISK", "10000") // its metadata cannot change
		defer r.on(spare, "DEBUG", "LARDER-DISK", "0")
		defer r.setLinks(LinkState{Cut: true}, r.links(leader.index, r.others(leader), true, true)...)()
		if replies, ok := c.do("INCR n"); ok && replies[0] != "2" {
			t.Errorf("INCR has replied %s, want 2", replies[0])
		}
	})
}
