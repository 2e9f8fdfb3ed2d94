package autobalance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

const (
	gb       = 1 << 30
	allSlots = 16384
)

// world is a cluster in which steps complete at once. It fails the test if one breaks a rule.
type world struct {
	*Cluster
	t      *testing.T
	random *rand.Rand
	zones  int
	joined int
	copied float64
}

// newWorld returns an evenly placed cluster whose nodes have a capacity of 100 GB.
func newWorld(t *testing.T, nodes, shards, replicas, zones int, bytes float64) *world {
	w := &world{t: t, random: rand.New(rand.NewPCG(1, uint64(nodes))), zones: zones}
	w.Cluster = &Cluster{Replicas: replicas, Voters: replicas, NextShard: uint32(shards + 1), MaxShards: 1024}
	w.join(nodes, 100*gb)
	for i := range shards {
		s := Shard{ID: uint32(i + 1), Voters: replicas}
		for j := range replicas {
			s.Nodes = append(s.Nodes, (i+j)%nodes)
		}
		w.Shards = append(w.Shards, s)
	}
	for slot := range allSlots {
		w.Slots = append(w.Slots, Slot{Shard: slot * shards / allSlots, Usage: Usage{Bytes: bytes / allSlots}})
	}
	return w
}

func (w *world) join(count int, capacity float64) {
	for range count {
		w.joined++
		w.Nodes = append(w.Nodes, Node{Name: fmt.Sprint("n", w.joined), Zone: fmt.Sprint(w.joined % w.zones), Capacity: capacity, MayLead: true})
	}
}

// drain removes a node. Its shard retires, and its other replicas go to the emptiest nodes of the emptiest zones.
func (w *world) drain(node int) {
	w.Nodes = slices.Delete(w.Nodes, node, node+1)
	for i := range w.Shards {
		s := &w.Shards[i]
		s.Retiring = s.Retiring || s.isLedBy(node)
		s.Nodes = slices.DeleteFunc(s.Nodes, func(n int) bool { return n == node })
		s.Voters = len(s.Nodes)
		for j := range s.Nodes {
			if s.Nodes[j] > node {
				s.Nodes[j]--
			}
		}
	}
	for i := range w.Shards {
		if s := &w.Shards[i]; !s.Retiring && len(s.Nodes) < w.Replicas {
			m, best := newModel(w.Cluster), -1
			cost := func(node int) float64 { return 100*float64(m.countInZone(s.Nodes, node)) + m.data.ratio(node) }
			for node := range w.Nodes {
				if !s.isOn(node) && (best < 0 || cost(node) < cost(best)) {
					best = node
				}
			}
			s.Nodes, s.Voters = append(s.Nodes, best), w.Voters
		}
	}
}

func (w *world) scatteredSlots(shard, count int) []int {
	owned := newModel(w.Cluster).owned[shard]
	w.random.Shuffle(len(owned), func(i, j int) { owned[i], owned[j] = owned[j], owned[i] })
	return owned[:min(count, len(owned))]
}

func (w *world) addUniformLoad(reads, writes float64) {
	for i := range w.Slots {
		w.Slots[i].Reads += reads / allSlots
		w.Slots[i].Writes += writes / allSlots
	}
}

// allBytes returns the size of the data on each node.
func (w *world) allBytes() []float64 {
	sizes, bytes := make([]float64, len(w.Shards)), make([]float64, len(w.Nodes))
	for _, s := range w.Slots {
		sizes[s.Shard] += s.Bytes
	}
	for i, s := range w.Shards {
		for _, node := range s.Nodes {
			bytes[node] += sizes[i] + s.Bytes
		}
	}
	return bytes
}

func (w *world) bytesOn(node int) float64 { return w.allBytes()[node] }

func (w *world) run(goals Goals) []*Step {
	w.t.Helper()
	steps := Plan(w.Cluster, goals, 0, AcceptAll)
	for _, step := range steps {
		w.execute(step)
	}
	return steps
}

