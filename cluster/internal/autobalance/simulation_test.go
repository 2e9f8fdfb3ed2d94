package autobalance

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

const (
	testDelay      = 5 * time.Minute
	sampleInterval = time.Minute
)

// workload sets the loads of all slots at a point in time.
type workload func(w *world, at time.Duration)

// simulate lets a Monitor watch a workload through noisy samples. It returns the times at which runs have changed something.
func (w *world) simulate(load workload, duration time.Duration) (runs []time.Duration) {
	w.t.Helper()
	return w.simulateWith(sampling{sampleInterval, 0.2}, load, duration)
}

// sampling describes the samples that a Monitor gets. noise is the largest relative error of a slot's load.
type sampling struct {
	interval time.Duration
	noise    float64
}

// agentSampling resembles a real cluster with testDelay, and a few hundred requests per second on each node.
var agentSampling = sampling{10 * time.Second, 0.08}

func (w *world) simulateWith(s sampling, load workload, duration time.Duration) (runs []time.Duration) {
	w.t.Helper()
	var monitor Monitor
	for at := time.Duration(0); at < duration; at += s.interval {
		for i := range w.Slots {
			w.Slots[i].Reads, w.Slots[i].Writes = 0, 0
		}
		load(w, at)
		sample, now := w.Clone(), time.Unix(0, 0).Add(at)
		for i := range sample.Slots {
			noise := 1 + s.noise*(2*w.random.Float64()-1)
			sample.Slots[i].Reads *= noise
			sample.Slots[i].Writes *= noise
		}
		goals := monitor.Observe(sample, now, testDelay, AcceptAll)
		if goals == 0 {
			continue
		}
		for i := range w.Slots {
			w.Slots[i].Resting = sample.Slots[i].Resting
		}
		for _, step := range Plan(sample, goals, 0, AcceptAll) {
			monitor.NoteStep(step, now, testDelay)
			w.execute(step)
		}
		monitor.Interrupt()
		runs = append(runs, at)
	}
	return runs
}

// addTags puts a load on some slots, of which a quarter are writes.
func (w *world) addTags(slots []int, requests float64) {
	for _, slot := range slots {
		w.Slots[slot].Reads += requests * 3 / 4 / float64(len(slots))
		w.Slots[slot].Writes += requests / 4 / float64(len(slots))
	}
}

// tenants returns a workload that moves among groups of busy slots, each on one shard at first, beside a uniform load.
func (w *world) tenants(groups int, period time.Duration) workload {
	var slots [][]int
	for i := range groups {
		slots = append(slots, w.scatteredSlots(i*len(w.Shards)/groups, 30))
	}
	return func(w *world, at time.Duration) {
		w.addUniformLoad(750*float64(len(w.Nodes)), 250*float64(len(w.Nodes)))
		w.addTags(slots[int(at/period)%groups], 5000)
	}
}

// zipf returns a workload in which the load of the slots falls with a power of their rank.
func (w *world) zipf(exponent float64) workload {
	loads := make([]float64, allSlots)
	for rank, slot := range w.random.Perm(allSlots) {
		loads[slot] = 1000 * float64(len(w.Nodes)) / math.Pow(float64(rank+1), exponent)
	}
	return func(w *world, _ time.Duration) {
		for slot, load := range loads {
			w.Slots[slot].Reads, w.Slots[slot].Writes = load*3/4, load/4
		}
	}
}

func TestSimulationComesToRest(t *testing.T) {
	uniform := func(w *world) workload {
		return func(w *world, _ time.Duration) { w.addUniformLoad(1000*float64(len(w.Nodes)), 1000) }
	}
	for _, c := range []struct {
		name     string
		load     func(*world) workload
		duration time.Duration
		// No run may start after restsFrom, and the load must end at most at maxLoad, unless one slot is nearly that busy.
		restsFrom time.Duration
		maxLoad   float64
	}{
		{"uniform", uniform, 30 * time.Minute, 0, 1.15},
		{"skewed", func(w *world) workload { return w.tenants(1, time.Hour) }, 40 * time.Minute, 10 * time.Minute, 1.15},
		{"zipf", func(w *world) workload { return w.zipf(0.6) }, 40 * time.Minute, 15 * time.Minute, TriggerRatio},
		{"hot key", func(w *world) workload { return w.zipf(1.5) }, time.Hour, 35 * time.Minute, TriggerRatio},
		{"moving fast", func(w *world) workload { return w.tenants(3, 3*time.Minute) }, 30 * time.Minute, 0, math.Inf(1)},
		{"periodic", func(w *world) workload { return w.tenants(2, 15*time.Minute) }, 90 * time.Minute, 30 * time.Minute, TriggerRatio},
	} {
		for _, nodes := range []int{6, 3, 21, 198}[:long.Shrink(4, 1)] {
			t.Run(fmt.Sprint(c.name, "/", nodes), func(t *testing.T) {
				w := newWorld(t, nodes, nodes, 3, 3, float64(nodes)*10*gb)
				runs := w.simulate(c.load(w), c.duration)
				got := w.Imbalance()
				t.Logf("runs at %v, %+v, %.1f GB copied, %d ranges", runs, got, w.copied/gb, w.Ranges())
				if len(runs) > 0 && runs[len(runs)-1] > c.restsFrom {
					t.Errorf("runs at %v, want none after %v", runs, c.restsFrom)
				}
				maxLoad, fair := c.maxLoad, newModel(w.Cluster).load.fair[0]
				for _, slot := range w.Slots {
					maxLoad = max(maxLoad, slot.LoadOn(true)/fair+0.4)
				}
				if got.Load > maxLoad || got.Data > TriggerRatio {
					t.Errorf("the imbalance is %+v, want a load of at most %v", got, maxLoad)
				}
			})
		}
	}
}

