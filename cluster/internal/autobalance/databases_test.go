package autobalance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// plainWorld is a world of whole databases, whose plain clients are divided evenly among some nodes. A node serves their reads if
// it has a replica, and otherwise forwards them to the leader, so the loads depend on the placement.
type plainWorld struct {
	*world
	demand      []Usage // by database
	clientNodes int
	consent     bool
	history     string
}

// newPlainWorld returns a cluster whose first three nodes hold all databases in one shard.
func newPlainWorld(t *testing.T, nodes, zones int, demand ...Usage) *plainWorld {
	w := &plainWorld{world: newWorld(t, nodes, 1, 3, zones, 0), demand: demand, clientNodes: nodes, consent: true}
	w.Slots, w.PlainClients, w.Shards[0].Closed = nil, true, true
	for id := range demand {
		w.Databases = append(w.Databases, Database{ID: id})
	}
	w.measure(0)
	return w
}

// measure sets the sizes and the loads as the nodes would report them. noise is the largest relative error of a database's load.
func (w *plainWorld) measure(noise float64) {
	for i := range w.Nodes {
		w.Nodes[i].Reads = 0
	}
	for i := range w.Shards {
		w.Shards[i].Usage = Usage{}
	}
	for id, demand := range w.demand {
		db, factor := &w.Databases[id], 1+noise*(2*w.random.Float64()-1)
		s := &w.Shards[db.Shard]
		db.Usage, db.LocalReads = Usage{Bytes: demand.Bytes, Writes: demand.Writes * factor}, 0
		for node := range w.clientNodes {
			reads := demand.Reads * factor / float64(w.clientNodes)
			if len(s.Nodes) < len(w.Nodes) && (!s.isOn(node) || s.isLedBy(node)) {
				db.Reads += reads
			} else {
				db.LocalReads += reads
				w.Nodes[node].Reads += reads
			}
		}
		s.Usage = s.plus(db.Usage)
	}
}

// watch lets a Monitor balance the cluster, with a new measurement before each step. It returns the times of the runs.
func (w *plainWorld) watch(duration time.Duration) (runs []time.Duration) {
	w.t.Helper()
	var monitor Monitor
	sample := func(now time.Time) *Cluster {
		w.measure(agentSampling.noise)
		c := w.Clone()
		if !w.consent {
			c.Databases = nil
		}
		monitor.MarkResting(c, now)
		return c
	}
	for at := time.Duration(0); at < duration; at += agentSampling.interval {
		now := time.Unix(0, 0).Add(at)
		smoothed := sample(now)
		goals := monitor.Observe(smoothed, now, testDelay, AcceptAll)
		if goals == 0 {
			continue
		}
		for step := Next(smoothed, goals, 0, AcceptAll); step != nil; step = Next(sample(now), goals, step.NextStage(), AcceptAll) {
			monitor.NoteStep(step, now, testDelay)
			w.execute(step)
			w.history += fmt.Sprint(at, " ", describeSteps([]*Step{step}))
		}
		monitor.Interrupt()
		runs = append(runs, at)
	}
	w.measure(0)
	return runs
}

func TestThreeNewNodesGetTheirShareOfThreeDatabases(t *testing.T) {
	for name, c := range map[string]struct {
		each     Usage
		maxRatio Imbalance
	}{
		// Nine replicas cannot be divided more evenly than two to one.
		"writes": {Usage{Bytes: gb / 100, Writes: 1000}, Imbalance{Data: 1.4, Load: 1.01}},
		"mixed":  {Usage{Bytes: gb / 100, Reads: 1000, Writes: 1000}, Imbalance{Data: 1.4, Load: 1.15}},
		"large":  {Usage{Bytes: 20 * gb, Writes: 1000}, Imbalance{Data: 1.4, Load: 1.01}},
		"idle":   {Usage{Bytes: 20 * gb}, Imbalance{Data: 1.4, Load: 1}},
	} {
		for _, zones := range []int{1, 3} {
			w := newPlainWorld(t, 6, zones, c.each, c.each, c.each)
			runs, got := w.watch(2*time.Hour), w.Imbalance()
			if len(runs) == 0 || runs[len(runs)-1] > 40*time.Minute || slices.Contains(w.allBytes(), 0) {
				t.Errorf("%s, %d zones: runs at %v have left the nodes with %v bytes", name, zones, runs, w.allBytes())
			}
			if got.Data > c.maxRatio.Data || got.Load > c.maxRatio.Load {
				t.Errorf("%s, %d zones: the imbalance is %+v, want at most %+v:\n%s", name, zones, got, c.maxRatio, w.history+w.describe())
			}
		}
	}
}

