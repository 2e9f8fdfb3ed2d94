package autobalance

import (
	"maps"
	"math"
	"slices"
	"time"
)

// Monitor follows a cluster over time, and decides when a run starts. Its zero value is ready for use.
type Monitor struct {
	// The smoothed loads of the slots, and those of the nodes, shards and databases.
	slotLoads, otherLoads averages
	databases             []int // the IDs in otherLoads
	sampledAt             time.Time

	periods map[imbalance]period
	// mayCorrect is set after a run for the load, unless that was itself a correction. Until correctionEnd, which is zero before the
	// next sample, toleratedRatio then starts a run. Otherwise a run with poor estimates could leave a node just below
	// TriggerRatio, where noise would start another one at any later time.
	mayCorrect    bool
	correctionEnd time.Time
	// The ends of the periods in which slots and shards are left alone.
	restingSlots  map[int]time.Time
	restingShards map[uint32]time.Time
}

// imbalance names a node that is too full, is too busy, or lacks a shard.
type imbalance struct {
	goal Goals
	node string
}

// period is the time for which an imbalance has lasted.
type period struct {
	begun  time.Time
	excess float64 // the sum of its samples' distances from the trigger
}

// These are multiples of the Monitor's delay.
const (
	restFactor       = 4              // how long a slot or a shard stays after it has moved for its load
	correctionFactor = restFactor + 2 // how long a run for the load may be corrected
)

// Interrupt restarts the timing and the smoothing, because the cluster is changing or its estimates are missing.
func (o *Monitor) Interrupt() { o.periods, o.slotLoads, o.otherLoads = nil, nil, nil }

// Observe takes a sample, and returns the goals of a run that should start now, or 0. An imbalance must have lasted for delay, and
// the run must relieve it clearly. Observe replaces the loads in c by their averages, and calls MarkResting.
func (o *Monitor) Observe(c *Cluster, now time.Time, delay time.Duration, accept func(*Step) bool) (goals Goals) {
	if len(c.Nodes) == 0 {
		return 0
	}
	lasting := o.timeImbalances(newModel(c), now, delay)
	o.smooth(c, now, delay/3)
	o.MarkResting(c, now)
	for _, goal := range []Goals{ForNodes, ForData, ForLoad} {
		if len(lasting[goal]) > 0 && isWorthRunning(c, goal, lasting[goal], accept) {
			if goal == ForLoad {
				o.mayCorrect, o.correctionEnd = !o.mayCorrect, time.Time{}
			}
			return goal
		}
	}
	return 0
}

// loadLimits returns the ratios at which an imbalance of the load begins and ends.
func (o *Monitor) loadLimits(now time.Time, delay time.Duration) (trigger, end float64) {
	if o.mayCorrect && o.correctionEnd.IsZero() {
		o.correctionEnd = now.Add(correctionFactor * delay)
	}
	o.mayCorrect = o.mayCorrect && now.Before(o.correctionEnd)
	if o.mayCorrect {
		return toleratedRatio, goalRatio
	}
	return TriggerRatio, toleratedRatio
}

// timeImbalances returns the nodes whose imbalances have lasted for delay, and restarts their times. An imbalance begins at its
// trigger, and ends at a lower ratio. It counts only if its mean has reached the trigger too, since single samples are noisy.
func (o *Monitor) timeImbalances(m *model, now time.Time, delay time.Duration) map[Goals][]int {
	periods, lasting := map[imbalance]period{}, map[Goals][]int{}
	// excess returns by how much a node's ratio is above the trigger.
	track := func(goal Goals, continuing, triggering []int, excess func(node int) float64) {
		for _, node := range continuing {
			key := imbalance{goal, m.Nodes[node].Name}
			p, known := o.periods[key]
			p.excess += excess(node)
			triggers := slices.Contains(triggering, node)
			if known && now.Sub(p.begun) < delay {
				periods[key] = p
				continue
			}
			if known && triggers && p.excess >= 0 {
				lasting[goal] = append(lasting[goal], node)
			}
			if triggers {
				periods[key] = period{begun: now, excess: excess(node)}
			}
		}
	}
	lacking := m.nodesWithoutShard()
	loadTrigger, loadEnd := o.loadLimits(now, delay)
	track(ForNodes, lacking, lacking, func(int) float64 { return 0 })
	track(ForData, m.data.nodesAbove(toleratedRatio), m.data.nodesAbove(TriggerRatio), func(node int) float64 { return m.data.ratio(node) - TriggerRatio })
	track(ForLoad, m.busyNodes(loadEnd), m.busyNodes(loadTrigger), func(node int) float64 { return m.load.ratio(node) - loadTrigger })
	o.periods = periods
	return lasting
}

