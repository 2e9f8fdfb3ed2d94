package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// simulated is a cluster all of whose moves end at once.
type simulated struct {
	t       *testing.T
	d       Document
	silence Silence
}

// simulate makes a cluster whose replicas the ring has placed.
func simulate(t *testing.T, nodes, shards, replicas, zones int) *simulated {
	s := &simulated{t: t, silence: Silence{}}
	s.d.ReplicationFactor = replicas
	s.d.Nodes = nodesOf(1, nodes, zones)
	ring := NewRing(s.d.Nodes)
	for i := range uint32(shards) {
		s.d.Shards = append(s.d.Shards, Shard{ID: i + 1, Born: true, Replicas: ring.Place(i+1, replicas)})
	}
	return s
}

// balance has everything move that should, and returns how many replicas did. Nothing is left to move after that.
func (s *simulated) balance() (moved int) {
	for round := range 2 {
		w := planning{Planner: &Planner{Seen: time.Second}, d: s.d, silence: s.silence}
		wanted := newBalancer(&w).run(&s.d, func(*Shard) bool { return true })
		again := 0
		for i := range s.d.Shards {
			shard := &s.d.Shards[i]
			again += len(missingFrom(wanted[shard.ID], shard.Replicas))
			shard.Replicas = wanted[shard.ID]
		}
		if moved += again; round > 0 && again > 0 {
			s.t.Errorf("%d replicas move again", again)
		}
	}
	return moved
}

// check looks at how full the nodes are, and whether each shard is in as many zones as it could be.
func (s *simulated) check(what string) {
	s.t.Helper()
	load, zones, all := map[NodeID]int{}, map[string]bool{}, 0
	up := s.d.upNodes()
	zoneOf := map[NodeID]string{}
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
			all++
		}
		if want := min(s.d.ReplicationFactor, len(up)); len(shard.Replicas) != want || len(load) != len(up) {
			s.t.Fatalf("%s: shard %d is on %v", what, shard.ID, shard.Replicas)
		}
		if want := min(s.d.ReplicationFactor, len(zones)); len(in) < want {
			s.t.Fatalf("%s: shard %d is in %d zones, and could be in %d", what, shard.ID, len(in), want)
		}
	}
	average := float64(all) / float64(len(up))
	least, most := all, 0
	for _, n := range load {
		least, most = min(least, n), max(most, n)
	}
	if float64(most) > average*1.1+1 || float64(least) < average*0.9-1 {
		s.t.Errorf("%s: nodes have %d to %d replicas, the average is %.1f", what, least, most, average)
	}
}

// TestBalance: whatever size a cluster has, and whoever comes and goes, no node has much more than another, and little more moves
// than has to.
func TestBalance(t *testing.T) {
	for _, c := range []struct{ nodes, shards, replicas, zones int }{
		{4, 8, 3, 0}, {10, 64, 3, 0}, {10, 1000, 3, 0}, {12, 200, 3, 3}, {30, 500, 5, 3}, {60, 1000, 3, 3}, {99, 1000, 2, 3}, {250, 4000, 3, 5},
	} {
		t.Run(fmt.Sprintf("%d shards, %d replicas on %d nodes in %d zones", c.shards, c.replicas, c.nodes, c.zones), func(t *testing.T) {
			s := simulate(t, c.nodes, c.shards, c.replicas, c.zones)
			s.balance()
			s.check("what the ring has placed")
			few := func(what string, moved, should int) {
				t.Helper()
				t.Logf("%s: %d replicas moved, %d had to", what, moved, should)
				if slack := 2 + should/10; moved > should+slack {
					t.Errorf("%s: %d replicas moved, %d had to", what, moved, should)
				}
			}

			// One zone after the other gets a node more, so that they stay alike.
			for i := range max(c.zones, 1) {
				s.d.Nodes = append(s.d.Nodes, nodesOf(c.nodes+1+i, 1, c.zones)...)
				few("a node joins", s.balance(), c.shards*c.replicas/len(s.d.Nodes))
			}
			s.check("nodes have joined")

			had := 0
			for i := range max(c.zones, 1) {
				lost := s.d.Nodes[i].ID
				for _, shard := range s.d.Shards {
					if slices.Contains(shard.Replicas, lost) {
						had++
					}
				}
				s.d.Nodes[i].State = NodeGone
			}
			few("nodes are lost", s.balance(), had)
			s.check("nodes are lost")

			if c.zones < 3 {
				return
			}
			had = 0
			for i := range s.d.Nodes {
				if n := &s.d.Nodes[i]; n.Zone == "z1" && n.State == NodeUp {
					n.State = NodeGone
					for _, shard := range s.d.Shards {
						if slices.Contains(shard.Replicas, n.ID) {
							had++
						}
					}
				}
			}
			few("a zone is lost", s.balance(), had)
			s.check("a zone is lost")
		})
	}
}
