package plan

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// balanceSim is a simulated cluster in which replica moves complete immediately.
type balanceSim struct {
	t       *testing.T
	d       metadata.Cluster
	silence Silence
}

// newBalanceSim returns a cluster whose replicas are placed by the hash ring.
func newBalanceSim(t *testing.T, nodes, shards, replicas, zones int) *balanceSim {
	s := &balanceSim{t: t, silence: Silence{}}
	s.d.ReplicationFactor = replicas
	s.d.Nodes = clustertest.Nodes(1, nodes, zones)
	ring := metadata.NewRing(s.d.Nodes)
	for i := range uint32(shards) {
		s.d.Shards = append(s.d.Shards, metadata.Shard{ID: i + 1, Born: true, Replicas: ring.Place(i+1, replicas)})
	}
	return s
}

// balance runs the balancer and returns the number of replicas moved. It checks that a second run moves none.
func (s *balanceSim) balance() (moved int) {
	for round := range 2 {
		w := planning{Planner: &Planner{Seen: time.Second}, d: s.d, silence: s.silence}
		wanted := newBalancer(&w).run(&s.d, func(*metadata.Shard) bool { return true })
		again := 0
		for i := range s.d.Shards {
			shard := &s.d.Shards[i]
			again += len(MissingFrom(wanted[shard.ID], shard.Replicas))
			shard.Replicas = wanted[shard.ID]
		}
		if moved += again; round > 0 && again > 0 {
			s.t.Errorf("the second run moved %d replicas", again)
		}
	}
	return moved
}

// check verifies that the nodes are evenly loaded, and that each shard spans as many zones as possible.
func (s *balanceSim) check(what string) {
	s.t.Helper()
	load, zones, total := map[metadata.NodeID]int{}, map[string]bool{}, 0
	up := s.d.UpNodes()
	zoneOf := map[metadata.NodeID]string{}
	for _, n := range up {
		load[n.ID] = 0
		zones[n.Zone] = true
		zoneOf[n.ID] = n.Zone
	}
	for _, shard := range s.d.Shards {
		in := map[string]bool{}
		for _, id := range shard.Replicas {
			load[id]++
			in[zoneOf[id]] = true
			total++
		}
		if want := min(s.d.ReplicationFactor, len(up)); len(shard.Replicas) != want || len(load) != len(up) {
			s.t.Fatalf("%s: shard %d is on %v", what, shard.ID, shard.Replicas)
		}
		if want := min(s.d.ReplicationFactor, len(zones)); len(in) < want {
			s.t.Fatalf("%s: shard %d is in %d zones, and could be in %d", what, shard.ID, len(in), want)
		}
	}
	average := float64(total) / float64(len(up))
	minLoad, maxLoad := total, 0
	for _, n := range load {
		minLoad, maxLoad = min(minLoad, n), max(maxLoad, n)
	}
	if float64(maxLoad) > average*1.1+1 || float64(minLoad) < average*0.9-1 {
		s.t.Errorf("%s: nodes have %d to %d replicas, the average is %.1f", what, minLoad, maxLoad, average)
	}
}

// TestBalancerEvensLoadWithFewMoves checks, for clusters of many sizes, that replicas stay evenly spread as nodes join and fail, with
// few more moves than necessary.
func TestBalancerEvensLoadWithFewMoves(t *testing.T) {
	for _, c := range []struct{ nodes, shards, replicas, zones int }{
		{4, 8, 3, 0}, {10, 64, 3, 0}, {10, 1000, 3, 0}, {12, 200, 3, 3}, {30, 500, 5, 3}, {60, 1000, 3, 3}, {99, 1000, 2, 3}, {250, 4000, 3, 5},
	} {
		t.Run(fmt.Sprintf("%d shards, %d replicas on %d nodes in %d zones", c.shards, c.replicas, c.nodes, c.zones), func(t *testing.T) {
			s := newBalanceSim(t, c.nodes, c.shards, c.replicas, c.zones)
			s.balance()
			s.check("initial placement")
			checkMoves := func(what string, moved, minMoves int) {
				t.Helper()
				t.Logf("%s: %d replicas moved, the minimum is %d", what, moved, minMoves)
				if slack := 2 + minMoves/10; moved > minMoves+slack {
					t.Errorf("%s: %d replicas moved, the minimum is %d", what, moved, minMoves)
				}
			}

			// Add one node to each zone, so that the zones stay equal in size.
			for i := range max(c.zones, 1) {
				s.d.Nodes = append(s.d.Nodes, clustertest.Nodes(c.nodes+1+i, 1, c.zones)...)
				checkMoves("a node joins", s.balance(), c.shards*c.replicas/len(s.d.Nodes))
			}
			s.check("nodes have joined")

			lostReplicas := 0
			for i := range max(c.zones, 1) {
				lost := s.d.Nodes[i].ID
				for _, shard := range s.d.Shards {
					if slices.Contains(shard.Replicas, lost) {
						lostReplicas++
					}
				}
				s.d.Nodes[i].State = metadata.NodeGone
			}
			checkMoves("nodes are lost", s.balance(), lostReplicas)
			s.check("nodes are lost")

			if c.zones < 3 {
				return
			}
			lostReplicas = 0
			for i := range s.d.Nodes {
				if n := &s.d.Nodes[i]; n.Zone == "z1" && n.State == metadata.NodeUp {
					n.State = metadata.NodeGone
					for _, shard := range s.d.Shards {
						if slices.Contains(shard.Replicas, n.ID) {
							lostReplicas++
						}
					}
				}
			}
			checkMoves("a zone is lost", s.balance(), lostReplicas)
			s.check("a zone is lost")
		})
	}
}
