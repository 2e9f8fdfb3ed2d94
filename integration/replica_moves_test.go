package integration

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// replicasOf returns the nodes that are assigned to each shard.
func replicasOf(r *status.Report) map[uint32][]metadata.NodeID {
	byShard := map[uint32][]metadata.NodeID{}
	for _, g := range r.Groups {
		for _, replica := range g.Replicas {
			if replica.Wanted && g.Group != metadata.MetaGroup {
				byShard[g.Group] = append(byShard[g.Group], replica.Node)
			}
		}
	}
	return byShard
}

// Replicas move between four nodes while random nodes are killed.
func TestReplicaMoveSurvivesKills(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 4, Failover: true, Replicas: 3, Directives: []string{"--replace-after", "60"}}, 2)
	c.fill(staticKeys)
	c.startWriters(8)
	r := c.awaitSettled()
	var all []metadata.NodeID
	for _, n := range r.Nodes {
		all = append(all, n.ID)
	}
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); {
		held := replicasOf(&r)[1]
		spare := slices.DeleteFunc(slices.Clone(all), func(id metadata.NodeID) bool { return slices.Contains(held, id) })[0]
		from := held[c.rng.IntN(len(held))]
		c.mustClusterCLI("move-shard", "--shard", "1", "--from", string(from), "--to", string(spare))
		time.Sleep(time.Duration(c.rng.IntN(300)) * time.Millisecond) // reaches a random step of the move
		victim := c.Nodes[c.rng.IntN(len(c.Nodes))]
		victim.Kill()
		time.Sleep(time.Duration(c.rng.IntN(1500)) * time.Millisecond)
		if err := victim.Start(); err != nil {
			t.Fatal(err)
		}
		r = c.awaitSettled()
		if now := replicasOf(&r)[1]; slices.Contains(now, from) || !slices.Contains(now, spare) {
			t.Errorf("the replicas are on %v, want %s in place of %s", now, spare, from)
		}
	}
	c.verify(staticKeys, 0, true)
}

// When a fourth node joins, about a quarter of the replicas move, all of them to the new node.
func TestFourthNodeReceivesReplicas(t *testing.T) {
	long.Test(t, "moves slots or replicas of a cluster under load for many seconds")
	t.Parallel()
	const shards = 16
	c := startSharded(t, nodes.Options{Count: 3, SpareNodes: 1}, shards)
	c.fill(staticKeys)
	c.startWriters(4)
	r := c.awaitSettled()
	before := replicasOf(&r)
	c.Join(t)
	c.awaitStatus("the fourth node has joined", func(r *status.Report) bool { return len(r.Nodes) == 4 })
	r = c.awaitStatus("the replicas have moved", func(r *status.Report) bool { return r.Settled && r.Nodes[3].Replicas > 0 })
	moved := 0
	for shard, now := range replicasOf(&r) {
		removed, added := 0, 0
		for _, id := range before[shard] {
			if !slices.Contains(now, id) {
				removed++
			}
		}
		for _, id := range now {
			if !slices.Contains(before[shard], id) {
				added++
				if id != r.Nodes[3].ID {
					t.Errorf("a replica of shard %d moved to %s, want the new node %s", shard, id, r.Nodes[3].ID)
				}
			}
		}
		if moved += added; removed != added || added > 1 || len(now) != 3 {
			t.Errorf("shard %d moved from %v to %v, want three replicas and at most one move", shard, before[shard], now)
		}
	}
	t.Log("replicas that moved: " + strconv.Itoa(moved) + " of " + strconv.Itoa(3*shards))
	if moved == 0 || moved > 3*shards/2 { // the planner's unit tests check the exact number
		t.Errorf("%d of %d replicas moved, want about a quarter", moved, 3*shards)
	}
	c.verify(staticKeys, 0, false)
}