// smooth replaces the loads by their exponential averages with a time constant.
func (o *Monitor) smooth(c *Cluster, now time.Time, constant time.Duration) {
	weight := 1.0
	if constant > 0 {
		weight = -math.Expm1(-float64(max(now.Sub(o.sampledAt), 0)) / float64(constant))
	}
	o.sampledAt = now
	loads := make([]*float64, 0, 2*len(c.Slots))
	for i := range c.Slots {
		loads = append(loads, &c.Slots[i].Reads, &c.Slots[i].Writes)
	}
	o.slotLoads.update(loads, weight)
	loads = loads[:0]
	for i := range c.Nodes {
		loads = append(loads, &c.Nodes[i].Reads)
	}
	for i := range c.Shards {
		loads = append(loads, &c.Shards[i].Reads, &c.Shards[i].Writes)
	}
	ids := make([]int, len(c.Databases))
	for i := range c.Databases {
		db := &c.Databases[i]
		loads, ids[i] = append(loads, &db.Reads, &db.Writes, &db.LocalReads), db.ID
	}
	if !slices.Equal(ids, o.databases) {
		o.databases, o.otherLoads = ids, nil
	}
	o.otherLoads.update(loads, weight)
}

// averages has the exponential averages of a list of values.
type averages []float64

// update adds a sample with a weight, and replaces its values by the averages. A list of another length starts them again.
func (a *averages) update(values []*float64, weight float64) {
	if len(*a) != len(values) {
		*a, weight = make(averages, len(values)), 1
	}
	for i, value := range values {
		(*a)[i] += weight * (*value - (*a)[i])
		*value = (*a)[i]
	}
}

// isWorthRunning reports whether a run would clearly help one of some nodes.
func isWorthRunning(c *Cluster, goal Goals, nodes []int, accept func(*Step) bool) bool {
	steps := Plan(c, goal, 0, accept)
	if len(steps) == 0 {
		return false
	}
	before, after := newModel(c), newModel(steps[len(steps)-1].Result)
	switch goal {
	case ForData:
		return isRelieved(&before.data, &after.data, nodes)
	case ForLoad:
		return isRelieved(&before.load, &after.load, nodes)
	}
	return len(after.Shards) > len(before.Shards)
}

// NoteStep records that a step has begun. What it moves for its load then rests for a while.
func (o *Monitor) NoteStep(step *Step, now time.Time, delay time.Duration) {
	if step.Stage < FirstLoadStage {
		return
	}
	if o.restingSlots == nil {
		o.restingSlots, o.restingShards = map[int]time.Time{}, map[uint32]time.Time{}
	}
	end := now.Add(restFactor * delay)
	slots, average := step.Result.Slots, 0.0
	for i := range slots {
		average += slots[i].LoadOn(true) / float64(len(slots))
	}
	for _, t := range step.Transfers {
		for _, slot := range t.Slots {
			if slots[slot].LoadOn(true) > average/2 { // the others have moved only to keep the ranges few
				o.restingSlots[slot] = end
			}
		}
	}
	for _, move := range step.Moves {
		o.restingShards[move.Shard] = end
	}
	for _, leader := range step.Leaders {
		o.restingShards[leader.Shard] = end
	}
}

// MarkResting sets the fields Resting in c.
func (o *Monitor) MarkResting(c *Cluster, now time.Time) {
	maps.DeleteFunc(o.restingSlots, func(_ int, end time.Time) bool { return !now.Before(end) })
	maps.DeleteFunc(o.restingShards, func(_ uint32, end time.Time) bool { return !now.Before(end) })
	for slot := range c.Slots {
		_, c.Slots[slot].Resting = o.restingSlots[slot]
	}
	for i := range c.Shards {
		_, c.Shards[i].Resting = o.restingShards[c.Shards[i].ID]
	}
}