// execute makes the changes that a step lists, and compares the outcome with its prediction.
func (w *world) execute(step *Step) {
	w.t.Helper()
	before, bytesBefore := w.Clone(), w.allBytes()
	index := func(id uint32) int { return slices.IndexFunc(w.Shards, func(s Shard) bool { return s.ID == id }) }
	for _, s := range step.Add {
		w.Shards = append(w.Shards, Shard{ID: s.ID, Nodes: slices.Clone(s.Nodes), Voters: w.Voters, Closed: len(step.Databases) > 0})
		w.NextShard = s.ID + 1
	}
	for _, id := range step.Databases {
		db, to := &w.Databases[id], index(step.Add[0].ID)
		for _, node := range w.Shards[to].Nodes {
			if bytesBefore[node]+db.Bytes > w.Nodes[node].Capacity {
				w.t.Fatalf("%s: node %s has no room for a copy of database %d", step.Reason, w.Nodes[node].Name, id)
			}
		}
		w.Shards[db.Shard].Usage, w.Shards[to].Usage = w.Shards[db.Shard].minus(db.Usage), w.Shards[to].plus(db.Usage)
		db.Shard = to
	}
	for _, t := range step.Transfers {
		from, to := index(t.From), index(t.To)
		for _, slot := range t.Slots {
			if s := w.Slots[slot]; s.Shard != from || s.Pinned || s.Resting && step.Stage >= FirstLoadStage {
				w.t.Fatalf("%s: slot %d leaves shard %d, but is %+v", step.Reason, slot, t.From, s)
			}
			w.Slots[slot].Shard = to
		}
	}
	for _, move := range step.Moves {
		nodes := w.Shards[index(move.Shard)].Nodes
		nodes[slices.Index(nodes, move.From)] = move.To
	}
	for _, leader := range step.Leaders {
		nodes := w.Shards[index(leader.Shard)].Nodes
		at := slices.Index(nodes, leader.Node)
		nodes[0], nodes[at] = nodes[at], nodes[0]
	}
	w.removeShards(step.Remove)
	w.copied += step.Bytes

	if got := w.Imbalance().Data; got > step.After.Data+1e-6 || got < step.After.Data-1e-6 {
		w.t.Fatalf("%s: the imbalance of the data is %f, and %f was predicted", step.Reason, got, step.After.Data)
	}
	for node, bytes := range w.allBytes() {
		if bytes > bytesBefore[node]+1 && bytes > w.Nodes[node].Capacity {
			w.t.Fatalf("%s: node %s has %.1f GB, and room for %.1f", step.Reason, w.Nodes[node].Name, bytes/gb, w.Nodes[node].Capacity/gb)
		}
	}
	if w.Ranges() > w.MaxRanges() {
		w.t.Fatalf("%s: %d ranges, more than %d", step.Reason, w.Ranges(), w.MaxRanges())
	}
	for _, old := range before.Shards {
		if old.Pinned && !slices.Equal(w.Shards[index(old.ID)].Nodes, old.Nodes) {
			w.t.Fatalf("%s: the pinned shard %d has moved", step.Reason, old.ID)
		}
	}
	w.checkShards(step)
}

// checkShards checks that each shard has slots, and replicas on different nodes in as many zones as possible.
func (w *world) checkShards(step *Step) {
	w.t.Helper()
	m := newModel(w.Cluster)
	for i, s := range w.Shards {
		zones := map[string]bool{}
		for _, node := range s.Nodes {
			zones[w.Nodes[node].Zone] = true
		}
		distinct := len(slices.Compact(slices.Sorted(slices.Values(s.Nodes))))
		if distinct != w.Replicas || len(zones) < min(w.zones, w.Replicas) || len(w.Slots) > 0 && !s.Closed && len(m.owned[i]) == 0 {
			w.t.Fatalf("%s: shard %d has %d slots, and the nodes %v in %d zones", step.Reason, s.ID, len(m.owned[i]), s.Nodes, len(zones))
		}
	}
}