// TestFewerShardsThanNodesComeToRest draws clusters that begin with a single shard.
func TestFewerShardsThanNodesComeToRest(t *testing.T) {
	for seed := range long.Or(200, long.Shrink(60, 10)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			demand := make([]Usage, 1+random.IntN(8))
			bytes, reads, writes := float64(random.IntN(2)*10*gb), float64(random.IntN(3)*2000), float64(random.IntN(3)*1000)
			for i := range demand {
				demand[i] = Usage{1 + bytes*random.Float64(), reads * random.Float64(), writes * random.Float64()}
			}
			w := newPlainWorld(t, 3+random.IntN(10), 1+2*random.IntN(2), demand...)
			w.consent = seed%4 > 0
			if random.IntN(2) == 0 {
				w.clientNodes = 3
			}
			w.measure(0)
			before := w.Imbalance()
			runs, after := w.watch(4*time.Hour), w.Imbalance()
			if len(runs) > 1 && runs[len(runs)-2] > 2*time.Hour { // noise can tip a marginal step at any time
				t.Errorf("runs at %v, want at most one after two hours:\n%s", runs, w.history+w.describe())
			}
			if len(runs) > 0 && after.Data > before.Data*(1-minGain/2) && after.Load > before.Load*(1-minGain/2) {
				t.Errorf("runs at %v have changed %+v to %+v, want a lower maximum:\n%s", runs, before, after, w.history+w.describe())
			}
			if len(w.Shards) > min(len(w.Nodes), len(demand)) || !w.consent && len(w.Shards) > 1 {
				t.Errorf("%d databases are in %d shards on %d nodes; the consent is %t", len(demand), len(w.Shards), len(w.Nodes), w.consent)
			}
		})
	}
}

func TestSmallDatabasesMoveInSets(t *testing.T) {
	w := newPlainWorld(t, 6, 3, slices.Repeat([]Usage{{Bytes: gb}}, 32)...)
	if steps := w.run(ForNodes); len(steps) != 1 || len(steps[0].Databases) < 15 || w.Imbalance().Data > goalRatio {
		t.Errorf("want one step that moves half of the databases, got:\n%s", describeSteps(steps))
	}
}

// No single step relieves all three old nodes.
func TestOneNewNodeGetsDatabases(t *testing.T) {
	w := newPlainWorld(t, 4, 1, slices.Repeat([]Usage{{Bytes: 10 * gb}}, 4)...)
	if steps := w.run(ForNodes); w.Imbalance().Data > toleratedRatio {
		t.Errorf("the imbalance is %+v after:\n%s", w.Imbalance(), describeSteps(steps))
	}
}

func TestDatabasesStayUnlessMovingThemHelps(t *testing.T) {
	large, small := Usage{Bytes: 30 * gb}, Usage{Bytes: gb / 1000, Writes: 10}
	for name, w := range map[string]*plainWorld{
		"one database":         newPlainWorld(t, 6, 3, Usage{Bytes: 30 * gb, Writes: 5000}),
		"one large database":   newPlainWorld(t, 6, 3, large, small, small),
		"little data and load": newPlainWorld(t, 6, 3, small, small, small),
		"three nodes":          newPlainWorld(t, 3, 3, large, large, large),
		"pinned":               newPlainWorld(t, 6, 3, large, large, large),
		"no room":              newPlainWorld(t, 6, 3, large, large, large),
	} {
		w.Shards[0].Pinned = name == "pinned"
		for node := 3; node < 6 && name == "no room"; node++ {
			w.Nodes[node].Capacity = 20 * gb
		}
		if steps := w.run(ForAll); len(w.Shards) > 1 || w.SplitsHelp() {
			t.Errorf("%s: want no new shard, got:\n%s", name, describeSteps(steps))
		}
	}
}