// TestMovingLoadKeepsRangesBounded follows a load that moves on after each run, until the slot map has had to merge ranges.
func TestMovingLoadKeepsRangesBounded(t *testing.T) {
	long.Costly(t, "plans twenty runs")
	const period, phases = 8 * time.Minute, 20
	w := newWorld(t, 6, 6, 3, 3, 60*gb)
	var slots []int
	runs := w.simulate(func(w *world, at time.Duration) {
		if at%period == 0 {
			slots = w.scatteredSlots(int(at/period)%6, 30)
		}
		w.addTags(slots, 6000)
		if got := w.Imbalance(); at%period == period-sampleInterval && got.Load > toleratedRatio {
			t.Errorf("after %v: %+v, with %d ranges", at, got, w.Ranges())
		}
	}, phases*period)
	if len(runs) != phases {
		t.Errorf("%d runs in %d phases", len(runs), phases)
	}
}

func TestUnequalNodesAreFilledEvenly(t *testing.T) {
	for _, nodes := range []int{6, 9, 21, 198}[:long.Shrink(4, 1)] {
		for _, zones := range []int{1, 3} {
			t.Run(fmt.Sprint(nodes, "/", zones), func(t *testing.T) {
				w := newWorld(t, nodes, nodes, 3, zones, float64(nodes)*5*gb)
				for node := 0; node < nodes; node += 7 {
					w.Nodes[node].Capacity = 20 * gb
				}
				runs := w.simulate(func(w *world, _ time.Duration) { w.addUniformLoad(1000*float64(nodes), 1000) }, 40*time.Minute)
				got := w.Imbalance()
				t.Logf("runs at %v, %+v, %.1f GB copied, %d ranges", runs, got, w.copied/gb, w.Ranges())
				// With six nodes in three zones, the small node's zone has a third of the data and less than a quarter of the capacity.
				want := toleratedRatio + 0.02
				if zones == 3 && nodes < 21 {
					want = 1.55
				}
				if len(runs) == 0 || runs[len(runs)-1] > 25*time.Minute || got.Data > want {
					t.Errorf("runs at %v have left %+v, want data of at most %v", runs, got, want)
				}
			})
		}
	}
}

// TestGrowthCopiesLittle compares the copies with the data that the new nodes must get.
func TestGrowthCopiesLittle(t *testing.T) {
	for _, c := range []struct {
		from, to, zones int
		maxCopies       float64
	}{
		{3, 6, 1, 1.02}, {3, 6, 3, 1.02}, {6, 12, 3, 1.05}, {3, 198, 3, 1.05}, {99, 198, 3, 1.05},
		// A single node's shard has two more replicas on old nodes, which then give it two of theirs.
		{3, 4, 1, 1.7}, {3, 5, 1, 1.4}, {20, 21, 1, 1.7}, {199, 200, 1, 1.7},
	} {
		const bytes = 60 * gb
		w := newWorld(t, c.from, c.from, 3, c.zones, bytes)
		w.join(c.to-c.from, 100*gb)
		w.run(ForNodes)
		copies, got := w.copied/(3*bytes*float64(c.to-c.from)/float64(c.to)), w.Imbalance()
		t.Logf("%+v: %.2f times the minimum, %+v, %d ranges", c, copies, got, w.Ranges())
		if copies > c.maxCopies || got.Data > toleratedRatio || len(w.Shards) != c.to {
			t.Errorf("%+v: %.2f times the minimum was copied to %d shards, and has left %+v", c, copies, len(w.Shards), got)
		}
		if steps := w.run(ForAll); len(steps) > 0 {
			t.Errorf("%+v: a second run has steps:\n%s", c, describeSteps(steps))
		}
	}
}

func TestGrowingAndShrinkingByOneNode(t *testing.T) {
	w := newWorld(t, 3, 3, 3, 1, 60*gb)
	check := func() {
		t.Helper()
		w.run(ForNodes)
		if got := w.Imbalance(); got.Data > TriggerRatio || len(w.Shards) != len(w.Nodes) {
			t.Fatalf("%d nodes have %d shards and %+v", len(w.Nodes), len(w.Shards), got)
		}
	}
	for largest := long.Or(200, long.Shrink(40, 8)); len(w.Nodes) < largest; {
		w.join(1, 100*gb)
		check()
	}
	t.Logf("%d ranges", w.Ranges())
	for len(w.Nodes) > 3 {
		w.drain(w.random.IntN(len(w.Nodes)))
		check()
	}
}

// unevenTags returns busy slots of which the first of six shards has a fifth more than its share.
func (w *world) unevenTags() (slots []int) {
	for shard, count := range []int{6, 5, 5, 5, 5, 4} {
		slots = append(slots, w.scatteredSlots(shard, count)...)
	}
	return slots
}

func (w *world) addReads(slots []int, perSlot float64) {
	for _, slot := range slots {
		w.Slots[slot].Reads += perSlot
	}
}

// Single samples of this load exceed TriggerRatio, but their mean does not.
func TestNoiseStartsNoRun(t *testing.T) {
	w := newWorld(t, 6, 6, 3, 3, 60*gb)
	slots := w.unevenTags()
	runs := w.simulateWith(agentSampling, func(w *world, _ time.Duration) {
		w.addReads(slots, 50)
		w.addReads(slots[:1], 8)
	}, 30*time.Minute)
	if len(runs) > 0 {
		t.Errorf("runs at %v with a load of %.2f, want none", runs, w.Imbalance().Load)
	}
}

// The first run sees a load that ends with it, and leaves a node just below TriggerRatio.
func TestRunForLoadIsCorrectedOnce(t *testing.T) {
	w := newWorld(t, 6, 6, 3, 3, 60*gb)
	passing, steady, later := w.scatteredSlots(3, 30), w.unevenTags(), w.unevenTags()
	var corrected float64
	runs := w.simulateWith(agentSampling, func(w *world, at time.Duration) {
		switch {
		case at <= testDelay:
			w.addReads(passing, 50)
		case at < 20*time.Minute:
			w.addReads(steady, 50)
			corrected = w.Imbalance().Load
		default:
			w.addReads(later, 50)
		}
	}, 35*time.Minute)
	if len(runs) != 2 || corrected > toleratedRatio {
		t.Errorf("runs at %v have left a load of %.2f, want two runs and at most %v", runs, corrected, toleratedRatio)
	}
}

// Plain clients are divided evenly among the nodes, and those without a replica forward their reads to the leader. Every placement of
// a single shard is then as good as any other.
func TestSingleShardWithPlainClientsRests(t *testing.T) {
	const readsPerNode = 400
	for nodes := 3; nodes <= 9; nodes++ {
		for _, writes := range []float64{0, 100, 400, 1600} {
			w := newWorld(t, nodes, 1, 3, 1, gb)
			w.Slots, w.PlainClients = nil, true
			w.Shards[0].Usage = Usage{Bytes: gb, Reads: readsPerNode * float64(nodes-2), Writes: writes}
			w.Nodes[1].Reads, w.Nodes[2].Reads = readsPerNode, readsPerNode
			if steps := w.run(ForLoad); len(steps) > 0 {
				t.Errorf("%d nodes, %v writes: want no steps, got:\n%s", nodes, writes, describeSteps(steps))
			}
		}
	}
}

func TestLeadershipMovesForTheWritesOfPlainClients(t *testing.T) {
	w := newWorld(t, 4, 2, 3, 1, gb)
	w.Slots, w.PlainClients = nil, true
	for i := range w.Shards {
		w.Shards[i].Nodes, w.Shards[i].Usage = []int{0, 1, 2}, Usage{Bytes: gb, Reads: 100, Writes: 1000}
	}
	steps := w.run(ForLoad)
	if len(steps) == 0 || len(steps[0].Leaders) != 1 || steps[0].After.Load >= steps[0].Before.Load {
		t.Errorf("want a move of one leadership that lowers the highest load, got:\n%s", describeSteps(steps))
	}
}
